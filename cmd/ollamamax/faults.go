package main

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"

	"github.com/ollamamax/ollamamax/internal/api"
)

func faultsCommand() *cobra.Command {
	var learned bool
	var status api.Status
	ask := func(ctx context.Context, f *clientFlags, _ []string) ([]byte, error) {
		c, err := f.client()
		if err == nil && !learned && !f.json {
			err = c.Get(ctx, "/api/v1/cluster/status", &status)
		}
		if err != nil {
			return nil, err
		}
		return c.Do(ctx, http.MethodGet, "/api/v1/faults", nil)
	}
	const short = "Show current faults, their automatic repairs, and what you can do"
	cmd := showCommand("faults", short, listArgs, ask, func(w *tabwriter.Writer, f api.Faults) {
		if learned {
			printLessons(w, f.Learned)
		} else {
			printFaults(w, f, status.Nodes)
		}
	})
	cmd.Flags().BoolVar(&learned, "learned", false, "show how often each automatic repair has worked")
	cmd.AddCommand(replayCommand())
	return cmd
}

func printLessons(w *tabwriter.Writer, lessons []api.Lesson) {
	if len(lessons) == 0 {
		fmt.Fprintln(w, "No repairs have been tried yet")
		return
	}
	words := func(name string) string { return strings.ReplaceAll(name, "_", " ") }
	fmt.Fprintln(w, "FAULT\tREPAIR\tWORKED\tAVERAGE TIME")
	for _, l := range lessons {
		took := "-"
		if l.Helped > 0 {
			took = seconds(time.Duration(l.Took))
		}
		fmt.Fprintf(w, "%s\t%s\t%d of %d\t%s\n", words(string(l.Class)), words(string(l.Remedy)), l.Helped, l.Tried, took)
	}
}

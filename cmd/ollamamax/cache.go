package main

import (
	"cmp"
	"fmt"
	"text/tabwriter"

	"github.com/spf13/cobra"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
)

func cacheCommand() *cobra.Command {
	cmd := listCommand("cache", "Show, enable or disable the persistent KV cache (prompt cache)", "/api/v1/nodes", printCaches)
	cmd.AddCommand(cacheOnCommand(), cacheOffCommand())
	return cmd
}

func printCaches(w *tabwriter.Writer, l api.Nodes) {
	fmt.Fprintln(w, "NODE\tENTRIES\tSIZE\tSTATE")
	advice := ""
	for _, n := range l.Nodes {
		switch c := n.PromptCache; {
		case c != nil:
			state := "on"
			if c.Standby {
				state = "on, with standby copies"
			}
			fmt.Fprintf(w, "%s\t%d\t%s\t%s\n", n.Name, c.Files, cluster.FormatSize(c.Bytes), cmp.Or(c.Trouble, state))
		case n.Engine != nil:
			fmt.Fprintf(w, "%s\t-\t-\toff\n", n.Name)
			if !n.Engine.Ours && n.Engine.Can().Stores {
				advice = "\nTo enable it for your own Ollama, run `ollamamax cache on` on its machine. This table updates within 10 s.\n"
			}
		}
	}
	fmt.Fprint(w, advice)
}

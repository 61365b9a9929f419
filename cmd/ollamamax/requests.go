package main

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
)

func requestsCommand() *cobra.Command {
	var recent, all bool
	fetch := func(ctx context.Context, f *clientFlags, _ []string) ([]byte, error) {
		return f.get(ctx, fmt.Sprintf("/api/v1/requests?recent=%t&all=%t", recent, all))
	}
	show := func(w *tabwriter.Writer, l api.Requests) {
		if len(l.Requests) == 0 {
			text := "No requests"
			if !recent {
				text += "; --recent lists finished ones"
			}
			if !all {
				text += "; --all includes all nodes"
			}
			fmt.Fprintln(w, text)
		} else {
			printRequests(w, l.Requests)
		}
		printMissing(w, l.Missing)
	}

	cmd := showCommand("requests", "List the running and queued requests of this node", listArgs, fetch, show)
	cmd.Flags().BoolVar(&recent, "recent", false, "also list recently finished requests")
	cmd.Flags().BoolVar(&all, "all", false, "list the requests of all nodes")
	return cmd
}

func printRequests(w *tabwriter.Writer, requests []api.Request) {
	fmt.Fprintln(w, "STARTED\tCLIENT\tENTRY NODE\tMODEL\tSTATE\tNODE\tCONTEXT\tQUEUED\tFIRST TOKEN\tTOTAL\tROUTING REASON")
	for _, r := range requests {
		node := cmp.Or(engineText(r.Node, r.Engine), "-")
		queued := durationText(time.Duration(r.Waited))
		firstToken := durationText(time.Duration(r.First))
		if r.Timings != nil && r.Timings.SavedTokens > 0 {
			firstToken += fmt.Sprintf(", saved %d tokens", r.Timings.SavedTokens)
		}
		fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%s\t%s\t%s\t%s\t%s\t%s\t%s\n",
			r.Since.Local().Format(time.TimeOnly), r.Caller, r.EntryNode, r.Model, requestStateText(r), node,
			contextText(r.Context), queued, firstToken, durationText(totalTime(r)), r.Why)
	}

	// The heading is printed once, before the first error.
	heading := "\nErrors:\n"
	for _, r := range requests {
		if r.Error != "" {
			fmt.Fprintf(w, "%s%s %s: %s\n", heading, r.Since.Local().Format(time.TimeOnly), r.Model, r.Error)
			heading = ""
		}
	}
}

// totalTime returns how long a request took, or has taken so far.
func totalTime(r api.Request) time.Duration {
	if r.Took == 0 {
		return time.Since(r.Since)
	}
	return time.Duration(r.Took)
}

func explainCommand() *cobra.Command {
	const short = "Show which node a request would be routed to now, and why"
	return showCommand("explain MODEL", short, exactArgs(1, "one MODEL"), fetchExplanation, printExplanation)
}

// fetchExplanation asks how a short chat request for the model would be routed.
func fetchExplanation(ctx context.Context, f *clientFlags, args []string) ([]byte, error) {
	c, err := f.client(ctx)
	if err != nil {
		return nil, err
	}

	request := map[string]any{
		"model":    args[0],
		"messages": []map[string]string{{"role": "user", "content": "Hello"}},
	}
	return c.Do(ctx, http.MethodPost, "/api/v1/schedule/explain", request)
}

func printExplanation(w *tabwriter.Writer, e cluster.Explanation) {
	usesFallback := slices.ContainsFunc(e.Fallbacks, func(r cluster.FallbackVerdict) bool { return r.Used })
	hasEngine := len(e.Candidates) > 0 || usesFallback
	if e.Chosen == "" || !hasEngine {
		fmt.Fprintf(w, "%s: %s\n", e.Model, e.Reason)
	} else {
		fmt.Fprintf(w, "%s would serve %s now: %s\n", e.Chosen, e.Model, e.Reason)
	}

	for _, r := range e.Fallbacks {
		if r.Used {
			fmt.Fprintf(w, "%s is a fallback provider: the prompt would leave this cluster\n", r.Name)
		} else {
			fmt.Fprintf(w, "The fallback provider %s is not used: %s\n", r.Name, r.Why)
		}
	}

	if len(e.Candidates) == 0 {
		return
	}
	fmt.Fprintln(w, "\nNODE\tMODEL\tBUSY\tCONTEXT\tESTIMATED TIME\tWHY NOT")
	for _, c := range e.Candidates {
		modelState := "on disk"
		if c.Loaded {
			modelState = "loaded"
		}

		// A candidate's score is its estimated time. It is left out if there is a reason against the candidate.
		estimate := "-"
		if d, err := time.ParseDuration(c.Score); err == nil && c.Why == "" {
			estimate = durationText(d)
		}
		fmt.Fprintf(w, "%s\t%s\t%d of %d\t%s\t%s\t%s\n", engineText(c.Node, c.Engine), modelState, c.Busy, c.Slots,
			contextText(c.Context), estimate, c.Why)
	}
	printConversations(w, e.Conversations)
}

// contextText describes a context window. A 0 stands for an unknown number of tokens.
func contextText(tokens int) string {
	if tokens > 0 {
		return fmt.Sprint(tokens)
	}
	return "-"
}

func printConversations(w *tabwriter.Writer, conversations []cluster.Conversation) {
	if len(conversations) > 0 {
		fmt.Fprintln(w, "\nSESSION ON\tTURNS\tTOKENS\tREASON")
	}
	for _, c := range conversations {
		reason := strings.TrimSuffix(c.Why+"; "+c.Restored, "; ")
		fmt.Fprintf(w, "%s\t%d\t%d\t%s\n", engineText(c.Node, c.Engine), c.Turns, c.Tokens, reason)
	}
}

// requestStateText describes a request's state, such as "waiting, position 2" or "failed (503)".
func requestStateText(r api.Request) string {
	state := r.State
	switch r.State {
	case api.RequestFailed:
		state += fmt.Sprintf(" (%d)", r.Status)
	case api.RequestLeft:
		state = "client disconnected"
	}
	if r.WaitingForVRAM {
		state = "waiting for VRAM"
	}

	if r.Place > 0 {
		state += fmt.Sprintf(", position %d", r.Place)
	}
	if r.Priority != "normal" {
		state += ", " + r.Priority + " priority"
	}

	if r.Pauses == 1 {
		state += ", paused once"
	} else if r.Pauses > 1 {
		state += fmt.Sprintf(", paused %d times", r.Pauses)
	}
	if r.Resumes == 1 {
		state += ", resumed once"
	} else if r.Resumes > 1 {
		state += fmt.Sprintf(", resumed %d times", r.Resumes)
	}
	if r.FailedNode != "" {
		state += " (" + r.FailedNode + " failed)"
	}
	return state
}

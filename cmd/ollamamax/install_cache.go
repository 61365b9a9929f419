package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
)

// answerTimeout is how long install waits for an answer, because a script may run it at a terminal that nobody watches.
const answerTimeout = 30 * time.Second

// offerCache offers the persistent KV cache if it is off, and would work. Only a first installation at a terminal asks.
// It never fails the installation.
func offerCache(cmd *cobra.Command, status api.Status, first bool) {
	ctx, out := cmd.Context(), cmd.OutOrStdout()
	couldWork := func(n *cluster.Node) bool { return n.ID == status.Self && n.CacheOff != nil && n.CacheOff.Why == "" }
	if !slices.ContainsFunc(status.Nodes, couldWork) {
		return
	}
	choice, _, err := chooseCachePlace(ctx, "")
	if err != nil || len(choice.Notes) > 0 || choice.Usable() {
		return
	}
	asks := first && isTerminal(cmd.InOrStdin()) && isTerminal(out) && inForeground()
	if asks && agreesToCache(ctx, cmd.InOrStdin(), out) {
		if err := cacheOn(ctx, out, "", false); err != nil {
			fmt.Fprintf(cmd.ErrOrStderr(), "OllamaMax is installed, but the persistent KV cache is still off: %v\n", err)
		}
		return
	}
	fmt.Fprintf(out, "\nTo keep the KV cache of long conversations when a model is unloaded, run %s.\n", asAdministrator("ollamamax cache on"))
}

// agreesToCache does not ask if input is waiting already, because that is meant for the next command of a script.
func agreesToCache(ctx context.Context, in io.Reader, out io.Writer) bool {
	if terminal, is := in.(*os.File); is && hasInput(terminal) {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, answerTimeout)
	defer cancel()
	fmt.Fprint(out, "\nThe persistent KV cache keeps your engine from processing long conversations again after a model is unloaded.\n"+
		"It adds a setting for llama.cpp, and stores users' prompts on this machine's disk, unencrypted.\n")
	answer := askPerson(ctx, in, out, fmt.Sprintf("Turn it on? Without an answer in %v, it stays off. [y/N] ", answerTimeout))
	return answer == "y" || answer == "yes"
}

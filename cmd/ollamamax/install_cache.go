package main

import (
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
)

// offerCache offers the persistent KV cache if it is off, and would work. Only a first installation at a terminal asks.
// It never fails the installation.
func offerCache(cmd *cobra.Command, status api.Status, ask *questions) (declined bool) {
	ctx, out := cmd.Context(), cmd.OutOrStdout()
	couldWork := func(n *cluster.Node) bool { return n.ID == status.Self && n.CacheOff != nil && n.CacheOff.Why == "" }
	if !slices.ContainsFunc(status.Nodes, couldWork) {
		return false
	}
	choice, _, err := chooseCachePlace(ctx, "")
	if err != nil || len(choice.Notes) > 0 || choice.Usable() {
		return false
	}
	const explanation = "\nThe persistent KV cache keeps your engine from processing long conversations again after a model is unloaded.\n" +
		"It adds a setting for llama.cpp, and stores users' prompts on this machine's disk, unencrypted."
	if ask.agrees(ctx, explanation, "Turn it on?") {
		if err := cacheOn(ctx, out, "", false); err != nil {
			fmt.Fprintf(cmd.ErrOrStderr(), "OllamaMax is installed, but the persistent KV cache is still off: %v\n", err)
		}
		return false
	}
	return true
}

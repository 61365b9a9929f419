package main

import (
	"fmt"
	"text/tabwriter"

	"github.com/spf13/cobra"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/plaintext"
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
		switch {
		case n.PromptCache != nil:
			cache := n.PromptCache
			fmt.Fprintf(w, "%s\t%d\t%s\t%s\n", n.Name, cache.Files, cluster.FormatSize(cache.Bytes), plaintext.Line(cacheState(cache)))
		case n.Engine != nil:
			fmt.Fprintf(w, "%s\t-\t-\t%s\n", n.Name, plaintext.Line(cacheOffState(n.CacheOff)))
			canBeEnabled := n.CacheOff != nil && n.CacheOff.Why == ""
			if canBeEnabled {
				advice += "To turn it on, " + n.HowToEnableCache() + ".\n"
			}
		}
	}

	if advice != "" {
		fmt.Fprint(w, "\n"+cluster.WhatCacheDoes+"\n"+advice+"This table updates within 15 s.\n")
	}
}

func cacheState(c *cluster.PromptCache) string {
	switch {
	case c.Trouble != "":
		return c.Trouble
	case c.Unverified:
		return "enabled, but not verified until a model is loaded"
	case c.Standby:
		return "on, with standby copies"
	}
	return "on"
}

// cacheOffState says why a node's KV cache is off, and what that has cost. off is nil for a node without a main engine.
func cacheOffState(off *cluster.CacheOff) string {
	state := "off"
	if off != nil && off.Why != "" {
		state += ": " + off.Why
	}
	if off != nil && off.Seconds > 0 {
		state += "; " + off.Cost()
	}
	return state
}

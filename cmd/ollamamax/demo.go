package main

import (
	"fmt"

	"github.com/spf13/cobra"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/demo"
)

func demoCommand() *cobra.Command {
	o := demo.Options{Nodes: 3}
	cmd := &cobra.Command{
		Use:   "demo",
		Short: "Run a demo cluster on this machine and watch a mid-stream failover",
		Long: "Runs a cluster on this machine, and kills one of its nodes in the middle of a response. " +
			"It needs Ollama " + cluster.OldestOllama + " or later.\n" +
			"Each node starts a separate Ollama with a temporary folder and tiny models. Your own Ollama and its models are not touched.",
		Args: noArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if o.Nodes < 1 || o.Nodes > demo.MaxNodes {
				return usageError{fmt.Errorf("--nodes is %d: give 1 to %d", o.Nodes, demo.MaxNodes)}
			}
			o.Out = cmd.OutOrStdout()
			o.Terminal = isTerminal(o.Out)
			return demo.Run(cmd.Context(), o)
		},
	}

	f := cmd.Flags()
	f.Var((*intFlag)(&o.Nodes), "nodes", "run `N` nodes")
	f.StringVar(&o.Engine, "engine-command", "", "`PATH` of the ollama program (default: the installed one)")
	f.StringArrayVar(&o.Models, "model", nil, "`FILE.gguf` to use as a model; may be repeated (default: the demo's own tiny models)")
	f.BoolVar(&o.Keep, "keep", false, "keep the demo's files, and print their folder")
	return cmd
}

package main

import (
	"fmt"
	"log/slog"
	"os"

	"github.com/spf13/cobra"

	"github.com/ollamamax/ollamamax/internal/config"
	"github.com/ollamamax/ollamamax/internal/input"
	"github.com/ollamamax/ollamamax/internal/node"
	"github.com/ollamamax/ollamamax/internal/telemetry"
)

func recoverCommand() *cobra.Command {
	var file, dir string
	cmd := &cobra.Command{
		Use:   "recover",
		Short: "Make the cluster work again after most machines are lost for good",
		Long: "Makes this machine the only one that decides about changes to the cluster. Stop OllamaMax here first.\n" +
			"Use it only if the other machines are lost for good. If one comes back after all, it takes over what this machine knows.\n" +
			"For the service on Linux: sudo -u ollamamax ollamamax recover --data-dir /var/lib/ollamamax\n" +
			`For the service on Windows, as administrator: ollamamax recover --data-dir $env:ProgramData\OllamaMax\data`,
		Args: noArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			cfg, err := config.Load(file)
			if err != nil {
				return err
			}
			if dir != "" {
				cfg.Node.DataDir = input.Path(dir)
			}
			log, err := telemetry.NewLogger(cfg.Telemetry, os.Stderr, new(slog.LevelVar))
			if err != nil {
				return err
			}
			if err := node.Recover(cmd.Context(), cfg.Node.DataDir, log); err != nil {
				return err
			}
			fmt.Fprintln(cmd.OutOrStdout(), "recovered: this machine decides alone now. Start OllamaMax, then remove each lost machine with `ollamamax remove MACHINE`")
			return nil
		},
	}
	cmd.Flags().StringVar(&file, "config", "", "configuration `FILE` (YAML)")
	cmd.Flags().StringVar(&dir, "data-dir", "", "`DIR` where OllamaMax keeps its data (default: ~/.ollamamax)")
	return cmd
}

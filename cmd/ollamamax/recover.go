package main

import (
	"fmt"
	"log/slog"

	"github.com/spf13/cobra"

	"github.com/ollamamax/ollamamax/internal/config"
	"github.com/ollamamax/ollamamax/internal/lib/input"
	"github.com/ollamamax/ollamamax/internal/lib/telemetry"
	"github.com/ollamamax/ollamamax/internal/node"
	"github.com/ollamamax/ollamamax/internal/setup"
)

func recoverCommand() *cobra.Command {
	var file, dir string
	cmd := &cobra.Command{
		Use:   "recover",
		Short: "Recover a cluster that has permanently lost its quorum",
		Long: "Makes this node the only voter, so that the cluster accepts configuration changes again. Stop OllamaMax here first.\n" +
			"Use it only if the other nodes are permanently lost. If one does come back, it adopts this node's state.\n" +
			"If the service is installed, its data is used: run this with sudo on Linux, or as administrator on Windows.",
		Args: noArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			isService := file == "" && dir == "" && thisService().Installed()
			cfg, err := configToRecover(isService, file, dir)
			if err != nil {
				return err
			}
			if isService {
				if err := becomeOwnerOf(cfg.Node.DataDir); err != nil {
					return err
				}
			}
			log, err := telemetry.NewLogger(cfg.Telemetry, cmd.Root().ErrOrStderr(), new(slog.LevelVar))
			if err != nil {
				return err
			}

			if err := node.RecoverOn(cmd.Context(), networkOf(cmd.Context()), cfg.Node.DataDir, log); err != nil {
				return err
			}

			fmt.Fprintln(cmd.OutOrStdout(), "recovered: this node is now the only voter. "+
				"Start OllamaMax, then remove each node that is gone for good with `ollamamax remove NODE`")
			fmt.Fprintln(cmd.ErrOrStderr(), "warning: API keys that were revoked while this node was offline are valid again, "+
				"until a node that saw the revocation returns. Check `ollamamax key list`, and revoke them again")
			return nil
		},
	}

	cmd.Flags().StringVar(&file, "config", "", "configuration `FILE` (YAML)")
	cmd.Flags().StringVar(&dir, "data-dir", "", "`DIR` where OllamaMax keeps its data (default: the service's, or else ~/.ollamamax)")
	return cmd
}

// configToRecover returns the settings of the service, or else of the node that the flags name.
func configToRecover(isService bool, file, dir string) (config.Config, error) {
	if s := thisService(); isService {
		cfg, err := config.Load(s.Config)
		cfg.Node.DataDir = setup.DataDir(s, cfg)
		return cfg, err
	}

	cfg, err := config.Load(file)
	if dir != "" {
		cfg.Node.DataDir = input.Path(dir)
	}
	return cfg, err
}

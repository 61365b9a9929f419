package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/config"
	"github.com/ollamamax/ollamamax/internal/connect"
)

// setupCommands are the setup.Commands of `install` and `uninstall`.
type setupCommands struct {
	cmd              *cobra.Command
	user             commandsUser
	replicate, force bool // the flags of uninstall
}

// BackUp names the file after the cluster's id, so that a repeated join uses the same one.
func (s setupCommands) BackUp(ctx context.Context, c *api.Client, folder string) (file string, err error) {
	b, text, err := fetchBackup(ctx, c)
	if err != nil {
		return "", err
	}
	file = filepath.Join(folder, fmt.Sprintf("backup-before-join-%.8s.json", b.ClusterID))
	return file, saveBackup(s.user.out, file, b, text)
}

func (setupCommands) PlacementText(desired *api.Desired) string { return desiredText(desired) }

func (s setupCommands) Connect(ctx context.Context, cfg connect.Config) ([]string, error) {
	if cfg.URL != "" {
		cfg.Key = cmp.Or(cfg.Key, os.Getenv("OLLAMAMAX_TOKEN"))
	}
	cfg.Key = pastedKey(cfg.Key)
	cfg.Log = connectLog(s.cmd, s.cmd.ErrOrStderr())

	c, err := connect.Open(ctx, cfg)
	if err != nil {
		return nil, errors.New(serviceAdvice(err.Error()))
	}
	defer c.Close()
	return c.Reachable(ctx), nil
}

func (setupCommands) EngineNote(cfg config.Config) string { return readOllamaHost().engineNote(cfg) }

func (setupCommands) ExplainBusyPort(err error, cfg config.Config) error {
	return withOllamaHostNote(err, cfg)
}

func (s setupCommands) Leave(ctx context.Context, c *api.Client) error {
	return removeNode(ctx, s.cmd, c, http.MethodPost, leavePath, s.replicate, s.force)
}

func (setupCommands) IsUsageError(err error) bool { return isUsageError(err) }

func (s setupCommands) DisableCaches() (found bool, err error) {
	places := existingCachePlaces()
	return len(places) > 0, disableCaches(s.cmd.OutOrStdout(), places)
}

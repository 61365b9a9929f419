package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strings"

	"github.com/spf13/cobra"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/connect"
)

var errOnlyConnects = errors.New("this machine only connects to a cluster, and is not one of its nodes")

// savedClient finds an entry node of the cluster that `ollamamax connect` has saved in dir, and returns a client of it.
func (f *clientFlags) savedClient(ctx context.Context, dir string) (*api.Client, error) {
	if f.cmd != nil && meansThisNode(f.cmd) {
		return nil, fmt.Errorf("%w: run this command on a node, or name one with --api and --token", errOnlyConnects)
	}

	entry, err := connect.FindSavedEntry(ctx, networkOf(ctx), dir)
	if errors.Is(err, fs.ErrPermission) {
		return nil, errors.New("you cannot read the API key that connect has saved: " +
			"run this with sudo (on Windows: as administrator), or use --api and --token")
	}
	if err != nil {
		return nil, err
	}

	f.saved = entry
	f.api = entry.URL
	f.remote = true
	f.token = pastedKey(cmp.Or(f.token, os.Getenv("OLLAMAMAX_TOKEN"), entry.Key))
	return f.clientOfSaved(), nil
}

// clientOfSaved returns a client of the entry node in f.saved.
func (f *clientFlags) clientOfSaved() *api.Client {
	c := api.NewClientThrough(f.saved, f.saved.URL, f.token, clientTimeout)
	if f.json {
		return c.Exact()
	}
	return c
}

// meansThisNode reports whether a command is about the node on this machine. It must not act on whichever node responds first.
func meansThisNode(cmd *cobra.Command) bool {
	_, path, _ := strings.Cut(cmd.CommandPath(), " ")
	switch path {
	case "leave", "engine add", "engine remove", "config reload", "report":
		return true
	case "drain":
		return cmd.Flags().NArg() == 0
	}
	return false
}

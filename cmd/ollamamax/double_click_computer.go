package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"

	"github.com/ollamamax/ollamamax/internal/lib/sharedfile"
	"github.com/ollamamax/ollamamax/internal/supervisor"
)

// thisComputer is the computer that runs this program.
type thisComputer struct{}

// unfinishedMark returns the path of a file that exists from the start of a double click's installation until its success.
// Ollama's installer deletes the temporary files whose names begin with "ollama".
func unfinishedMark() string { return filepath.Join(os.TempDir(), "unfinished-ollamamax-installation") }

func (thisComputer) inspect(ctx context.Context) installState {
	s := thisService()
	if thisHost().HasConnectService() {
		return installState{kind: installedConnect}
	}
	if !s.Installed() {
		return installState{kind: notInstalled}
	}

	_, err := os.Stat(unfinishedMark())
	version, nodes := thisHost().InstalledNode(ctx)
	found := installState{
		kind:         installedForUs,
		node:         stateOfNode(nodes),
		version:      version,
		isUnfinished: err == nil || thisHost().AppMoveWasInterrupted(),
	}
	if !s.IsPerUser() && s.CheckInstallable() != nil {
		found.kind = installedByAdmin
	}
	return found
}

func stateOfNode(nodesInCluster int) nodeState {
	switch nodesInCluster {
	case 0:
		return nodeStopped
	case 1:
		return nodeAlone
	}
	return nodeInCluster
}

func (thisComputer) install(ctx context.Context, join pastedJoin) error {
	args := []string{"install"}
	if !thisService().Installed() {
		args = append(args, "--user")
	}
	if join.token != "" {
		args = append(args, "--join="+join.token)
	}
	if join.listen != "" {
		args = append(args, "--listen="+join.listen)
	}

	// Without the mark, the next double click still starts the node and offers to join.
	_ = os.WriteFile(unfinishedMark(), nil, 0o600)
	if err := runCommand(ctx, args...); err != nil {
		return err
	}

	// A mark that stays only makes the next double click install once more.
	_ = sharedfile.Remove(unfinishedMark())
	return nil
}

func (thisComputer) startNode(ctx context.Context) error {
	s := thisService()
	if !s.IsPerUser() {
		return fmt.Errorf("the service is stopped, or another user has installed it: "+
			"to start it, run `%s` in an administrator's PowerShell", s.Restart)
	}

	fmt.Println("Starting it...")
	if err := supervisor.Start(s.Program); err != nil {
		return fmt.Errorf("start the node: %w", err)
	}
	_, _, err := thisHost().ServiceClient(ctx, s)
	return err
}

func (thisComputer) openWebUI(ctx context.Context) error {
	fmt.Println("\nOpening the web UI in your browser:")
	return runCommand(ctx, "ui")
}

// runCommand runs a command of this program in this process, and returns its error without printing it.
func runCommand(ctx context.Context, args ...string) error {
	program := root()
	program.SetArgs(args)
	_, err := dispatch(ctx, program)
	return err
}

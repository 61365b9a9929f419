//go:build !windows

package wake

import (
	"context"
	"fmt"
	"os/exec"
	"runtime"
	"time"
)

// HoldAwake tells the system that this machine is not idle, until ctx ends. A person can still put it to sleep.
func HoldAwake(ctx context.Context) error {
	command := []string{"systemd-inhibit", "--what=idle", "--who=OllamaMax", "--why=It works for the cluster", "cat"}
	if runtime.GOOS == "darwin" {
		command = []string{"caffeinate", "-i", "-s", "cat"} // -s: after wake-on-LAN, a Mac is only half awake
	}
	cmd := exec.CommandContext(ctx, command[0], command[1:]...)
	input, err := cmd.StdinPipe() // cat ends with its input, also if this process is killed
	if err != nil {
		return err
	}
	cmd.Cancel, cmd.WaitDelay = input.Close, time.Second
	if err := cmd.Run(); err != nil {
		return fmt.Errorf("run %s: %w", command[0], err)
	}
	return nil
}

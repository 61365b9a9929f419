//go:build !windows

package wake

import (
	"context"
	"os/exec"
	"runtime"
)

// HoldAwake keeps the system awake until ctx ends. On Linux, the parameter what lists the locks for systemd-inhibit.
func HoldAwake(ctx context.Context, what string) error {
	command := []string{"systemd-inhibit", "--what=" + what, "--who=OllamaMax", "--why=Serving requests for the cluster", "cat"}
	if runtime.GOOS == "darwin" {
		command = []string{"caffeinate", "-i", "-s", "cat"} // -s: after wake-on-LAN, a Mac is only half awake
	}
	cmd := exec.CommandContext(ctx, command[0], command[1:]...)
	input, err := cmd.StdinPipe() // cat ends with its input, also if this process is killed
	if err != nil {
		return err
	}
	cmd.Cancel = input.Close
	_, err = outputOf(cmd)
	return err
}

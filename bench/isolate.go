//go:build linux

package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"syscall"
)

// isolatedName is the name under which this program runs inside the network namespace.
const isolatedName = "bench-isolated"

// runIsolated runs this program again in a network namespace with only a loopback interface. There, no gateway can announce
// itself on the LAN, send telemetry or find the machine's own Ollama.
func runIsolated(ctx context.Context) error {
	const capNetAdmin, capSysAdmin = 12, 21
	const user = 1000 // as root, nginx would give its folders to a user that the namespace lacks
	cmd := exec.CommandContext(ctx, "/proc/self/exe", os.Args[1:]...)
	cmd.Args[0], cmd.Stdout, cmd.Stderr = isolatedName, os.Stdout, os.Stderr
	cmd.Cancel = func() error { return cmd.Process.Signal(os.Interrupt) }
	cmd.SysProcAttr = &syscall.SysProcAttr{
		Cloneflags:  syscall.CLONE_NEWUSER | syscall.CLONE_NEWNET | syscall.CLONE_NEWNS,
		UidMappings: []syscall.SysProcIDMap{{ContainerID: user, HostID: os.Getuid(), Size: 1}},
		GidMappings: []syscall.SysProcIDMap{{ContainerID: user, HostID: os.Getgid(), Size: 1}},
		AmbientCaps: []uintptr{capNetAdmin, capSysAdmin},
		Pdeathsig:   syscall.SIGKILL,
	}
	if err := cmd.Start(); err != nil {
		return fmt.Errorf("create a network namespace: %w; allow user namespaces, or run as root", err)
	}
	return cmd.Wait()
}

func enableLoopback() error {
	output, err := exec.Command("ip", "link", "set", "lo", "up").CombinedOutput()
	if err != nil {
		return fmt.Errorf("enable loopback, which needs iproute2 and either user namespaces or root: %w\n%s", err, output)
	}
	return nil
}

//go:build unix

package main

import (
	"os"
	"syscall"
	"time"

	"github.com/shirou/gopsutil/v4/process"
	"golang.org/x/sys/unix"
)

// terminalPath opens this process's terminal, wherever standard input comes from.
const terminalPath = "/dev/tty"

// sudoRelayTime is how long sudo may take to pass on what was typed ahead.
const sudoRelayTime = 100 * time.Millisecond

// claimTerminal reports whether this process may read from its terminal. The system stops a background job that tries to.
func claimTerminal(terminal *os.File) bool {
	// In a pipeline, sudo runs its command in the background of a terminal of its own, until the command reads from that.
	if !inForeground(terminal) && sudoIsInForeground() {
		_, _ = unix.Read(int(terminal.Fd()), nil)
		time.Sleep(sudoRelayTime)
	}
	return inForeground(terminal)
}

func inForeground(terminal *os.File) bool {
	group, err := unix.IoctlGetInt(int(terminal.Fd()), unix.TIOCGPGRP)
	return err == nil && group == syscall.Getpgrp()
}

// sudoIsInForeground reports whether this process is the command of a sudo that has the user's terminal. That sudo is the grandparent,
// because a second one watches over the command's terminal.
func sudoIsInForeground() bool {
	ancestor := &process.Process{Pid: int32(os.Getpid())}
	for range 2 {
		var err error
		if ancestor, err = ancestor.Parent(); err != nil {
			return false
		}
		if name, _ := ancestor.Name(); name != "sudo" {
			return false
		}
	}

	hasTerminal, _ := ancestor.Foreground()
	return hasTerminal
}

// hasInput reports whether a read from a terminal would return at once. It uses select, because poll ignores devices on macOS.
func hasInput(terminal *os.File) bool {
	var readable unix.FdSet
	fd := int(terminal.Fd())
	readable.Set(fd)
	ready, err := unix.Select(fd+1, &readable, nil, nil, &unix.Timeval{})
	return err == nil && ready > 0
}

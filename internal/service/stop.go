package service

import (
	"fmt"
	"net"
	"os"
	"time"
)

const (
	// usualStopTime is how long systemd and launchd wait for a stop, unless they are told more.
	usualStopTime = time.Minute
	// stopTimeout limits a command that waits for the service to stop. It is longer than any settings let a node take.
	stopTimeout = 70 * time.Minute
)

// ExtendStop tells systemd that the current stop may take d from now, whatever the unit's TimeoutStopSec says.
func ExtendStop(d time.Duration) error {
	return notify(fmt.Sprintf("EXTEND_TIMEOUT_USEC=%d", d.Microseconds()))
}

// notify sends a message to systemd. It does nothing in a process that systemd does not listen to. See sd_notify(3).
func notify(message string) error {
	socket := os.Getenv("NOTIFY_SOCKET")
	if socket == "" {
		return nil
	}

	conn, err := net.Dial("unixgram", socket)
	if err != nil {
		return fmt.Errorf("notify systemd: %w", err)
	}
	defer conn.Close()
	if _, err := fmt.Fprint(conn, message); err != nil {
		return fmt.Errorf("notify systemd: %w", err)
	}
	return nil
}

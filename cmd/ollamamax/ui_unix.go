//go:build unix

package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"time"

	"github.com/ollamamax/ollamamax/internal/lib/periodic"
)

// openBrowser opens a link in the browser. It passes the link in a file that only this user can read, because all users of a machine
// can read the arguments of its programs. Without a browser it does nothing: the user has the printed link.
func openBrowser(ctx context.Context, link string) error {
	program := "xdg-open"
	if runtime.GOOS == "darwin" {
		program = "open"
	}
	if _, err := exec.LookPath(program); err != nil {
		return nil
	}
	home, err := os.UserHomeDir()
	if err != nil {
		return nil
	}

	// The file has mode 0600. It is in the home directory, because some browsers cannot read hidden or temporary folders.
	file, err := os.CreateTemp(home, "ollamamax-*.html")
	if err != nil {
		return fmt.Errorf("open browser: %w", err)
	}
	defer os.Remove(file.Name())
	_, err = fmt.Fprintf(file, "<!doctype html><meta http-equiv=refresh content=%q>", "0;url="+link)
	if err = errors.Join(err, file.Close()); err != nil {
		return fmt.Errorf("open browser: %w", err)
	}

	if err := exec.CommandContext(ctx, program, file.Name()).Run(); err != nil {
		return nil
	}

	// The browser needs time to read the file before it is removed.
	periodic.Sleep(ctx, 5*time.Second)
	return nil
}

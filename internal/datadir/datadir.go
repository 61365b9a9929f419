// Package datadir describes a node's data directory: which files belong there, who may read them, and how they move to another folder. It
// also writes the files by which local CLI commands find their node.
//
// The components read and write their own files. A new file must be listed in the table in files.go. Otherwise it counts as a user's.
package datadir

import (
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/ollamamax/ollamamax/internal/lib/atomicfile"
	"github.com/ollamamax/ollamamax/internal/lib/sharedfile"
	"github.com/ollamamax/ollamamax/internal/member"
)

// Prepare creates the data directory if it is missing. A node that has run before can start even if the disk is full.
func Prepare(dir string, log *slog.Logger) error {
	err := checkWritable(dir)
	if err == nil || atomicfile.DiskFull(err) {
		protectSecrets(dir, log)
	}

	_, statErr := os.Stat(filepath.Join(dir, member.IdentityFile))
	hasRunBefore := statErr == nil
	if !hasRunBefore || !atomicfile.DiskFull(err) {
		return err
	}

	log.Error("the data directory's disk is full: requests are still served, but nothing can be saved until space is freed",
		"data_dir", dir)
	return nil
}

// checkWritable tests that dir can be written, so that a node fails at startup and not when it first has to save something.
func checkWritable(dir string) error {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return fmt.Errorf("create data directory: %w: choose another with --data-dir", err)
	}

	f, err := os.CreateTemp(dir, ".writable-")
	if err != nil {
		return fmt.Errorf("write to data directory: %w: make it writable, or choose another with --data-dir", err)
	}

	// If a virus scanner keeps the file from being deleted, the directory is writable all the same.
	defer sharedfile.Remove(f.Name())

	_, err = io.WriteString(f, "x")
	err = errors.Join(err, f.Close())
	if err != nil {
		return fmt.Errorf("write to data directory: %w: is the disk full?", err)
	}
	return nil
}

// NextBoot returns a number for this start of the node. It is greater than all earlier ones, even after a backup was restored.
func NextBoot(dir string, now time.Time) (uint64, error) {
	path := filepath.Join(dir, bootFile)
	var last uint64
	if data, err := atomicfile.Read(path); err == nil {
		// If the file is damaged, the clock takes over.
		last, _ = strconv.ParseUint(strings.TrimSpace(string(data)), 10, 64)
	}

	boot := max(last+1, uint64(now.UnixMilli()))
	err := atomicfile.Write(path, []byte(strconv.FormatUint(boot, 10)+"\n"))
	if sharedfile.InUse(err) {
		// Another program, such as a backup, keeps the file open. The clock makes the next number greater all the same.
		return boot, nil
	}
	return boot, err
}

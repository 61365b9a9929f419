// Package logfile keeps a program's recent log and its last crash on disk for bug reports, and limits the one service log that
// the operating system does not limit. A full or hanging disk loses records, but never delays the code that logs.
//
// Start reading at Keep.
package logfile

import (
	"bytes"
	"log/slog"
	"os"
	"path/filepath"
	"runtime/debug"
	"time"

	"github.com/ollamamax/ollamamax/internal/lib/sharedfile"
)

// Folder is the folder of these files in a data directory.
const Folder = "diagnostics"

const (
	currentLog    = "log.jsonl"
	previousLog   = "log.1.jsonl"
	currentCrash  = "crash.txt" // empty while the program runs
	previousCrash = "crash.1.txt"

	maxLog    = 1 << 20 // bytes at which the log is rotated
	maxQueued = 1024    // records that wait for the disk
)

// Keep returns a logger that also writes to the data directory, and has the runtime write a crash of this process there.
// Call finish once, with the error that ends the program, if any.
func Keep(dataDir string, log *slog.Logger) (_ *slog.Logger, finish func(error)) {
	log, finish = Append(dataDir, log)
	if err := catchCrash(filepath.Join(dataDir, Folder), log); err != nil {
		// The debug level is enough, because the program itself reports an unusable data directory.
		log.Debug("cannot create the crash file", "err", err)
	}
	return log, finish
}

// Append is Keep without the crash file, for a second process that shares the log. It keeps no file open.
func Append(dataDir string, log *slog.Logger) (_ *slog.Logger, finish func(error)) {
	dir := filepath.Join(dataDir, Folder)
	// If this fails, the records are lost.
	_ = os.MkdirAll(dir, 0o700)

	// A goroutine writes the records, so that a slow disk delays no caller. A nil record ends it.
	records := make(queue, maxQueued)
	done := make(chan struct{})
	go func() {
		defer close(done)
		for record := <-records; record != nil; record = <-records {
			appendRecord(dir, record)
		}
	}()

	file := newHandler(records, log.Handler())
	log = slog.New(slog.NewMultiHandler(log.Handler(), file))

	return log, func(err error) {
		if err != nil {
			slog.New(file).Error("exiting", "err", err)
		}

		// The disk may hang, so neither a full queue nor the last writes may delay the exit for long.
		go func() { records <- nil }()
		select {
		case <-done:
		case <-time.After(time.Second):
		}
	}
}

// queue is a writer that drops a record instead of blocking.
type queue chan []byte

func (q queue) Write(record []byte) (int, error) {
	select {
	case q <- bytes.Clone(record):
	default:
	}
	return len(record), nil
}

// appendRecord appends a record to the log, after rotating a full log. It ignores errors, because logging them would cause more, and the
// program's main log has the record too.
func appendRecord(dir string, record []byte) {
	path := filepath.Join(dir, currentLog)
	if sizeOf(path) >= maxLog {
		if err := sharedfile.Rename(path, filepath.Join(dir, previousLog)); err != nil {
			return
		}
	}

	if f, err := openToAppend(path); err == nil {
		_, _ = f.Write(record)
		_ = f.Close()
	}
}

// catchCrash has the runtime write a crash of this process to a file in dir. If the previous run crashed, it keeps that file and warns.
func catchCrash(dir string, log *slog.Logger) error {
	current := filepath.Join(dir, currentCrash)
	previous := filepath.Join(dir, previousCrash)
	if sizeOf(current) > 0 {
		if err := sharedfile.Rename(current, previous); err != nil {
			return err
		}
		log.Warn("the previous run crashed; `ollamamax report` writes an archive for a bug report", "file", previous)
	}

	f, err := openToAppend(current)
	if err != nil {
		return err
	}
	// The file can be closed, because the runtime duplicates its descriptor.
	defer f.Close()
	return debug.SetCrashOutput(f, debug.CrashOptions{})
}

func openToAppend(path string) (*os.File, error) {
	return os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
}

// sizeOf returns the size of a regular file, and 0 for anything else.
func sizeOf(path string) int64 {
	info, err := os.Lstat(path)
	if err != nil || !info.Mode().IsRegular() {
		return 0
	}
	return info.Size()
}

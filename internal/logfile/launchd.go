package logfile

import (
	"context"
	"io"
	"os"
	"path/filepath"
	"time"

	"github.com/ollamamax/ollamamax/internal/lib/periodic"
)

const (
	maxServiceLog = 10 << 20 // bytes
	checkEvery    = 10 * time.Second
)

// LimitServiceLog rotates stderr, now and until ctx ends, if it is ~/Library/Logs/ollamamax.log. launchd never rotates a log,
// unlike journald and the Windows event log. A file to which a user has redirected stderr elsewhere is left alone.
func LimitServiceLog(ctx context.Context, stderr *os.File) {
	path := launchdLog(stderr)
	if path == "" {
		return
	}

	// The first check cannot wait: launchd restarts a service that fails at its start forever, and each run adds to the log.
	rotate(stderr, path)
	go periodic.Every(ctx, checkEvery, func() { rotate(stderr, path) })
}

// launchdLog returns the path of launchd's log file if stderr is that file, and "" otherwise.
func launchdLog(stderr *os.File) string {
	open, err := stderr.Stat()
	if err != nil || !open.Mode().IsRegular() {
		return ""
	}

	path := filepath.Join(os.Getenv("HOME"), "Library", "Logs", "ollamamax.log")
	if info, err := os.Lstat(path); err == nil && os.SameFile(open, info) {
		return path
	}
	return ""
}

// rotate empties a log that has grown too large, and keeps its end in a second file. It does not rename the log, because stderr would
// follow a renamed file. After an error, the next check tries again.
func rotate(log *os.File, path string) {
	if info, err := log.Stat(); err != nil || info.Size() <= maxServiceLog {
		return
	}

	end := tail(path, maxLog)
	if err := log.Truncate(0); err != nil {
		return
	}
	_, _ = log.Seek(0, io.SeekStart)
	_ = os.WriteFile(path+".1", end, 0o600)
}

// Package manifestwatch decides whether a timer may have an Ollama's manifests read, by a list of its models or by /api/show.
//
// On Windows, a user's `ollama rm`, `create`, `cp` or `pull` fails if anybody reads the manifests at that moment, because Ollama cannot
// remove a folder that is open. So the model folder is watched there, and timers read the manifests only after they have changed and the
// command has ended. Reads that a client has caused never ask this package. While no watch is active, every read is allowed.
//
// Start reading at Watch.NeedsReading.
package manifestwatch

import (
	"context"
	"io/fs"
	"log/slog"
	"os"
	"strings"
	"sync/atomic"
	"time"

	"github.com/ollamamax/ollamamax/internal/lib/sharedfile"
)

// quietTime is how long the manifests must stay unchanged before they are read. It outlasts the pause between the commands of a script.
const quietTime = 2 * time.Second

// Watch watches the manifests in an Ollama's model folder. The zero value is never active.
type Watch struct {
	// Notify is machine.System's WatchFolder, or nil if the system needs no watch.
	Notify func(ctx context.Context, dir string, changed func(path string)) error
	Log    *slog.Logger

	current atomic.Pointer[session]
}

// session is one call of Notify.
type session struct {
	dir       string
	folder    fs.FileInfo // what dir led to at the start
	cancel    context.CancelFunc
	ended     chan struct{}
	onStop    func()
	changedAt atomic.Pointer[time.Time] // nil until the watch has begun
}

// NeedsReading reports whether a timer should read the manifests now, if it has last begun to do so at readAt.
func (w *Watch) NeedsReading(readAt time.Time) bool {
	// A watch follows its folder, also into the Recycle Bin, and reports no such move.
	if s := w.current.Load(); s != nil && !os.SameFile(s.folder, identify(s.dir)) {
		w.Stop()
	}

	changedAt := w.changedAt()
	return changedAt == nil || (!changedAt.Before(readAt) && time.Since(*changedAt) >= quietTime)
}

// IsActive reports whether changes of the manifests are noticed.
func (w *Watch) IsActive() bool { return w.changedAt() != nil }

func (w *Watch) changedAt() *time.Time {
	if s := w.current.Load(); s != nil {
		return s.changedAt.Load()
	}
	return nil
}

// Start watches the model folder dir in place of any other one, until ctx ends, the watch fails, or Stop is called. Stop then calls onStop.
// Calls of Start must not overlap.
func (w *Watch) Start(ctx context.Context, dir string, onStop func()) {
	old := w.current.Load()
	if w.Notify == nil || (old != nil && old.dir == dir) {
		return
	}
	w.Stop()

	ctx, cancel := context.WithCancel(ctx)
	s := &session{dir: dir, folder: identify(dir), cancel: cancel, ended: make(chan struct{}), onStop: onStop}
	w.current.Store(s)
	go func() {
		defer close(s.ended)
		defer cancel()
		err := w.Notify(ctx, dir, s.noteChange)
		w.current.CompareAndSwap(s, nil)
		w.Log.Debug("the model folder is no longer watched, so its models are polled", "dir", dir, "err", err)
	}()
}

// identify returns a folder's identity for os.SameFile, or nil. After os.Stat, Windows would look it up by the path only when it is compared.
func identify(dir string) fs.FileInfo {
	folder, err := sharedfile.Open(dir)
	if err != nil {
		return nil
	}
	defer folder.Close()

	info, _ := folder.Stat()
	return info
}

// noteChange ignores blobs, because a download writes them for hours.
func (s *session) noteChange(path string) {
	if path == "" || strings.HasPrefix(path, "manifests") {
		s.changedAt.Store(new(time.Now()))
	}
}

// Stop ends the watch, and returns when the folder is closed. Call it when Ollama has ended: the user may want to move the folder, and the
// next Ollama may have another one.
func (w *Watch) Stop() {
	if s := w.current.Swap(nil); s != nil {
		s.cancel()
		<-s.ended
		s.onStop()
	}
}

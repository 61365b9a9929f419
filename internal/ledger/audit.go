package ledger

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/lib/atomicfile"
)

const (
	maxFile    = 8 << 20 // bytes; then a new file begins, and one old file is kept
	maxEntries = 1000    // in the result of Audit
)

// auditFiles returns two files: one with the changes by users with keys, and one with everything else. Anybody can cause refused requests
// in any number, so they must not push changes out of a file.
func (l *Ledger) auditFiles() (changes, others string) {
	return filepath.Join(l.dir, "changes.jsonl"), filepath.Join(l.dir, "others.jsonl")
}

// Record saves a change or a refused request. Of refused requests and of requests without a key, it saves at most one a second on average.
func (l *Ledger) Record(d api.AuditEntry) {
	file, others := l.auditFiles()
	if d.Refused || d.Key == "" {
		limiter := l.keyless
		if d.Key != "" {
			limiter = l.refusals
		}
		if !limiter.Allow() {
			return
		}
		file = others
	}
	d.At, d.Node = time.Now().UTC(), l.self()
	data, err := json.Marshal(d)
	if err == nil {
		err = l.append(file, data)
	}
	if err != nil {
		l.log.Warn("cannot save an entry of the audit log", "action", d.Action, "user", d.User, "err", err)
	}
}

// append adds a line to a file. It begins with a line break, because a crash may have left half a line.
func (l *Ledger) append(file string, text []byte) error {
	l.files.Lock()
	defer l.files.Unlock()
	if info, err := os.Stat(file); err == nil && info.Size() > maxFile {
		if err := os.Rename(file, file+".1"); err != nil {
			return err
		}
	}
	f, err := os.OpenFile(file, os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	_, err = f.Write(slices.Concat([]byte("\n"), text, []byte("\n")))
	return errors.Join(err, f.Close())
}

// Audit returns the last changes, or the last refused requests, oldest first.
func (l *Ledger) Audit(refused bool) ([]api.AuditEntry, error) {
	l.files.Lock()
	defer l.files.Unlock()
	var all []api.AuditEntry
	changes, others := l.auditFiles()
	for _, file := range []string{changes + ".1", changes, others + ".1", others} {
		data, err := atomicfile.Read(file)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return nil, fmt.Errorf("read audit: %w", err)
		}
		for text := range bytes.Lines(data) {
			var d api.AuditEntry
			if json.Unmarshal(text, &d) == nil && d.Refused == refused { // skip empty and incomplete lines
				all = append(all, d)
			}
		}
	}
	slices.SortStableFunc(all, func(a, b api.AuditEntry) int { return cmp.Compare(a.At.UnixNano(), b.At.UnixNano()) })
	return all[max(0, len(all)-maxEntries):], nil
}

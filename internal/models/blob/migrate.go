package blob

import (
	"bytes"
	"os"
	"path/filepath"

	"github.com/ollamamax/ollamamax/internal/lib/sharedfile"
)

// removeEarlierFiles removes the other kinds of files that earlier releases kept for unfinished blobs. If one cannot be removed, the next
// start tries again.
func removeEarlierFiles(dir string, files []os.DirEntry) {
	for _, f := range files {
		if ext := filepath.Ext(f.Name()); ext != ".data" && ext != ".state" {
			_ = sharedfile.Remove(filepath.Join(dir, f.Name()))
		}
	}
}

// adoptEarlierState handles a state file of an earlier release, which is longer than today's. It assumes that every piece is stored,
// because Verify finds out if that is wrong.
func (p *Partial) adoptEarlierState() { p.pieces = bytes.Repeat([]byte{synced}, len(p.pieces)) }

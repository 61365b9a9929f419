package view

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/atomicfile"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
	"github.com/ollamamax/ollamamax/internal/lib/sharedfile"
)

// saved is the file with another node's last report. It lets this node know after a restart which models the others hold, so it can tell
// clients where their model is, and the cluster creates no needless replicas.
type saved struct {
	// At is when the node was last heard. It is zero if the node was still alive when the file was written.
	At   time.Time    `json:"at"`
	Node cluster.Node `json:"node"`
}

func (b *Builder) file(id cluster.NodeID) string {
	return filepath.Join(b.deps.Folder, string(id)+".json")
}

// read reads a node's file. It returns the zero value if there is none.
func (b *Builder) read(id cluster.NodeID) (last saved) {
	if err := atomicfile.ReadJSON(b.file(id), &last); err != nil {
		b.deps.Log.Warn("cannot read a peer's saved model list", "peer", id, "err", err)
		return saved{}
	}
	migrateOriginals(&last.Node)
	return last
}

// saveSoon asks keepSaving to write a node's file. The caller holds the lock.
func (b *Builder) saveSoon(id cluster.NodeID) {
	b.unsaved[id] = true
	delete(b.restarted, id)
	periodic.Wake(b.saving)
}

// saveRestarted saves one of the nodes that have restarted with the same version and models. Their files hardly change, so they are
// written one at a time: after a power failure they would otherwise all be written just when Raft needs the disk.
// The caller holds the lock.
func (b *Builder) saveRestarted() {
	for id := range b.restarted {
		b.saveSoon(id)
		return
	}
}

// keepSaving writes the files that are out of date. When ctx ends, it writes those of all nodes, with the time at which
// they were last heard.
func (b *Builder) keepSaving(ctx context.Context) {
	for stopping := false; !stopping; {
		select {
		case <-b.saving:
		case <-ctx.Done():
			stopping = true
		}

		b.mu.Lock()
		unsaved := b.unsaved
		b.unsaved = map[cluster.NodeID]bool{}
		if stopping {
			for id := range b.peers {
				unsaved[id] = true
			}
		}
		b.mu.Unlock()

		for id := range unsaved {
			if err := b.write(id, stopping); err != nil {
				b.deps.Log.Warn("cannot save a peer's model list", "peer", id, "err", err)
			}
		}
	}
}

// write writes a node's file, or deletes that of a removed node.
func (b *Builder) write(id cluster.NodeID, stopping bool) error {
	state, _ := b.deps.Agreed()
	if _, removed := state.Barred[id]; removed {
		if err := sharedfile.Remove(b.file(id)); !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		return nil
	}

	condition, _, lastHeard := b.deps.Judge(id)
	b.mu.Lock()
	var p peer
	if known := b.peers[id]; known != nil {
		p = *known
	}
	b.mu.Unlock()

	// A Boot of 0 means that the node has reported nothing since this one started, so its file stays as it is.
	if p.entry.Boot == 0 && !p.isHearsay {
		return nil
	}

	last := saved{Node: p.lastEntry()}
	if stopping || condition == cluster.Dead {
		last.At = cmp.Or(lastHeard, p.lastSeen)
	}
	if err := os.MkdirAll(b.deps.Folder, 0o700); err != nil {
		return err
	}
	return atomicfile.WriteJSON(b.file(id), last)
}

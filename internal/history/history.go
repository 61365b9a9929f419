// Package history keeps the finished requests of a node's clients on disk, and searches those of the whole cluster.
// Start reading at Store.Add and Cluster.Search.
package history

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"time"

	"go.etcd.io/bbolt"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
)

// Entries are encoded into blocks, which wait in memory and are then written together.
const (
	saveAfter  = 30 * time.Second // longest wait before a write; a crash loses the requests of this time
	blockSize  = 31 << 10         // size in bytes at which a block is full
	blockSlack = 1 << 10          // spare capacity for the entry that makes a block full
	maxPending = 64               // limit of blocks in memory; if they cannot be written, the oldest are dropped
)

// Deps is what a Store needs.
type Deps struct {
	Log  *slog.Logger
	File string
	Node func() string // this node's present name
	// FindDamage checks the pages of a bbolt file.
	FindDamage func(path string) error
	// NoSync turns off fsync, for simulated nodes.
	NoSync bool
}

// Store is the history of one node.
type Store struct {
	cfg   Config
	deps  Deps
	added chan struct{} // tells Run that there is a new entry
	full  chan struct{} // tells Run to save early, because many blocks are pending

	// diskMu guards the file and the next two fields. Add does not take it, so that requests never wait for the disk.
	diskMu  sync.Mutex
	checked bool // the file has been checked for damage
	failing bool // the last write has failed

	mu      sync.Mutex
	pending []block // blocks that are not on disk yet, oldest first
}

// New returns a Store. It does not touch the disk.
func New(cfg Config, deps Deps) *Store {
	return &Store{cfg: cfg, deps: deps, added: make(chan struct{}, 1), full: make(chan struct{}, 1)}
}

// Add records a request in memory. Run saves it later.
func (s *Store) Add(e api.HistoryEntry) {
	if !s.cfg.Enabled {
		return
	}
	e.Client = s.clientName(e.Client)

	s.mu.Lock()
	defer s.mu.Unlock()

	switch n := len(s.pending); {
	case n == 0:
		s.pending = []block{{}}
	case len(s.pending[n-1].data) >= blockSize:
		s.pending = append(s.pending, block{data: make([]byte, 0, blockSize+blockSlack)})
		s.pending = keepNewest(s.pending)
		if n >= maxPending/2 {
			periodic.Wake(s.full)
		}
	}

	s.pending[len(s.pending)-1].add(&e)
	periodic.Wake(s.added)
}

// clientName replaces a loopback address, which is the same on every node, with this node's name.
func (s *Store) clientName(address string) string { return cluster.ClientName(address, s.deps.Node) }

// keepNewest drops the oldest blocks, so that at most maxPending remain.
func keepNewest(blocks []block) []block {
	excess := max(0, len(blocks)-maxPending)
	return slices.Delete(blocks, 0, excess)
}

// Run saves new entries until ctx ends. It runs no timer while there is nothing to save.
func (s *Store) Run(ctx context.Context) {
	defer s.save()
	for {
		select {
		case <-s.added:
		case <-ctx.Done():
			return
		}

		// Waiting lets more entries share one write.
		select {
		case <-time.After(saveAfter):
		case <-s.full:
		case <-ctx.Done():
			return
		}
		s.save()
	}
}

// save writes the pending blocks to disk. If that fails, they stay pending.
func (s *Store) save() {
	s.diskMu.Lock()
	defer s.diskMu.Unlock()

	s.mu.Lock()
	blocks := s.pending
	s.pending = nil
	s.mu.Unlock()
	if len(blocks) == 0 {
		return
	}

	write := func(db *bbolt.DB) error {
		return db.Update(func(tx *bbolt.Tx) error { return s.write(tx, blocks) })
	}
	err := s.withDB(write)
	if errors.Is(err, errDamaged) {
		// The damaged file has been set aside, so the second attempt creates a new one.
		err = s.withDB(write)
	}

	if err != nil && !s.failing {
		s.deps.Log.Warn("cannot save the request history; the newest requests stay in memory", "err", err)
	}
	s.failing = err != nil
	if s.failing {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.pending = keepNewest(append(blocks, s.pending...))
	}
}

// Search returns this node's part of the history.
func (s *Store) Search(ctx context.Context, q Query) api.History {
	found := newResult(q)
	if !s.cfg.Enabled {
		found.addGap(s.deps.Node(), "its history is turned off")
		return found.finish()
	}

	// Searches take turns, so the caller may have given up by the time this one gets the lock.
	s.diskMu.Lock()
	defer s.diskMu.Unlock()
	if ctx.Err() != nil {
		found.addGap(s.deps.Node(), "it is busy with other searches")
		return found.finish()
	}

	if oldest := time.Now().Add(-s.cfg.Age); q.Since.Before(oldest) {
		q.Since = oldest
	}
	visit := func(e *api.HistoryEntry) {
		deriveOlderGains(e, q.otherNodes)
		if q.matches(e) {
			found.add(e)
		}
	}

	s.mu.Lock()
	pending := slices.Clone(s.pending)
	s.mu.Unlock()
	for _, b := range pending {
		decode(b.data, visit)
	}
	err := s.read(q.Since, visit)

	switch {
	case s.failing:
		found.addGap(s.deps.Node(), "it cannot save its history; its log says why")
	case err != nil:
		found.addGap(s.deps.Node(), "its history file is damaged or unreadable")
	}
	return found.finish()
}

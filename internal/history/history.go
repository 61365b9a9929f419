// Package history keeps the finished requests of a node's clients on disk, and searches those of the whole cluster.
// Start reading at Store.Add and Cluster.Search.
package history

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"go.etcd.io/bbolt"

	"github.com/ollamamax/ollamamax/internal/api"
)

const (
	saveAfter  = 30 * time.Second // a crash loses the requests of this time
	blockSize  = 31 << 10
	maxPending = 64 // blocks in memory; if they cannot be written, the oldest are dropped
)

// Deps is what a Store needs.
type Deps struct {
	Log  *slog.Logger
	File string
	Node func() string // this node's present name
	// FindDamage checks the pages of a bbolt file.
	FindDamage func(path string) error
	// NoSync is for simulated nodes.
	NoSync bool
}

// Store is the history of one node.
type Store struct {
	cfg         Config
	deps        Deps
	added, full chan struct{}

	disk    sync.Mutex // requests never wait for it
	checked bool       // the file has been checked for damage
	failing bool       // the last write has failed

	mu      sync.Mutex
	pending []block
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
		s.pending = newest(append(s.pending, block{data: make([]byte, 0, blockSize+1024)}))
		if n >= maxPending/2 {
			signal(s.full)
		}
	}
	s.pending[len(s.pending)-1].add(&e)
	signal(s.added)
}

// clientName replaces a loopback address, which is the same on every node, with this node's name.
func (s *Store) clientName(address string) string {
	if address == "::1" || strings.HasPrefix(address, "127.") {
		return s.deps.Node()
	}
	return address
}

func newest(blocks []block) []block { return slices.Delete(blocks, 0, max(0, len(blocks)-maxPending)) }

func signal(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// Run saves new entries until ctx ends. Without any, it has no timer.
func (s *Store) Run(ctx context.Context) {
	defer s.save()
	for {
		select {
		case <-s.added:
		case <-ctx.Done():
			return
		}
		select {
		case <-time.After(saveAfter):
		case <-s.full:
		case <-ctx.Done():
			return
		}
		s.save()
	}
}

func (s *Store) save() {
	s.disk.Lock()
	defer s.disk.Unlock()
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
	err := s.use(write)
	if errors.Is(err, errDamaged) {
		err = s.use(write) // into a new file
	}
	if err != nil && !s.failing {
		s.deps.Log.Warn("cannot save the request history; the newest requests stay in memory", "err", err)
	}
	s.failing = err != nil
	if s.failing {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.pending = newest(append(blocks, s.pending...))
	}
}

// Search returns this node's part of the history.
func (s *Store) Search(ctx context.Context, q Query) api.History {
	found := newResult(q)
	if !s.cfg.Enabled {
		found.gap(s.deps.Node(), "its history is turned off")
		return found.done()
	}
	s.disk.Lock()
	defer s.disk.Unlock()
	if ctx.Err() != nil {
		found.gap(s.deps.Node(), "it is busy with other searches")
		return found.done()
	}
	if oldest := time.Now().Add(-s.cfg.Age); q.Since.Before(oldest) {
		q.Since = oldest
	}
	visit := func(e *api.HistoryEntry) {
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
		found.gap(s.deps.Node(), "it cannot save its history; its log says why")
	case err != nil:
		found.gap(s.deps.Node(), "its history file is damaged or unreadable")
	}
	return found.done()
}

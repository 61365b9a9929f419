package engine

import (
	"context"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"sync"
	"time"
)

// OthersFolder is the folder of the data directory in which each engine beside the main one has its Deps.DataDir.
const OthersFolder = "engines"

// removedEvery is how often the node checks whether a removed engine has finished its responses.
const removedEvery = 250 * time.Millisecond

// members are the engines of a Set beside the main one. The value is immutable.
type members struct {
	serving []*member // sorted by name
	all     []*member // also the removed ones that have not ended, the oldest first
}

// member is an engine beside the main one.
type member struct {
	*Engine
	entry   Other
	after   *member       // a removed engine with the same folder, which must end first; may be nil
	started bool          // only Run uses it
	removed chan struct{} // closed when it gets no more requests
	ended   chan struct{}
}

// replace makes these entries the serving members. A member whose entry is the same stays as it is. The caller holds the lock.
func (s *Set) replace(entries []Other) {
	before := s.members.Load()
	next := &members{all: slices.Clone(before.all)}
	for _, entry := range entries {
		if i := slices.IndexFunc(before.serving, func(m *member) bool { return reflect.DeepEqual(m.entry, entry) }); i >= 0 {
			next.serving = append(next.serving, before.serving[i])
			continue
		}
		m, err := s.newMember(entry, before.all)
		if err != nil {
			s.deps.Log.Error("cannot use an engine", "engine", entry.Name, "err", err)
			continue
		}
		next.serving, next.all = append(next.serving, m), append(next.all, m)
	}
	slices.SortFunc(next.serving, func(a, b *member) int { return strings.Compare(a.entry.Name, b.entry.Name) })
	s.members.Store(next)
	for _, m := range before.serving {
		if !slices.Contains(next.serving, m) {
			close(m.removed)
		}
	}
	select {
	case s.changed <- struct{}{}:
	default:
	}
}

func (s *Set) newMember(entry Other, earlier []*member) (*member, error) {
	m := &member{entry: entry, removed: make(chan struct{}), ended: make(chan struct{})}
	deps := Deps{
		Log: s.deps.Log.With("engine", entry.Name), DataDir: filepath.Join(s.deps.DataDir, OthersFolder, strings.ToLower(entry.Name)),
		Name: entry.Name, Network: s.deps.Network, Environ: s.deps.Environ, SavesIn: s.deps.SavesIn,
		Changed: s.deps.Changed, Hidden: s.deps.Hidden, OtherCluster: s.otherCluster(entry),
	}
	var namesake *member
	for _, e := range earlier {
		if e.deps.DataDir == deps.DataDir {
			namesake = e
		}
	}
	switch {
	case namesake == nil:
		deps.Held = readHeld(deps.DataDir, deps.Log)
	case namesake.entry.URL == entry.URL: // the same engine with other settings
		deps.Held = namesake.Status().Models
	}
	if namesake != nil && namesake.entry.Command != "" {
		m.after = namesake
	}
	var err error
	m.Engine, err = New(entry.config(s.main.ModelsDir()), deps)
	return m, err
}

// Run runs all engines until ctx ends, and returns when they have ended. Only an error of the main engine ends it early.
func (s *Set) Run(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	defer running.Wait()
	defer cancel()
	running.Go(func() { s.main.keepHeld(ctx) })
	running.Go(func() { s.main.keepLocated(ctx) })
	running.Go(func() { s.runMembers(ctx) })
	return s.main.Run(ctx)
}

// runMembers starts each new member, until ctx ends.
func (s *Set) runMembers(ctx context.Context) {
	var running sync.WaitGroup
	defer running.Wait()
	folders, _ := os.ReadDir(filepath.Join(s.deps.DataDir, OthersFolder)) // there may be none
	for _, folder := range folders {
		s.tidy(filepath.Join(s.deps.DataDir, OthersFolder, folder.Name()), nil)
	}
	for {
		for _, m := range s.members.Load().all {
			if !m.started {
				m.started = true
				running.Go(func() { s.runMember(ctx, m) })
			}
		}
		select {
		case <-ctx.Done():
			return
		case <-s.changed:
		}
	}
}

// runMember runs an engine until ctx ends, or until it is removed and its responses have ended.
func (s *Set) runMember(ctx context.Context, m *member) {
	defer close(m.ended)
	if m.after != nil {
		<-m.after.ended
		m.after = nil
	}
	needed, stop := context.WithCancel(ctx)
	var running sync.WaitGroup
	running.Go(func() { m.keepHeld(needed) })
	running.Go(func() { m.keepLocated(needed) })
	running.Go(func() {
		if err := m.Run(needed); err != nil {
			m.deps.Log.Error("cannot start an engine", "err", err)
		}
	})
	removed := m.awaitRemoval(ctx)
	stop()
	running.Wait()
	if removed {
		s.tidy(m.deps.DataDir, m)
		s.deps.Changed() // the node may be idle now
	}
}

// awaitRemoval returns true when the engine is removed and idle, and false when ctx ends first.
func (m *member) awaitRemoval(ctx context.Context) bool {
	select {
	case <-ctx.Done():
		return false
	case <-m.removed:
	}
	for {
		select {
		case <-ctx.Done():
			return false
		case <-time.After(removedEvery): // wait first, because a request may have picked the engine just before its removal
		}
		if m.Idle() {
			return true
		}
	}
}

// tidy forgets a member that has ended, which may be nil. If no member uses the folder, it ends any process left over from a crash, and
// deletes the node's own files there.
func (s *Set) tidy(folder string, ended *member) {
	s.mu.Lock()
	defer s.mu.Unlock()
	next := *s.members.Load()
	next.all = slices.DeleteFunc(slices.Clone(next.all), func(m *member) bool { return m == ended })
	s.members.Store(&next)
	if slices.ContainsFunc(next.all, func(m *member) bool { return m.deps.DataDir == folder }) {
		return
	}
	if err := EndOrphan(folder, s.deps.Log); err != nil {
		s.deps.Log.Warn("cannot stop an engine left over from an earlier run", "err", err)
	}
	_ = os.Remove(filepath.Join(folder, HeldFile)) // an engine without models has none
	_ = os.Remove(folder)                          // it stays if a user has put something there
}

package models

import (
	"cmp"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/atomicfile"
)

const unfinishedFile = "unfinished.json"

// fate is what happens to the files of an unfinished fetch.
type fate string

const (
	awaited   fate = "awaited"   // they stay while the placement asks for the replica
	resumable fate = "resumable" // they stay for keepPaused, so that the next pull resumes the download
	abandoned fate = "abandoned" // they are deleted as soon as that is possible
)

// unfinishedFetch is what the node remembers of a model from the first attempt to fetch it, until it is installed or its files are gone.
type unfinishedFetch struct {
	Name    string    `json:"name"` // as in FetchRequest
	Digest  string    `json:"digest"`
	Fate    fate      `json:"fate"`
	Version uint64    `json:"version"` // of the State that asked for it
	At      time.Time `json:"at"`      // when the last attempt began or ended
	// Brought are the blobs of which the engine had nothing before. No others are ever deleted from it.
	Brought []string `json:"brought,omitempty"`

	// Failure is the error of the last attempt, for as long as it is reported. Last is how far that attempt had come.
	Failure string   `json:"failure,omitempty"`
	Last    Transfer `json:"last,omitzero"`
}

func (u unfinishedFetch) target() target {
	return target{name: cluster.CanonicalModel(u.Name), digest: u.Digest}
}

// bring adds blobs to Brought. It makes a new slice, because copies of the record share the old one.
func (u *unfinishedFetch) bring(blobs []string) {
	u.Brought = slices.Compact(slices.Sorted(slices.Values(slices.Concat(u.Brought, blobs))))
}

// unfinishedFetches has the node's unfinished fetches. They are saved, because a copy may be cancelled while its target is off.
type unfinishedFetches struct {
	log     *slog.Logger
	file    string
	changed chan struct{} // triggers a review; see Models.keepReviewing

	saving sync.Mutex // held while the file is written, so that a slow disk blocks no reader
	mu     sync.Mutex
	byKey  map[target]unfinishedFetch
}

func openUnfinished(log *slog.Logger, file string) *unfinishedFetches {
	s := &unfinishedFetches{log: log, file: file, changed: make(chan struct{}, 1), byKey: map[target]unfinishedFetch{}}

	// Without the file, sweep deletes the spooled blobs, and Ollama deletes the others at its next start.
	var saved []unfinishedFetch
	_ = atomicfile.ReadJSON(file, &saved)
	for _, u := range saved {
		s.byKey[u.target()] = u
	}
	return s
}

func (s *unfinishedFetches) get(key target) (unfinishedFetch, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	u, has := s.byKey[key]
	return u, has
}

func (s *unfinishedFetches) all() []unfinishedFetch {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.SortedFunc(maps.Values(s.byKey), func(a, b unfinishedFetch) int {
		return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.Digest, b.Digest))
	})
}

// update changes a record, which is the zero value if there is none yet. A record that is left without a name is deleted.
func (s *unfinishedFetches) update(key target, change func(*unfinishedFetch)) {
	s.mu.Lock()
	u, had := s.byKey[key]
	change(&u)
	s.byKey[key] = u
	if u.Name == "" {
		delete(s.byKey, key)
	}
	s.mu.Unlock()
	if !had && u.Name == "" {
		return
	}

	s.saving.Lock()
	defer s.saving.Unlock()
	if err := atomicfile.WriteJSON(s.file, s.all()); err != nil {
		s.log.Warn("cannot save the list of unfinished copies", "err", err)
	}
}

// updateIfSame is update for a decision that was based on the record seen. It does nothing if an attempt has begun or ended since.
func (s *unfinishedFetches) updateIfSame(seen unfinishedFetch, change func(*unfinishedFetch)) {
	s.update(seen.target(), func(u *unfinishedFetch) {
		if u.At.Equal(seen.At) {
			change(u)
		}
	})
}

func forgetFetch(u *unfinishedFetch) { *u = unfinishedFetch{} }

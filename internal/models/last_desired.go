package models

import (
	"context"
	"log/slog"
	"maps"
	"net/http"
	"sync"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/atomicfile"
	"github.com/ollamamax/ollamamax/internal/mesh/peercall"
)

// A pull that finds nothing new leaves no trace in the State, and a change of placement leaves no time. Yet a deferred change must not
// undo either if it was made earlier. So every node that is online notes their times, and a deferred change asks for them first.
// They are not in the State, because a new format would then shut out older nodes after the first pull.

const (
	lastDesiredPath = "/internal/models/last-wanted" // POST a lastDesired: the latest times that the node knows
	lastDesiredFile = "last-wanted.json"
)

// lastDesired says when users last pulled and placed a model.
type lastDesired struct {
	Name   string    `json:"name"` // canonical
	Pulled time.Time `json:"pulled,omitzero"`
	Placed time.Time `json:"placed,omitzero"`
}

// withoutFuture forgets the times of a clock that was ahead, which would overrule every deferred change until they have passed.
func (l lastDesired) withoutFuture() lastDesired {
	limit := time.Now().Add(time.Minute)
	if l.Pulled.After(limit) {
		l.Pulled = time.Time{}
	}
	if l.Placed.After(limit) {
		l.Placed = time.Time{}
	}
	return l
}

func (l lastDesired) merge(other lastDesired) lastDesired {
	l = l.withoutFuture()
	other = other.withoutFuture()
	if other.Pulled.After(l.Pulled) {
		l.Pulled = other.Pulled
	}
	if other.Placed.After(l.Placed) {
		l.Placed = other.Placed
	}
	return l
}

// overrules reports whether a user has asked for the model since a deferred change. A placement says nothing about the version, so it
// overrules only a deletion.
func (l lastDesired) overrules(d deferredChange) bool {
	if d.At.IsZero() {
		return false
	}
	return l.Pulled.After(d.At) || (d.Deletes && l.Placed.After(d.At))
}

// lastDesiredTimes has the lastDesired of each model that the cluster manages.
type lastDesiredTimes struct {
	log   *slog.Logger
	file  string
	state func() *cluster.State

	mu  sync.Mutex
	all map[string]lastDesired // by name
}

func openLastDesired(log *slog.Logger, file string, state func() *cluster.State) *lastDesiredTimes {
	s := &lastDesiredTimes{log: log, file: file, state: state}
	if atomicfile.ReadJSON(file, &s.all) != nil || s.all == nil {
		s.all = map[string]lastDesired{}
	}
	return s
}

// merge notes the times that are later than the known ones, and returns the latest.
func (s *lastDesiredTimes) merge(news lastDesired) lastDesired {
	s.mu.Lock()
	defer s.mu.Unlock()
	known := s.all[news.Name]
	known.Name = news.Name
	latest := known.merge(news)
	if latest == known {
		return known
	}
	state := s.state()
	maps.DeleteFunc(s.all, func(name string, _ lastDesired) bool {
		_, desired := state.DesiredModel(name)
		return !desired
	})
	s.all[news.Name] = latest
	if err := atomicfile.WriteJSON(s.file, s.all); err != nil {
		s.log.Warn("cannot save when a model was last pulled or placed", "model", news.Name, "err", err)
	}
	return latest
}

// NotePlaced is called when a user has changed or confirmed a model's placement.
func (m *Models) NotePlaced(name string) {
	m.noteDesired(lastDesired{Name: cluster.CanonicalModel(name), Placed: time.Now()})
}

// noteDesired does not make the user wait for the other nodes.
func (m *Models) noteDesired(news lastDesired) {
	m.lastDesired.merge(news)
	m.life.Go(func(ctx context.Context) { m.exchangeLastDesired(ctx, news) })
}

// exchangeLastDesired tells the nodes that are online what this one knows, and returns the latest times of all.
func (m *Models) exchangeLastDesired(ctx context.Context, news lastDesired) lastDesired {
	responses, _ := peercall.Gather(ctx, m.deps.View().Nodes, func(ctx context.Context, n *cluster.Node) ([]lastDesired, error) {
		if n.ID == m.deps.Self {
			return []lastDesired{m.lastDesired.merge(news)}, nil
		}
		var known lastDesired
		err := m.deps.Peers.Call(ctx, n.ID, http.MethodPost, lastDesiredPath, news, &known)
		return []lastDesired{known}, err
	})
	latest := news
	for _, known := range responses {
		latest = latest.merge(known)
	}
	return latest
}

func (m *Models) serveLastDesired(w http.ResponseWriter, r *http.Request) {
	var news lastDesired
	if peercall.Read(w, r, peercall.Small, &news) {
		peercall.Respond(w, m.lastDesired.merge(news), nil)
	}
}

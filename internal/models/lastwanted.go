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
	lastWantedPath = "/internal/models/last-wanted" // POST a lastWanted: the latest times that the node knows
	lastWantedFile = "last-wanted.json"
)

// lastWanted says when users last pulled and placed a model.
type lastWanted struct {
	Name   string    `json:"name"` // canonical
	Pulled time.Time `json:"pulled,omitzero"`
	Placed time.Time `json:"placed,omitzero"`
}

// withoutFuture forgets the times of a clock that was ahead, which would overrule every deferred change until they have passed.
func (l lastWanted) withoutFuture() lastWanted {
	limit := time.Now().Add(time.Minute)
	if l.Pulled.After(limit) {
		l.Pulled = time.Time{}
	}
	if l.Placed.After(limit) {
		l.Placed = time.Time{}
	}
	return l
}

func (l lastWanted) merge(other lastWanted) lastWanted {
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
func (l lastWanted) overrules(d deferredChange) bool {
	if d.At.IsZero() {
		return false
	}
	return l.Pulled.After(d.At) || d.Deletes && l.Placed.After(d.At)
}

// lastWantedTimes has the lastWanted of each model that the cluster manages.
type lastWantedTimes struct {
	log   *slog.Logger
	file  string
	state func() *cluster.State

	mu  sync.Mutex
	all map[string]lastWanted // by name
}

func openLastWanted(log *slog.Logger, file string, state func() *cluster.State) *lastWantedTimes {
	s := &lastWantedTimes{log: log, file: file, state: state}
	if atomicfile.ReadJSON(file, &s.all) != nil || s.all == nil {
		s.all = map[string]lastWanted{}
	}
	return s
}

// merge notes the times that are later than the known ones, and returns the latest.
func (s *lastWantedTimes) merge(news lastWanted) lastWanted {
	s.mu.Lock()
	defer s.mu.Unlock()
	known := s.all[news.Name]
	known.Name = news.Name
	latest := known.merge(news)
	if latest == known {
		return known
	}
	state := s.state()
	maps.DeleteFunc(s.all, func(name string, _ lastWanted) bool {
		_, wanted := state.WantedModel(name)
		return !wanted
	})
	s.all[news.Name] = latest
	if err := atomicfile.WriteJSON(s.file, s.all); err != nil {
		s.log.Warn("cannot save when a model was last pulled or placed", "model", news.Name, "err", err)
	}
	return latest
}

// NotePlaced is called when a user has changed or confirmed a model's placement.
func (m *Models) NotePlaced(name string) {
	m.noteWanted(lastWanted{Name: cluster.CanonicalModel(name), Placed: time.Now()})
}

// noteWanted does not make the user wait for the other nodes.
func (m *Models) noteWanted(news lastWanted) {
	m.lastWanted.merge(news)
	m.life.Go(func(ctx context.Context) { m.exchangeLastWanted(ctx, news) })
}

// exchangeLastWanted tells the nodes that are online what this one knows, and returns the latest times of all.
func (m *Models) exchangeLastWanted(ctx context.Context, news lastWanted) lastWanted {
	answers, _ := peercall.Gather(ctx, m.deps.View().Nodes, func(ctx context.Context, n *cluster.Node) ([]lastWanted, error) {
		if n.ID == m.deps.Self {
			return []lastWanted{m.lastWanted.merge(news)}, nil
		}
		var known lastWanted
		err := m.deps.Peers.Call(ctx, n.ID, http.MethodPost, lastWantedPath, news, &known)
		return []lastWanted{known}, err
	})
	latest := news
	for _, known := range answers {
		latest = latest.merge(known)
	}
	return latest
}

func (m *Models) serveLastWanted(w http.ResponseWriter, r *http.Request) {
	var news lastWanted
	if peercall.Read(w, r, peercall.Small, &news) {
		peercall.Answer(w, m.lastWanted.merge(news), nil)
	}
}

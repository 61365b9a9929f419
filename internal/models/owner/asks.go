package owner

import (
	"log/slog"
	"path/filepath"
	"slices"
	"sync"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/atomicfile"
)

const asksFile = "asks.json"

// Asks records which models were asked for through this node. It is safe for concurrent use.
type Asks struct {
	log     *slog.Logger
	file    string
	changed func()

	mu        sync.Mutex
	all       []cluster.Ask // never changed in place
	isUnsaved bool          // the last save has failed
}

// OpenAsks loads the asks that are saved in a folder. changed is called after each change, and must not block.
func OpenAsks(log *slog.Logger, dir string, changed func()) *Asks {
	a := &Asks{log: log, file: filepath.Join(dir, asksFile), changed: changed}
	if err := atomicfile.ReadJSON(a.file, &a.all); err != nil {
		log.Warn("cannot read which models were asked for through this node; `ollamamax rm MODEL` deletes their replicas", "err", err)
	}
	return a
}

// All returns a snapshot of the asks. The caller must not modify it.
func (a *Asks) All() []cluster.Ask {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.all
}

// Add records an ask, in place of an earlier one of the same kind for the same model.
func (a *Asks) Add(ask cluster.Ask) {
	a.edit(func(all []cluster.Ask) []cluster.Ask {
		i := slices.IndexFunc(all, func(other cluster.Ask) bool { return other.Name == ask.Name && other.ForCluster == ask.ForCluster })
		if i < 0 {
			return append(all, ask)
		}
		all[i] = ask
		return all
	})
}

// Drop forgets the asks for which isOver returns true. It calls isOver without holding a lock.
func (a *Asks) Drop(isOver func(cluster.Ask) bool) {
	over := map[cluster.Ask]bool{}
	for _, ask := range a.All() {
		over[ask] = isOver(ask)
	}

	a.edit(func(all []cluster.Ask) []cluster.Ask {
		return slices.DeleteFunc(all, func(ask cluster.Ask) bool { return over[ask] })
	})
}

// edit lets f change a copy of the asks, and saves the result if it differs.
func (a *Asks) edit(f func([]cluster.Ask) []cluster.Ask) {
	a.mu.Lock()
	defer a.mu.Unlock()
	next := f(slices.Clone(a.all))
	if slices.Equal(next, a.all) && !a.isUnsaved {
		return
	}

	a.all = next
	a.changed()
	err := atomicfile.WriteJSON(a.file, next)
	if err != nil && !a.isUnsaved {
		a.log.Warn("cannot save which models were asked for through this node; will retry", "err", err)
	}
	a.isUnsaved = err != nil
}

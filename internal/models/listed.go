package models

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ollamamax/ollamamax/internal/lib/periodic"
)

const (
	listedEvery = 2 * time.Second
	// leaderFirst is how long other nodes leave a listed model to the leader, which usually has the same list.
	leaderFirst = time.Minute
)

// listedModel is a model of Config.Pull that has no desired state yet.
type listedModel struct {
	since   time.Time
	pulling atomic.Bool // while it is set, the pull owns the fields below
	tries   int
	retryAt time.Time
}

// pullListed pulls each model of Config.Pull that has no desired state, until ctx ends. The pulls do not wait for each other, and
// one that fails is tried less and less often. A model that has a desired state is never updated.
func (m *Models) pullListed(ctx context.Context) {
	var pulls sync.WaitGroup
	defer pulls.Wait()
	missing := map[string]*listedModel{}
	periodic.Poll(ctx, listedEvery, func() {
		for _, name := range m.config.Load().Pull {
			if _, isWanted := m.deps.State().WantedModel(name); isWanted {
				continue
			}
			if missing[name] == nil {
				missing[name] = &listedModel{since: time.Now()}
			}
			model := missing[name]
			if m.isDue(model) {
				model.pulling.Store(true)
				pulls.Go(func() { m.pullOneListed(ctx, name, model) })
			}
		}
	})
}

func (m *Models) isDue(model *listedModel) bool {
	v := m.deps.View()
	if !v.Quorum || model.pulling.Load() || time.Now().Before(model.retryAt) {
		return false
	}
	return v.Leader == m.deps.Self || time.Since(model.since) >= leaderFirst
}

func (m *Models) pullOneListed(ctx context.Context, name string, model *listedModel) {
	defer model.pulling.Store(false)
	err := m.deps.CatchUp(ctx) // with an old State, the pull could update a model
	if _, isWanted := m.deps.State().WantedModel(name); err == nil && !isWanted {
		req := Request{Name: name, Stopping: func() bool { return ctx.Err() != nil }}
		err = m.Pull(ctx, req, func([]byte) error { return nil })
	}
	wait := backoff(model.tries)
	model.tries++
	model.retryAt = time.Now().Add(wait)
	if err != nil && ctx.Err() == nil {
		m.deps.Log.Warn("cannot pull a model of models.pull; will retry", "model", name, "err", err, "in", wait)
	}
}

package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/engine/runner"
	"github.com/ollamamax/ollamamax/internal/engine/slotfolder"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
	"github.com/ollamamax/ollamamax/internal/lib/plaintext"
	"github.com/ollamamax/ollamamax/internal/promptcache"
)

// This file finds out whether the persistent KV cache works on this node, or could, without waiting for a long prompt.

const (
	checkCacheEvery   = 5 * time.Second
	checkCacheTimeout = 10 * time.Second
	// recheckAfter is how long a result is reused if it took a scan of all processes.
	recheckAfter = 2 * time.Minute

	whyHidden  = "the engine runs in another container, or its processes are hidden from OllamaMax"
	whyOnlyMLX = "all of the engine's models use MLX, which cannot save its KV cache"
)

var errAsleep = errors.New("the runner sleeps")

// cacheCheck is the result of the last check. It is immutable.
type cacheCheck struct {
	hidden   bool      // this node cannot see the processes and files of any engine that a user has started
	lookedAt time.Time // when hidden was determined
	verified bool      // a runner was able to save
	trouble  string    // why the runner of a loaded model cannot save
	runners  map[string]runnerProbe
}

// runnerProbe says whether the runner of a loaded model can save.
type runnerProbe struct {
	runner promptcache.Runner // nil if it was not found
	err    error
	at     time.Time
}

// watchCache keeps what describeCache says up to date, until ctx ends.
func (n *Node) watchCache(ctx context.Context) {
	periodic.Poll(ctx, checkCacheEvery, func() {
		self := n.View().SelfNode()
		if self == nil {
			return
		}
		if !n.computer.simulated() && n.cfg.PromptCache.Enabled {
			n.cacheCheck.Store(n.checkCache(ctx, self))
		}
		now := *self
		n.describeCache(&now)
		same := reflect.DeepEqual(now.PromptCache, self.PromptCache) && reflect.DeepEqual(now.CacheOff, self.CacheOff)
		if !same || !maps.Equal(now.Reprocessed, self.Reprocessed) {
			n.touch()
		}
	})
}

func (n *Node) checkCache(ctx context.Context, self *cluster.Node) *cacheCheck {
	ctx, cancel := context.WithTimeout(ctx, checkCacheTimeout)
	defer cancel()
	last, place := cmp.Or(n.cacheCheck.Load(), &cacheCheck{}), n.promptCache.Place()
	c := &cacheCheck{verified: last.verified && place.Folder != "", runners: map[string]runnerProbe{}}
	if e := self.Engine; e != nil && !e.Ours && (e.Condition == cluster.EngineReady || e.Condition == cluster.EngineSilent) {
		c.hidden, c.lookedAt = last.hidden, last.lookedAt
		if time.Since(c.lookedAt) > recheckAfter {
			c.hidden, c.lookedAt = !slotfolder.SeesEngine(ctx), time.Now()
		}
	}
	for t := range self.Targets() {
		for _, loaded := range t.Loaded {
			m, held := t.Model(cluster.CanonicalModel(loaded.Name))
			if !held || m.MLX() || !generates(m) || m.Spread != "" || !slices.Contains(place.Engines, t.ID().Name) {
				continue
			}
			key := t.Name() + " " + m.Name
			find := func() (promptcache.Runner, error) { return n.findRunner(ctx, t.ID().Name, m, false) }
			p := probeRunner(ctx, last.runners[key], find)
			switch {
			case p.err == nil:
				c.verified = true
			case errors.Is(p.err, runner.ErrNoFolder):
				c.trouble = fmt.Sprintf("%s: %v; if that does not help, update the engine", m.Name, p.err)
			case errors.Is(p.err, runner.ErrNotFound), errors.Is(p.err, runner.ErrUnsafe):
				c.trouble = fmt.Sprintf("%s: %v", m.Name, p.err)
			case errors.Is(p.err, errAsleep):
			default: // it may still be loading
				continue
			}
			c.runners[key] = p
		}
	}
	return c
}

// probeRunner asks a runner once whether it can save. It sends an empty file name, which llama.cpp refuses before it touches a slot,
// and with another status if it has no folder.
func probeRunner(ctx context.Context, last runnerProbe, find func() (promptcache.Runner, error)) runnerProbe {
	if (last.runner != nil && last.runner.Awake(ctx)) || (last.runner == nil && time.Since(last.at) < recheckAfter) {
		return last
	}
	r, err := find()
	if errors.Is(err, runner.ErrNotFound) && last.runner != nil { // the next check decides
		return runnerProbe{err: errors.New("the model is being unloaded or reloaded")}
	}
	if err != nil {
		return runnerProbe{err: err, at: time.Now()}
	}
	if !r.Awake(ctx) { // the request would wake it
		return runnerProbe{err: errAsleep, at: time.Now()}
	}
	if _, _, err = r.Save(ctx, 0, ""); errors.Is(err, runner.ErrInvalid) {
		err = nil
	}
	return runnerProbe{runner: r, err: err}
}

// describeCache adds the state of the persistent KV cache to a description that has the engines and models already.
func (n *Node) describeCache(self *cluster.Node) {
	check := cmp.Or(n.cacheCheck.Load(), &cacheCheck{})
	self.PromptCache, self.CacheOff = n.promptCache.Describe(), nil
	if n.gateway == nil { // the first View is older than the gateway and its scheduler
		return
	}
	self.Reprocessed = n.scheduler.Reprocessed()
	switch c := self.PromptCache; {
	case c != nil:
		c.Unverified = !check.verified && c.Files == 0
		c.Trouble = cmp.Or(plaintext.Line(check.trouble), c.Trouble)
		if len(self.OtherEngines) == 0 && c.Unverified {
			c.Trouble = cmp.Or(whyNothingIsSaved(self, check.hidden && n.cfg.PromptCache.Folder == ""), c.Trouble)
		}
	case self.Engine != nil:
		self.CacheOff = cluster.NewCacheOff(n.id, n.whyCacheStaysOff(self, check.hidden), n.View().Nodes)
	}
}

// whyCacheStaysOff returns cluster.CacheOff.Why.
func (n *Node) whyCacheStaysOff(self *cluster.Node, hidden bool) string {
	switch e := self.Engine; {
	case !n.cfg.PromptCache.Enabled:
		return "prompt_cache.enabled is false"
	case !n.engines.CanSave():
		return "only an Ollama or llama-server on the node's own machine can save its KV cache"
	case e.Ours, e.Condition == cluster.EngineDown, e.Condition == cluster.EngineStarting:
		return "the engine is not running"
	}
	return whyNothingIsSaved(self, hidden)
}

// whyNothingIsSaved returns what keeps the main engine from saving even if it has a folder, or "".
func whyNothingIsSaved(self *cluster.Node, hidden bool) string {
	local := slices.DeleteFunc(slices.Clone(self.Models), func(m cluster.Model) bool { return !generates(m) })
	switch {
	case hidden, self.Engine != nil && self.Engine.Contained:
		return whyHidden
	case len(local) > 0 && !slices.ContainsFunc(local, func(m cluster.Model) bool { return !m.MLX() }):
		return whyOnlyMLX
	}
	return ""
}

// generates reports whether a model generates text in its engine, and so has a KV cache there.
func generates(m cluster.Model) bool {
	return !m.IsEmbedding() && !cluster.CloudModel(m.Name)
}

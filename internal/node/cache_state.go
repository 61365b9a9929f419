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
// The cache is saved by a model's runner, which is the llama-server process that runs the model, also under Ollama.

const (
	checkCacheEvery   = 5 * time.Second
	checkCacheTimeout = 10 * time.Second
	// recheckAfter is how long a result is reused if it took a scan of all processes.
	recheckAfter = 2 * time.Minute

	whyHidden  = "the engine runs in another container, or its processes are hidden from OllamaMax"
	whyOnlyMLX = "all of the engine's models use MLX, which cannot save its KV cache"
)

var errAsleep = errors.New("the runner sleeps")

// cacheCheck is the result of a check. It does not change after checkCache has returned it.
type cacheCheck struct {
	hidden    bool                   // this node cannot see the processes and files of any engine that a user has started
	scannedAt time.Time              // when hidden was determined
	verified  bool                   // a runner was able to save
	trouble   string                 // why the runner of a loaded model cannot save
	runners   map[string]runnerProbe // by engine and model
}

// runnerProbe says whether the runner of a loaded model can save.
type runnerProbe struct {
	runner promptcache.Runner // nil if it was not found
	err    error              // nil if it can save
	at     time.Time          // when the search failed, if runner is nil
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

		updated := *self
		n.describeCache(&updated)
		same := reflect.DeepEqual(updated.PromptCache, self.PromptCache) && reflect.DeepEqual(updated.CacheOff, self.CacheOff)
		if !same || !maps.Equal(updated.Reprocessed, self.Reprocessed) {
			n.invalidateView()
		}
	})
}

// lastCacheCheck returns the result of the last check, or an empty one before the first.
func (n *Node) lastCacheCheck() *cacheCheck { return cmp.Or(n.cacheCheck.Load(), &cacheCheck{}) }

// checkCache checks whether this node can see its engine's processes, and probes the runners of the loaded models.
func (n *Node) checkCache(ctx context.Context, self *cluster.Node) *cacheCheck {
	ctx, cancel := context.WithTimeout(ctx, checkCacheTimeout)
	defer cancel()

	last := n.lastCacheCheck()
	storage := n.promptCache.Place()
	check := &cacheCheck{verified: last.verified && storage.Folder != "", runners: map[string]runnerProbe{}}

	if isRunByUser(self.Engine) {
		check.hidden = last.hidden
		check.scannedAt = last.scannedAt
		if time.Since(check.scannedAt) > recheckAfter {
			check.hidden = !slotfolder.SeesEngine(ctx)
			check.scannedAt = time.Now()
		}
	}

	for target := range self.Targets() {
		for _, loaded := range target.Loaded {
			model, held := target.Model(cluster.CanonicalModel(loaded.Name))
			if !held || !hasSavableCache(model) || !slices.Contains(storage.Engines, target.ID().Name) {
				continue
			}

			key := target.Name() + " " + model.Name
			find := func() (promptcache.Runner, error) { return n.findRunner(ctx, target.ID().Name, model, false) }
			check.addProbe(key, model.Name, probeRunner(ctx, last.runners[key], find))
		}
	}
	return check
}

// isRunByUser reports whether an engine is running, and was not started by this node.
func isRunByUser(e *cluster.Engine) bool {
	if e == nil || e.Ours {
		return false
	}
	return e.Condition == cluster.EngineReady || e.Condition == cluster.EngineSilent
}

// hasSavableCache reports whether a model is of a kind whose KV cache can be saved.
func hasSavableCache(m cluster.Model) bool {
	isSplit := m.Spread != ""
	return !m.MLX() && generatesText(m) && !isSplit
}

// addProbe records the result of probing a model's runner.
func (c *cacheCheck) addProbe(key, model string, probe runnerProbe) {
	switch {
	case probe.err == nil:
		c.verified = true
	case errors.Is(probe.err, runner.ErrNoFolder):
		c.trouble = fmt.Sprintf("%s: %v; if that does not help, update the engine", model, probe.err)
	case errors.Is(probe.err, runner.ErrNotFound) || errors.Is(probe.err, runner.ErrUnsafe):
		c.trouble = fmt.Sprintf("%s: %v", model, probe.err)
	case !errors.Is(probe.err, errAsleep):
		// The model may still be loading. The result is dropped, so that the next check probes again.
		return
	}
	c.runners[key] = probe
}

// probeRunner finds a runner and asks it whether it can save, unless the last result still holds.
func probeRunner(ctx context.Context, last runnerProbe, find func() (promptcache.Runner, error)) runnerProbe {
	wasFound := last.runner != nil
	if wasFound && last.runner.Awake(ctx) {
		return last
	}
	if !wasFound && time.Since(last.at) < recheckAfter {
		return last
	}

	r, err := find()
	if errors.Is(err, runner.ErrNotFound) && wasFound {
		// A runner that has just disappeared counts as missing only if the next check does not find it either.
		return runnerProbe{err: errors.New("the model is being unloaded or reloaded")}
	}
	if err != nil {
		return runnerProbe{err: err, at: time.Now()}
	}

	// A request to save would wake a sleeping runner.
	if !r.Awake(ctx) {
		return runnerProbe{err: errAsleep, at: time.Now()}
	}

	// llama.cpp refuses an empty file name as invalid before it touches a slot. If it has no folder to save in, it gives another error.
	_, err = r.Save(ctx, 0, "")
	if errors.Is(err, runner.ErrInvalid) {
		err = nil
	}
	return runnerProbe{runner: r, err: err}
}

// describeCache adds the state of the persistent KV cache to a description that has the engines and models already.
func (n *Node) describeCache(self *cluster.Node) {
	check := n.lastCacheCheck()
	self.PromptCache = n.promptCache.Describe()
	self.CacheOff = nil

	// The first View is built before the gateway and its scheduler exist.
	if n.gateway == nil {
		return
	}
	self.Reprocessed = n.scheduler.Reprocessed()

	cache := self.PromptCache
	if cache == nil {
		if self.Engine != nil {
			self.CacheOff = cluster.NewCacheOff(n.id, n.whyCacheStaysOff(self, check.hidden), n.View().Nodes)
		}
		return
	}

	cache.Unverified = !check.verified && cache.Files == 0
	cache.Trouble = cmp.Or(plaintext.Line(check.trouble), cache.Trouble)
	if len(self.OtherEngines) == 0 && cache.Unverified {
		hiddenWithoutFolder := check.hidden && n.cfg.PromptCache.Folder == ""
		if why := whyNothingIsSaved(self, hiddenWithoutFolder); why != "" {
			cache.Trouble = why
		}
	}
}

// whyCacheStaysOff returns why `ollamamax cache on` cannot work on this node, or "" if it can.
func (n *Node) whyCacheStaysOff(self *cluster.Node, hidden bool) string {
	switch e := self.Engine; {
	case !n.cfg.PromptCache.Enabled:
		return "prompt_cache.enabled is false"
	case !n.engines.CanSave():
		return "only an Ollama or llama-server on the node's own machine can save its KV cache"
	case e.Ours || e.IsStopped():
		return "the engine is not running"
	}
	return whyNothingIsSaved(self, hidden)
}

// whyNothingIsSaved returns what keeps the main engine from saving even if it has a folder, or "".
func whyNothingIsSaved(self *cluster.Node, hidden bool) string {
	inContainer := self.Engine != nil && self.Engine.Contained
	if hidden || inContainer {
		return whyHidden
	}

	textModels := slices.DeleteFunc(slices.Clone(self.Models), func(m cluster.Model) bool { return !generatesText(m) })
	hasNonMLX := slices.ContainsFunc(textModels, func(m cluster.Model) bool { return !m.MLX() })
	if len(textModels) > 0 && !hasNonMLX {
		return whyOnlyMLX
	}
	return ""
}

// generatesText reports whether a model generates text in its engine, and so has a KV cache there.
func generatesText(m cluster.Model) bool {
	return !m.IsEmbedding() && m.Reranker == "" && !cluster.CloudModel(m.Name)
}

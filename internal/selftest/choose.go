package selftest

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
)

const (
	busyWait  = 10 * time.Second    // how long the test waits for a busy engine
	inUseFor  = time.Minute         // how long a model counts as in use after a response
	pinnedFor = 30 * cluster.PerDay // the expiry of a pinned model is at least this far away
	maxLoaded = 3                   // Ollama's default for the number of loaded models
)

// candidates returns the canonical names of the models to test with. Those that most engines have come first, and then the smallest.
// If the user has asked for a model, that is the only candidate.
func (t *Tester) candidates(asked string) ([]string, error) {
	v := t.View()
	sizes := map[string]int64{}
	for _, n := range v.Nodes {
		for engine := range n.Targets() {
			for _, m := range engine.Models {
				if !engine.IsFallback() && t.isTestable(m) {
					sizes[cluster.CanonicalModel(m.Name)] = m.Size
				}
			}
		}
	}

	key := cluster.CanonicalModel(asked)
	_, suits := sizes[key]
	switch {
	case suits:
		return []string{key}, nil
	case len(v.Holders(key)) > 0:
		return nil, &api.Error{
			Code:    api.CodeBadRequest,
			Message: key + " is an embedding, reranking, cloud or split model",
			Hint:    "name a model that generates text on one node",
		}
	case asked != "":
		return nil, &api.Error{
			Code:    api.CodeNotFound,
			Message: fmt.Sprintf("no node has the model %.200q", asked),
			Hint:    "`ollamamax models` lists the models",
		}
	case len(sizes) == 0:
		return nil, &api.Error{
			Code:    api.CodeNotFound,
			Message: "no node has a model that generates text",
			Hint:    "get one with `ollamamax pull llama3.2`, or run `ollamamax doctor` if you have one",
		}
	}

	return slices.SortedFunc(maps.Keys(sizes), func(a, b string) int {
		byHolders := cmp.Compare(len(v.Holders(b)), len(v.Holders(a)))
		bySize := cmp.Compare(sizes[a], sizes[b])
		return cmp.Or(byHolders, bySize, cmp.Compare(a, b))
	}), nil
}

// preferShared moves the models to the front that two nodes can run now without evicting another. The failover check needs such a model.
func (r *run) preferShared(ctx context.Context, models []string) {
	nodes := map[string]int{}
	for _, n := range r.View().Nodes {
		s := &subject{Target: n.Main()}
		if !s.Serves() {
			continue
		}

		isInUse := r.hasModelInUse(ctx, s)
		for _, model := range models {
			held, has := s.Model(model)
			_, loaded := s.LoadedModel(model)
			canLoad := has && s.hasRoomFor(held) && !isInUse
			if loaded || canLoad {
				nodes[model]++
			}
		}
	}

	rank := func(model string) int {
		if nodes[model] >= 2 {
			return 0
		}
		return 1
	}
	slices.SortStableFunc(models, func(a, b string) int { return cmp.Compare(rank(a), rank(b)) })
}

// isTestable reports whether a model generates text, and is neither split nor in the cloud.
func (t *Tester) isTestable(m cluster.Model) bool {
	return t.Generates(m) && m.RunsOnItsNodeAlone()
}

// admit waits for the engine to be idle, and sets the subject's model to the first one that can run without evicting another. It returns
// why the engine cannot be tested, or the zero Check.
func (r *run) admit(ctx context.Context, s *subject, models []string) api.Check {
	if obstacle := r.awaitIdle(ctx, s); obstacle.Result != "" {
		return obstacle
	}

	obstacle := skipped("it does not have %s", models[0])
	for _, model := range models {
		held, has := s.Model(model)
		if !has || !r.isTestable(held) {
			continue
		}
		_, loaded := s.LoadedModel(model)
		if loaded || (s.hasRoomFor(held) && !r.hasModelInUse(ctx, s)) {
			s.model = model
			return api.Check{}
		}
		obstacle = skipped("loading %s could evict %s; load it yourself first", model, s.Loaded[0].Name)
	}
	return obstacle
}

// awaitIdle waits until the subject's engine serves no request. It returns why the engine cannot be tested, or the zero Check.
func (r *run) awaitIdle(ctx context.Context, s *subject) api.Check {
	began := time.Now()
	for {
		r.refresh(ctx, s)
		if !s.Serves() {
			if absent := absence(s.Node); absent.Result != "" {
				return absent
			}
			return failed("its engine is not ready: "+s.Engine.Why, "Start the engine, or run `ollamamax doctor` to find the cause")
		}

		if s.Slots.Busy == 0 {
			return api.Check{}
		}
		if time.Since(began) >= busyWait || !periodic.Sleep(ctx, time.Second/4) {
			return skipped("%s is busy; run the test again when it is idle", s.Name())
		}
	}
}

// absence returns why a node takes no requests, or the zero Check. A state that its owner has chosen skips the check instead of failing it.
func absence(n *cluster.Node) api.Check {
	switch {
	case n.Asleep:
		return skipped("it is asleep; wake it to test it")
	case n.Leaving:
		return skipped("it was stopped; start it to test it")
	case n.Condition == cluster.Dead:
		return failed("it is "+n.Unreachable(time.Now()), "Check that the machine is on and connected, and that OllamaMax runs there")
	case n.State.IsDrain():
		return skipped("it is drained; undrain it to test it")
	case n.Unavailable != "":
		return skipped("it is unavailable: %s", n.Unavailable)
	}
	return api.Check{}
}

// hasRoomFor reports whether a model fits beside the loaded ones. Ollama does not report how many models it keeps loaded at most, so
// nothing is loaded beside a pinned model.
func (s *subject) hasRoomFor(m cluster.Model) bool {
	if len(s.Loaded) == 0 {
		return true
	}
	if len(s.Loaded) >= maxLoaded || slices.ContainsFunc(s.Loaded, s.isPinned) {
		return false
	}

	memory := s.Machine().ForModels().All
	if s.Machine().Accelerated() {
		memory = s.Machine().ForModels().Fast
	}

	// memory.Free may be older than the last load, so the loaded models are also subtracted from the total, each with the best
	// figure that is known.
	unused := memory.Total
	for _, l := range s.Loaded {
		other, _ := s.Model(cluster.CanonicalModel(l.Name))
		if mayShareWeights(m, other) {
			return false
		}
		unused -= cmp.Or(l.Size, other.Footprint.Memory(l.ContextLength), other.Size)
	}

	// An unknown context window counts as the largest that Ollama chooses by default. A quarter of the free memory is kept as a margin.
	const largestDefaultWindow = 256 << 10
	window := cmp.Or(m.Context, largestDefaultWindow)
	perSlot := max(m.Footprint.Memory(window), m.Size)
	need := perSlot * int64(max(s.Slots.Total, 1))
	available := min(unused, memory.Free) / 4 * 3
	return s.Engine.Can().Stores && need < available
}

// mayShareWeights reports whether two models may differ only in a Modelfile. Ollama has one runner for such models, so loading or
// unloading one replaces the other. Its lists do not name the weights, so only the sizes can tell.
func mayShareWeights(a, b cluster.Model) bool {
	difference := max(a.Size-b.Size, b.Size-a.Size)
	return difference <= a.Size/1000
}

// mayCharge reports whether an engine is a known hosted service, or is on the internet.
func mayCharge(e *cluster.Engine) bool {
	if slices.Contains([]string{"OpenAI", "Groq", "OpenRouter", "Together"}, e.Product) {
		return true
	}
	if !e.Site.IsRemote() {
		return false
	}

	// An invalid IP gives the zero address, which is not global.
	ip, _ := netip.ParseAddr(e.Site.IP)
	tailscale := netip.MustParsePrefix("100.64.0.0/10")
	return ip.IsGlobalUnicast() && !ip.IsPrivate() && !tailscale.Contains(ip)
}

// hasModelInUse reports whether a loaded model has just served a client, such as an agent between two turns.
func (r *run) hasModelInUse(ctx context.Context, s *subject) bool {
	if len(s.Loaded) == 0 {
		return false
	}

	requests, _ := r.Requests(ctx, true, true)
	return slices.ContainsFunc(requests, func(q api.Request) bool {
		_, loaded := s.LoadedModel(cluster.CanonicalModel(q.Model))
		endedRecently := time.Since(q.Since) < time.Duration(q.Took)+inUseFor
		return loaded && q.Node == s.Node.Name && endedRecently
	})
}

// isPinned reports whether somebody wants a model to stay loaded, by a very long keep_alive or by preloading it.
func (s *subject) isPinned(l cluster.Loaded) bool {
	return time.Until(l.ExpiresAt) > pinnedFor || slices.Contains(s.Node.Preload, cluster.CanonicalModel(l.Name))
}

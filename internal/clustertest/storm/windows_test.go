package storm_test

import (
	"fmt"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
)

// Every third seed has GPUs and long conversations, while somebody loads and unloads models, and plays games. A response follows
// from its whole prompt, so checkResponses notices a truncation that is not reported.

type gpuPlan struct {
	vram        int64  // GiB; 0 without a GPU
	window      int    // the owner's OLLAMA_CONTEXT_LENGTH; 0 leaves the window to Ollama
	version     string // of its Ollama; "" means the newest
	preloads    bool
	savesCaches bool
}

// fitsWindows tells whether each load takes the largest window that fits.
func (g gpuPlan) fitsWindows() bool { return g.vram > 0 && g.window == 0 && g.version == "" }

// drawGPUs gives all nodes an Ollama with a GPU, and some clients a conversation that grows.
func (p *plan) drawGPUs(random *rand.Rand) {
	p.gpus = true
	for i := range p.nodes {
		p.nodes[i].drawGPU(random)
	}
	for i := range 2 {
		p.clients[1+i].growth = oneOf(random, 1, 2, 4)
	}
	p.clients[0].pause = 6 * time.Second // its batches of embeddings would take most of the CPU time
	for i := range p.rounds {
		p.rounds[i].pause *= 8
	}
}

// drawGPU leaves most Ollamas their default settings. Some owners have set the window or the slots, or have not updated.
func (n *nodePlan) drawGPU(random *rand.Rand) {
	n.kind, n.prefill, n.queue = enginetest.KindOllama, oneOf(random, 3000.0, 6000), 512
	n.gpu = gpuPlan{
		vram:        oneOf[int64](random, 6, 8, 10, 12),
		preloads:    chance(random, 40),
		savesCaches: chance(random, 70),
	}

	if chance(random, 75) {
		n.slots = 0
	}
	switch draw := random.IntN(100); {
	case draw < 20:
		n.gpu.window = oneOf(random, 14336, 24576)
	case draw < 35:
		n.gpu.version, n.gpu.window = enginetest.PreviousVersion, oneOf(random, 0, 14336)
	}
}

// memoryNeeds has the bytes of each model's weights, and of its KV cache for a token. The thinking model is small, but its largest
// window takes much VRAM, so it leaves the plain one a window that a rescue can enlarge.
var memoryNeeds = map[string]struct{ weights, perToken int64 }{
	plainModel:     {2 << 30, 128 << 10},
	thinkingModel:  {1 << 30, 32 << 10},
	embeddingModel: {200 << 20, 1 << 10},
}

func (s *storm) setUpGPU(m *member, setup *clustertest.Setup) {
	clustertest.GPU(m.gpu.vram)(setup)
	setup.Engine.Context, setup.Engine.Version = m.gpu.window, m.gpu.version
	for i := range setup.Engine.Models {
		model := &setup.Engine.Models[i]
		needs := memoryNeeds[model.Name]
		// Each slot that the owner has set has a KV cache of its own.
		model.Size, model.PerToken = needs.weights, needs.perToken/int64(max(m.slots, 1))
	}
	if m.gpu.preloads {
		setup.Config.Models.Preload = []string{plainModel}
	}
	if m.gpu.savesCaches {
		setup.Config.PromptCache.Folder = filepath.Join(setup.Dir, "slots")
		if err := os.MkdirAll(setup.Config.PromptCache.Folder, 0o700); err != nil {
			s.t.Fatal(err)
		}
	}
}

// earlierMessages returns the client's conversation so far. Each turn has about 1,000 tokens.
func (r request) earlierMessages() (messages []object) {
	for i := range r.turns {
		client := strings.Split(r.id, "-")[1]
		text := fmt.Sprintf("client %s turn %d%s", client, i, strings.Repeat(" the", 990))
		messages = append(messages, object{"role": "user", "content": text}, object{"role": "assistant", "content": "Go on."})
	}
	return messages
}

// waitedForOtherModels tells whether a request was hedged after 10 s without a byte, because other models held its engine's VRAM or slots.
func (s *storm) waitedForOtherModels(x *exchange) bool {
	hedge := x.visits[len(x.visits)-1]
	begun := func(v *visit) bool { return v.responds() && v.wrote.Before(hedge.began) }
	shares := func(v *visit) bool { return v != hedge && s.otherModelsInside(x, v) > 0 }
	mayWait := s.plan.gpus || slices.ContainsFunc(x.visits, shares)
	return mayWait && hedge.began.Sub(x.began) >= 10*time.Second && !slices.ContainsFunc(x.visits, begun)
}

// responds tells whether the engine has begun a response.
func (v *visit) responds() bool { return v.status == http.StatusOK && !v.measures() }

// streams tells whether the engine has begun a streamed response.
func (v *visit) streams() bool { return v.responds() && gjson.Get(v.body, "stream").Bool() }

// measures tells whether a visit has only shown whether its prompt fits.
func (v *visit) measures() bool {
	return v.status == http.StatusBadRequest || strings.Contains(v.body, "_debug_render_only")
}

// preloadID is the id of the requests that only load or unload a model.
const preloadID = "preload"

// disturbMemory loads and unloads models through any node, and starts and ends games.
func (s *storm) disturbMemory() {
	random := rand.New(rand.NewPCG(s.plan.seed, 3))
	for s.rest(between(random, 0, 15*time.Second)) {
		entry, life := s.entry(random.IntN(len(s.members)))
		if entry == nil {
			continue
		}
		if chance(random, 35) {
			taken := oneOf(random, 0, entry.gpu.vram-4) // the least window still fits
			s.cluster.Logf("a game takes %d GiB on %s", taken, entry.name)
			s.count("memory: VRAM changed")
			entry.Engine.TakeVRAM(taken << 30)
			continue
		}
		keepAlive, began := oneOf(random, 0, 0, 300, 300, -1), time.Now()
		body := fmt.Sprintf(`{"model":%q,"keep_alive":%d}`, oneOf(random, plainModel, plainModel, thinkingModel), keepAlive)
		r := entry.AskContext(life, http.MethodPost, generateRoute, body, "Authorization", "Bearer "+entry.Secret(), "X-Request-Id", preloadID)
		s.cluster.Logf("%s: %v", body, r)
		s.mu.Lock()
		if r.Status == http.StatusOK {
			s.reached["memory: "+gjson.Get(r.Body, "done_reason").Str]++
		} else if len(s.periodsDuring(began, time.Now())) == 0 {
			s.t.Errorf("without any fault, %s has failed at %s: %v", body, clock(time.Now()), r)
		}
		s.mu.Unlock()
	}
}

// maxLoads is what one prompt may cause in one engine, however often it is refused and sent again: the load that shows the window, and
// one after another model has evicted it in between. A rescue's loads are the node's own.
const maxLoads = 2

// checkLoads requires that no request causes many loads, and that neither a render nor a preload shrinks a window that is on the GPU.
func (s *storm) checkLoads(m *member) {
	byRequest := map[string][]int{}
	for _, l := range m.Engine.Loads() {
		preloads := l.RequestID == preloadID || l.RequestID == ""
		if (l.Renders || preloads) && l.Context < l.Replaces {
			s.t.Errorf("at %s, a window has shrunk on %s: %+v", clock(l.At), m.name, l)
		}
		if !preloads {
			byRequest[l.RequestID] = append(byRequest[l.RequestID], l.Context)
		}
	}
	for id, windows := range byRequest {
		s.count(fmt.Sprint("loads for a request: ", len(windows)))
		if most := maxLoads + s.repeatsOn(m, id); len(windows) > most {
			s.t.Errorf("%s has made %s load the windows %v, want at most %d\n%v\n%s",
				id, m.name, windows, most, s.exchanges[id], m.describeLoads())
		}
	}
}

// describeLoads returns a line for each load of a node's engine.
func (m *member) describeLoads() string {
	var b strings.Builder
	for _, l := range m.Engine.Loads() {
		fmt.Fprintf(&b, "%s: %s loads %s with %d tokens for %q\n", clock(l.At), m.name, l.Model, l.Context, l.RequestID)
	}
	return b.String()
}

// repeatsOn returns how often an engine has got a request again, as after a pause or a fault. Each time, its model may have been evicted.
func (s *storm) repeatsOn(m *member, id string) int {
	x := s.exchanges[id]
	if x == nil {
		return 0
	}

	attempts := 0
	for _, v := range x.visits {
		if v.engine == m.index && !v.measures() {
			attempts++
		}
	}
	return max(attempts-1, 0)
}

// judgeLength requires that a prompt is truncated or refused only if no node holds it. During a fault, the holder may be out of reach,
// and after one its circuit breaker may still be open.
func (s *storm) judgeLength(x *exchange) error {
	if s.disturbed(x) {
		return nil
	}

	earlier := s.periodsDuring(time.Time{}, x.began)
	for _, m := range s.members {
		hasMetFault := slices.ContainsFunc(earlier, func(p *period) bool { return p.hits(m) })
		if !m.joinsLater && !hasMetFault && x.isHeldBy(m) {
			return fmt.Errorf("the prompt was truncated or refused, although %s had the windows %v", m.name, m.windowsDuring(x))
		}
	}
	return nil
}

func (p *period) hits(m *member) bool {
	return slices.ContainsFunc(p.faults, func(f fault) bool { return slices.Contains(f.nodes, m.index) })
}

// isRefusedForLength tells whether a client got the error with which Ollama has an agent compact its conversation.
func (x *exchange) isRefusedForLength(got response) bool {
	routeRefuses := x.route == messagesRoute || x.route == responsesRoute
	hasOutput := got.text != "" || got.thinking != "" || len(got.calls) > 0
	return routeRefuses && !hasOutput && cluster.SaysTooLong(got.failure)
}

func (s *storm) checkWindows() {
	for _, m := range s.inCluster() {
		s.checkLoads(m)
		s.reached["window: rescued"] += strings.Count(m.Log(), "making room for a larger context window")
		var recent api.Requests
		if err := s.operate(m.index, http.MethodGet, "/api/v1/requests?recent=true", nil, &recent); err != nil {
			s.t.Errorf("get the requests of %s: %v", m.name, err)
		}
		for _, r := range recent.Requests {
			if r.Restored != nil {
				s.count("request: KV cache restored")
			}
		}
	}
}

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
	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
)

// Every third seed has GPUs and long conversations, while somebody loads and unloads models, and plays games. A response follows
// from its whole prompt, so checkResponses notices a truncation that is not reported.

type gpuPlan struct {
	vram        int64 // GiB; 0 without a GPU
	maxWindow   int   // context.max
	spills      bool  // otherwise little RAM is left, and a window that is too large fails to load
	preloads    bool
	savesCaches bool
}

// drawGPUs gives all nodes an Ollama with a GPU, and some clients a conversation that grows.
func (p *plan) drawGPUs(random *rand.Rand) {
	p.gpus = true
	for i := range p.nodes {
		n := &p.nodes[i]
		n.kind, n.prefill, n.queue = enginetest.KindOllama, oneOf(random, 3000.0, 6000), 512
		n.gpu = gpuPlan{
			vram: oneOf[int64](random, 6, 8, 12), spills: chance(random, 70), preloads: chance(random, 40), savesCaches: chance(random, 70),
		}
	}
	for i := range 2 {
		p.clients[1+i].growth = oneOf(random, 1, 2, 4)
	}
	p.clients[0].pause = 6 * time.Second // its batches of embeddings would take most of the CPU time
	for i := range p.rounds {
		p.rounds[i].pause *= 8
	}

	// In some clusters, a conversation that has begun on the first node can only be resumed in a smaller window.
	ofOthers := oneOf(random, 24576, 14336)
	for i := range p.nodes {
		p.nodes[i].gpu.maxWindow = ofOthers
	}
	p.nodes[0].gpu.maxWindow = 24576
}

func (s *storm) setUpGPU(m *member, setup *clustertest.Setup) {
	clustertest.GPU(m.gpu.vram)(setup)
	if !m.gpu.spills {
		setup.Engine.GPU.RAM = 1 << 30
	}
	for i, model := range setup.Engine.Models {
		setup.Engine.Models[i].Size, setup.Engine.Models[i].PerToken = weightBytes, bytesPerToken/int64(m.slots)
		if model.Embedding {
			setup.Engine.Models[i].Size, setup.Engine.Models[i].PerToken = embeddingBytes, 1<<10
		}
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
			taken := oneOf(random, 0, entry.gpu.vram-4) // the default window still loads
			s.cluster.Logf("a game takes %d GiB on %s", taken, entry.name)
			s.count("memory: VRAM changed")
			s.startGame(entry, taken<<30)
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

// maxLoads is what one prompt may cause in one engine, however often it is refused and sent again: the load that shows the
// default window or counts the prompt, four windows that miss, one that fitted before a game began, and the default window.
const maxLoads = 7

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
		if l.Replaces > 0 && l.Context > l.Replaces {
			s.count("window: grew")
		}
	}
	for id, windows := range byRequest {
		s.count(fmt.Sprint("loads for a request: ", len(windows)))
		if most := maxLoads + s.resumesOn(m, id); len(windows) > most {
			s.t.Errorf("%s has made %s load the windows %v, want at most %d", id, m.name, windows, most)
		}
	}
}

// resumesOn returns how many responses an engine has begun for a request after its first one. Each may find its model evicted.
func (s *storm) resumesOn(m *member, id string) int {
	x := s.exchanges[id]
	if x == nil {
		return 0
	}

	responses := 0
	for _, v := range x.visits {
		if v.engine == m.index && v.responds() {
			responses++
		}
	}
	return max(responses-1, 0)
}

// checkModelList requires that an Ollama lists only the models that somebody has added.
func (s *storm) checkModelList(m *member) {
	tags := askDirectly(m.Engine, http.MethodGet, "/api/tags", "").Body.String()
	for _, name := range gjson.Get(tags, "models.#.name").Array() {
		if !slices.Contains(append(m.ownModels(), pulledModels...), strings.TrimSuffix(name.Str, ":latest")) {
			s.t.Errorf("%s is left in the model list of %s", name, m.name)
		}
	}
}

func (s *storm) checkWindows() {
	for _, m := range s.inCluster() {
		s.checkLoads(m)
		s.checkModelList(m)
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

package storm_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
)

// plan is all that a seed decides before its cluster starts.
type plan struct {
	seed    uint64
	nodes   []nodePlan // the first ones found the cluster, and the others join during a round
	clients []clientPlan
	rounds  []round // none in a calm seed

	latency    time.Duration
	drainGrace time.Duration
	provider   *providerPlan
	model      modelPlan
	files      bool // the Ollamas keep their models in folders, and the operator pulls, places and deletes models
	gpus       bool // see drawGPUs
	warm       bool // all models are loaded from the start
	agents     bool // all chats have tools, and most faults break a response after a tool call
}

// modelPlan is how the models behave, on all engines alike.
type modelPlan struct {
	length         int // tokens of a response without a limit
	closedTemplate bool
	continuesJSON  bool
}

type nodePlan struct {
	name string
	enginePlan
	gpu        gpuPlan
	knowsSlots bool // it need not probe for them
	joinsLater bool
}

type enginePlan struct {
	kind               enginetest.Kind
	slots, queue       int
	prefill            float64 // tokens a second
	tokenGap, loadTime time.Duration
}

type providerPlan struct {
	node    int // that has added it
	maxWait time.Duration
}

type clientPlan struct {
	embeds    bool
	impatient bool // it hangs up, and sets deadlines
	growth    int  // turns that its conversation gains with each request; 0 if it has none
	pause     time.Duration
}

func drawPlan(seed uint64) *plan {
	random := rand.New(rand.NewPCG(seed, 0))
	p := &plan{
		seed:       seed,
		latency:    oneOf(random, 100*time.Microsecond, time.Millisecond, 3*time.Millisecond, 20*time.Millisecond),
		drainGrace: oneOf(random, 0, 0, time.Second),
		model:      modelPlan{length: 20 + random.IntN(20), closedTemplate: chance(random, 30), continuesJSON: chance(random, 60)},
		files:      chance(random, 35),
		warm:       chance(random, 70),
		agents:     seed%5 == 0,
	}
	p.drawNodes(random)
	if chance(random, 25) {
		p.provider = &providerPlan{node: random.IntN(len(p.nodes)), maxWait: oneOf(random, time.Second, 30*time.Second)}
	}
	p.drawClients(random)
	if chance(random, 90) {
		p.drawRounds(random)
	}
	if seed%3 == 1 {
		p.drawGPUs(random)
	}
	return p
}

// drawNodes draws the founding nodes. The first two have an Ollama, and the others may have engines that need translation.
func (p *plan) drawNodes(random *rand.Rand) {
	size, other := oneOf(random, 2, 2, 3, 3, 3, 3, 4, 4, 5), oneOf(random, enginetest.KindOpenAI, enginetest.KindLlamaServer)
	ollamas := size
	switch n := random.IntN(100); {
	case n < 30:
		ollamas = 2
	case n < 45 && !p.files:
		ollamas = size % 2
	}
	for i := range size {
		if i < ollamas {
			p.addNode(random, enginetest.KindOllama)
		} else {
			p.addNode(random, other)
		}
	}
}

func (p *plan) addNode(random *rand.Rand, kind enginetest.Kind) *nodePlan {
	p.nodes = append(p.nodes, nodePlan{
		name: nodeName(len(p.nodes)), knowsSlots: chance(random, 60),
		kind:     kind,
		slots:    oneOf(random, 1, 2, 2, 4),
		queue:    oneOf(random, 512, 512, 512, 2),
		prefill:  oneOf(random, 150.0, 400, 1000),
		tokenGap: between(random, 50*time.Millisecond, 200*time.Millisecond),
		loadTime: between(random, 100*time.Millisecond, 2*time.Second),
	})
	return &p.nodes[len(p.nodes)-1]
}

func (p *plan) drawClients(random *rand.Rand) {
	for i := range 3 + random.IntN(4) {
		p.clients = append(p.clients, clientPlan{
			embeds:    i == 0 && p.nodes[0].kind != enginetest.KindLlamaServer && chance(random, 60),
			impatient: chance(random, 25),
			pause:     oneOf(random, 100*time.Millisecond, time.Second, 2*time.Second),
		})
	}
}

// drawRounds draws the faults. Most rounds have one, because only then does the manual promise that failover works.
func (p *plan) drawRounds(random *rand.Rand) {
	var members []int
	for i := range p.nodes {
		members = append(members, i)
	}
	wild := chance(random, 30)
	for range 2 + random.IntN(3) {
		r := round{pause: between(random, 2*time.Second, 4*time.Second)}
		victims := slices.Clone(members)
		random.Shuffle(len(victims), func(i, j int) { victims[i], victims[j] = victims[j], victims[i] })
		count := 1
		if wild {
			count = min(1+random.IntN(3), len(victims))
		}
		for _, victim := range victims[:count] {
			f := drawFault(random, p, victim, members)
			switch f.kind {
			case joinFault:
				p.addNode(random, p.nodes[victim].kind).joinsLater = true
				f.nodes = []int{len(p.nodes) - 1}
				members = append(members, f.nodes[0])
			case removeFault:
				members = slices.DeleteFunc(members, func(i int) bool { return i == victim })
			}
			r.faults = append(r.faults, f)
		}
		p.rounds = append(p.rounds, r)
	}
	last := &p.rounds[len(p.rounds)-1]
	last.persists = len(last.faults) == 1 && p.warm
}

func (p *plan) String() string {
	var b strings.Builder
	fmt.Fprintf(&b, "seed %d: latency %v, drain grace %v, files %v, warm %v, models %+v, provider %+v\n",
		p.seed, p.latency, p.drainGrace, p.files, p.warm, p.model, p.provider)
	for _, n := range p.nodes {
		fmt.Fprintf(&b, "node %s: %s, %d slots (known: %v), queue %d, prefill %v/s, %v a token, load %v, GPU %+v\n",
			n.name, n.kind, n.slots, n.knowsSlots, n.queue, n.prefill, n.tokenGap, n.loadTime, n.gpu)
	}
	for i, r := range p.rounds {
		fmt.Fprintf(&b, "round %d: %v (persists: %v)\n", i, r.faults, r.persists)
	}
	return b.String()
}

// providerIndex stands for the fallback provider where engines are numbered by their nodes.
const providerIndex = -1

func nodeName(index int) string {
	if index == providerIndex {
		return "provider"
	}
	return string(rune('a' + index))
}

func chance(random *rand.Rand, percent int) bool { return random.IntN(100) < percent }

func oneOf[T any](random *rand.Rand, values ...T) T { return values[random.IntN(len(values))] }

func between(random *rand.Rand, least, most time.Duration) time.Duration {
	return (least + time.Duration(random.Int64N(int64(most-least)))).Round(time.Millisecond)
}

package workloads

import (
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

const bytesPerToken = 4

// draw is a cluster and its workload. Times are in seconds.
type draw struct {
	machines []machine
	models   []model
	sessions []session
	events   []event
	lasts    float64 // until the last session has begun
	crowding float64 // n streams at once take n^crowding times as long
	openAI   bool    // clients use /v1, where the engine reports no times
	whole    bool    // clients do not stream
	users    string  // for the report
}

type machine struct {
	generate, prefill, disk float64 // how many times as long it takes as the best possible one
	slots                   int     // for each model
	memory                  int64   // bytes for models
	gpu                     bool
	hasGauges               bool // it runs Ollama 0.41, and not 0.40

	// See situations.
	ownersModel      int64 // bytes of a model that its owner has pinned
	onBattery        bool
	hasOtherClients  bool
	hidesUtilization bool
	inContainer      bool // as with deploy/compose.yaml: its node sees the GPU, but neither its VRAM nor its utilization
	isElsewhere      bool // its container has a network of its own, so its node sees no hardware
}

func (m machine) isFasterThan(other machine) bool {
	return m.generate*m.prefill < other.generate*other.prefill
}

type model struct {
	name               string
	size               int64
	gap, prefill, load float64 // on the best possible machine
}

// session is a series of requests. Each follows the response to the one before.
type session struct {
	begins   float64
	requests []*request
}

type request struct {
	pause   float64 // before it
	model   *model
	prompt  []cluster.Prefix // one for each message
	output  int              // tokens
	caller  string
	gateway int
}

func (r *request) bytes() int { return r.prompt[len(r.prompt)-1].Bytes }

// event is something that happens to a machine for a while.
type event struct {
	kind        string
	machine     int
	from, until float64
}

const (
	slow  = "slow"  // a game makes it four times as slow
	off   = "off"   // it has crashed, or has not joined yet
	owner = "owner" // its owner sends requests directly to the engine
)

type dice struct{ *rand.Rand }

func newDice(seed, stream uint64) dice { return dice{rand.New(rand.NewPCG(seed, stream))} }

func pick[T any](r dice, from ...T) T { return from[r.IntN(len(from))] }

// between returns a number whose logarithm is uniformly distributed.
func (r dice) between(least, most float64) float64 { return least * math.Pow(most/least, r.Float64()) }

func seconds(s float64) time.Duration { return time.Duration(s * float64(time.Second)) }

func hasOneUser(seed uint64) bool { return seed%3 == 0 }

// crowdings are the slowdowns in the tables of llama-batched-bench in llama.cpp's benches/, from one
// stream to four, on a DGX Spark and an M2 Ultra. The first two are of Qwen2.5-Coder 7B, and the others
// are the least and the greatest of gpt-oss and Qwen3-Coder, which are mixtures of experts.
var crowdings = []float64{0.08, 0.26, 0.5, 0.65}

// newDraw returns the same draw for the same seed.
func newDraw(seed uint64) *draw {
	r := newDice(seed, 0)
	d := &draw{crowding: pick(r, crowdings...), openAI: r.IntN(2) == 0, whole: r.IntN(4) == 0, lasts: 3600}
	d.drawCluster(r)
	kinds := pick(r, []string{"chat"}, []string{"agent"}, []string{"rag"}, []string{"chat", "rag", "agent"})
	if hasOneUser(seed) {
		d.lasts *= 3
		d.drawOneUser(r, kinds)
	} else {
		d.drawUsers(r, kinds)
	}
	for _, i := range r.Perm(len(d.machines) - 1) {
		if len(d.events) < 2 && r.IntN(2) == 0 {
			from := pick(r, 0, 1.0) * r.Float64() * d.lasts / 2
			d.events = append(d.events, event{pick(r, slow, off, owner), i + 1, from, from + r.between(60, d.lasts/2)})
		}
	}
	return d
}

func (d *draw) drawCluster(r dice) {
	largest := 0.0
	for i := range pick(r, 1, 1, 2, 3, 4) {
		gb := r.between(4, 20)
		largest = max(largest, gb)
		m := model{name: fmt.Sprintf("m%d:latest", i), size: int64(gb * 1e9), gap: gb / 500, prefill: gb / 20_000, load: 1.25 * gb}
		d.models = append(d.models, m)
	}
	spread := pick(r, 1, 1.5, 3, 5)
	for i := range pick(r, 2, 2, 3, 3, 3, 4, 4, 5, 7, 10) {
		m := machine{generate: r.between(1, spread), disk: r.between(1, 2.4), slots: pick(r, 4, 4, 1), gpu: true}
		m.prefill, m.memory = m.generate*r.between(1, spread), int64(largest*1e9*r.between(1.3, 4))
		if i > 0 && r.IntN(5) == 0 {
			m.generate, m.prefill, m.gpu = r.between(6, 15), r.between(20, 50), false
			m.slots = 1
		}
		m.hasGauges = m.slots > 1 || r.IntN(2) == 0
		d.machines = append(d.machines, m)
	}
}

// drawOneUser adds one long session, with breaks in which models may be unloaded.
func (d *draw) drawOneUser(r dice, kinds []string) {
	d.users = fmt.Sprint("one user ", kinds)
	var day session
	for at := 0.0; at < d.lasts; {
		requests := d.drawTask(r, pick(r, kinds...), "user", 0)
		requests[0].pause = r.between(20, 1200)
		for _, q := range requests {
			at += q.pause
		}
		at += 2 * work(requests)
		day.requests = append(day.requests, requests...)
	}
	d.sessions = []session{day}
}

// drawUsers adds sessions that use a share of the cluster's capacity, and sometimes a batch job.
func (d *draw) drawUsers(r dice, kinds []string) {
	share, gateways, capacity := r.between(0.1, 0.7), pick(r, 1, 1, len(d.machines)), 0.0
	d.users = fmt.Sprintf("%.0f %% %v through %d", 100*share, kinds, gateways)
	for _, m := range d.machines {
		capacity += 1 / (0.8*m.generate/math.Pow(float64(m.slots), 1-d.crowding) + 0.2*m.prefill)
	}
	for at := 0.0; at < d.lasts; {
		requests := d.drawTask(r, pick(r, kinds...), fmt.Sprint("user", r.IntN(10)), r.IntN(gateways))
		d.sessions = append(d.sessions, session{at, requests})
		at += r.ExpFloat64() * work(requests) / (share * capacity)
	}
	if r.IntN(4) > 0 {
		return
	}
	d.users += " and a batch"
	workers, m := make([]session, pick(r, 4, 16, 64)), d.drawModel(r)
	begins := r.Float64() * d.lasts / 2
	for i := range int(r.between(100, 400)) {
		w := &workers[i%len(workers)]
		q := &request{model: m, prompt: extend(r, nil, r.between(200, 1500)), output: int(r.between(30, 200)), caller: "batch"}
		w.begins, w.requests = begins, append(w.requests, q)
	}
	d.sessions = append(d.sessions, workers...)
}

// drawModel prefers the first models.
func (d *draw) drawModel(r dice) *model {
	return &d.models[min(r.IntN(len(d.models)), r.IntN(len(d.models)))]
}

// drawTask returns the turns of a chat or an agent, or some questions about documents.
func (d *draw) drawTask(r dice, kind, caller string, gateway int) (requests []*request) {
	m, turns := d.drawModel(r), int(r.between(1, 12))
	var prompt []cluster.Prefix
	if kind == "agent" {
		prompt, turns = []cluster.Prefix{{Digest: 1, Bytes: 8000 * bytesPerToken}}, int(r.between(5, 30))
	}
	for range turns {
		q := &request{model: m, caller: caller, gateway: gateway, pause: r.between(5, 120), output: int(r.between(50, 800))}
		switch kind {
		case "agent":
			q.prompt, q.pause, q.output = extend(r, prompt, r.between(100, 2500)), r.between(0.2, 10), q.output/2
		case "rag":
			q.prompt = extend(r, nil, r.between(1000, 6000))
		default:
			q.prompt = extend(r, prompt, r.between(15, 300))
		}
		prompt, requests = extend(r, q.prompt, float64(q.output)), append(requests, q)
	}
	return requests
}

// extend returns a prompt with one more message.
func extend(r dice, prompt []cluster.Prefix, tokens float64) []cluster.Prefix {
	next := cluster.Prefix{Digest: r.Uint64(), Bytes: int(tokens) * bytesPerToken}
	if len(prompt) > 0 {
		next.Bytes += prompt[len(prompt)-1].Bytes
	}
	return append(slices.Clip(prompt), next)
}

// work returns the seconds that the best possible machine needs for a series of requests.
func work(requests []*request) (sum float64) {
	var last []cluster.Prefix
	for _, q := range requests {
		fresh := (q.bytes() - commonBytes(q.prompt, last)) / bytesPerToken
		sum += float64(fresh)*q.model.prefill + float64(q.output)*q.model.gap
		last = q.prompt
	}
	return sum
}

func commonBytes(a, b []cluster.Prefix) (bytes int) {
	for i := 0; i < min(len(a), len(b)) && a[i] == b[i]; i++ {
		bytes = a[i].Bytes
	}
	return bytes
}

func (d *draw) String() string {
	text := fmt.Sprintf("%s, %d models, /v1 %t, whole %t, n^%v, nodes", d.users, len(d.models), d.openAI, d.whole, d.crowding)
	for _, m := range d.machines {
		text += fmt.Sprintf(" %.1f×%d", m.generate, m.slots)
	}
	for _, e := range d.events {
		text += fmt.Sprintf(", node %d %s %.0f-%.0f s", e.machine, e.kind, e.from, e.until)
	}
	return text
}

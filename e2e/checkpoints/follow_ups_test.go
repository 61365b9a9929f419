package checkpoints

import (
	"math/rand/v2"
	"os"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
	"github.com/ollamamax/ollamamax/internal/lib/tinymodel"
)

// resultTokens is the length of the text with which an agent ends a task.
const resultTokens = 100

// session is an agent's conversation, which ends with the last request of a task.
type session struct {
	dice
	conversation
}

func newSession(d dice, route string) *session {
	c := conversation{route: route, system: d.english(800), thinks: true, streams: true, limit: 4}
	c.tools = []string{d.english(50)}
	c.offersSearch = true
	return &session{d, c}
}

// followUp adds the last task's result and the next task, and returns that request.
func (s *session) followUp() conversation {
	if s.messages != nil {
		s.conversation = s.with(message{role: assistant, thought: s.english(30), text: s.english(resultTokens)})
	}
	s.conversation = s.asking(s.english(20))
	return s.conversation
}

// callTool adds a tool call with a result of this many tokens, and returns that request.
func (s *session) callTool(tokens int) conversation {
	s.conversation = s.with(message{role: caller, thought: s.english(30), text: s.english(5)}, message{role: tool, text: s.english(tokens)})
	return s.conversation
}

func TestFromTheSecondFollowUpOnOnlyTheLastResponseIsProcessed(t *testing.T) {
	testenv.Tier(t, "parity")
	needPrograms(t)

	// Dense models need no checkpoints, but their templates drop the thinking too.
	dense := model{weights: tinymodel.ChatSpec{Layers: 2}, renderer: hybrid.renderer, parser: hybrid.parser}
	for name, row := range map[string]struct {
		model
		slots
	}{"hybrid": {hybrid, gpuSlots}, "sliding": {sliding, gpuSlots}, "dense": {dense, oneSlot}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			const taskTokens = 2000
			o, alone := borrowOllama(t, row.model, row.slots), borrowOllama(t, row.model, row.slots)
			n := startNode(t, "pc", o.url())
			d := dice{rand.New(rand.NewPCG(1, 1))}

			for i, route := range chatRoutes {
				s := newSession(d, route)
				ask := func(c conversation) step {
					body := encode(c.body())
					got := step{ours: o.send(t, n.url()+route, "", body), Alone: alone.send(t, alone.url()+route, "", body)}
					got.NativeRoute, got.WithLogprobs = withLogprobs(c)
					return got
				}
				for range 2 {
					ask(s.followUp())
					ask(s.callTool(taskTokens))
				}

				paused := n.pause(t, o)
				got := ask(s.followUp())
				if got.ours.tokens() > resultTokens+slack || got.Alone.tokens() < taskTokens || paused.Loads > 0 {
					t.Errorf("%s: got %v tokens after %+v in the pause, want at most %d instead of Ollama's %v, and no load",
						route, got.ours.Prompts, paused, resultTokens+slack, got.Alone.Prompts)
				}

				entries := n.history(t, 5*(i+1))
				saved := int(entries[len(entries)-1].Get(savedTokensPath).Int())
				if most := got.Alone.tokens() - got.ours.tokens(); saved < most*8/10 || saved > most {
					t.Errorf("%s: got %d saved tokens, want nearly %d", route, saved, most)
				}
				if got.ours.response != got.Alone.response {
					must(t, got.checkDifference(t, alone))
				}
			}
		})
	}
}

// pausedSession returns a session whose history llama.cpp has just begun to process.
func pausedSession(t testing.TB, o *ollama, n *node, d dice, taskTokens int) *session {
	s := newSession(d, chatRoute)
	for _, tokens := range []int{10, taskTokens} {
		post(t, n.url()+s.route, "", encode(s.followUp().body()))
		post(t, n.url()+s.route, "", encode(s.callTool(tokens).body()))
	}

	time.Sleep(logLag)
	before := o.promptsBegun()
	eventually(t, "llama.cpp has begun the history", func() bool { return o.promptsBegun() > before })
	return s
}

func (o *ollama) promptsBegun() int {
	log, _ := os.ReadFile(o.logFile()) // it exists while Ollama runs
	return len(promptBegins.FindAll(log, -1))
}

func TestAFollowUpInterruptsThePauseAndGetsTheSameResponse(t *testing.T) {
	testenv.Tier(t, "parity")
	needPrograms(t)
	t.Parallel()

	o := borrowOllama(t, hybrid, oneSlot)
	n := startNode(t, "pc", o.url())
	c := pausedSession(t, o, n, dice{rand.New(rand.NewPCG(1, 1))}, 10000).followUp()
	got := post(t, n.url()+c.route, "", encode(c.body()))

	o.unload(t)
	if want := post(t, o.url()+c.route, "", encode(c.body())); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

func TestEveryFirstTokenAllowsCheckpoints(t *testing.T) {
	testenv.Tier(t, "parity")
	needPrograms(t)

	// The tokenizer adds a first token. LFM2's renderer writes it too, and Qwen's does not.
	for _, renderer := range []string{"lfm2", "qwen3.5"} {
		t.Run(renderer, func(t *testing.T) {
			t.Parallel()
			m := model{weights: tinymodel.ChatSpec{Family: tinymodel.Hybrid, Layers: 2}, renderer: renderer, parser: renderer}
			o := borrowOllama(t, m, oneSlot)
			next := longTexts(dice{rand.New(rand.NewPCG(1, 1))}, conversation{route: chatRoute, limit: 2})
			checkHabit(t, o, startNode(t, "pc", o.url()), "a long text", next)
		})
	}
}

// Claude Code sends a system message behind each task, and Qwen3.8's renderer moves it before the task.
func TestABranchIsFoundInALaterSystemMessage(t *testing.T) {
	testenv.Tier(t, "parity")
	needPrograms(t)
	t.Parallel()

	m := hybrid
	m.renderer = qwen38
	o := borrowOllama(t, m, oneSlot)
	d := dice{rand.New(rand.NewPCG(1, 1))}
	c := conversation{route: messagesRoute, system: d.english(800), limit: 2}
	environment := d.english(800)

	checkHabit(t, o, startNode(t, "pc", o.url()), "a new session", func() (conversation, int) {
		const folderTokens, taskTokens = 600, 600
		return withNotice(c.asking(d.english(taskTokens)), environment+"\n"+d.english(folderTokens)), folderTokens + taskTokens
	})
}

// BenchmarkFollowUp times follow-ups after tasks of 5,000 tokens, by turns with Ollama alone and through a node that has its own Ollama.
// It reports the medians.
func BenchmarkFollowUp(b *testing.B) {
	const gate = 0.25
	needPrograms(b)
	alone, o := borrowOllama(b, hybrid, gpuSlots), borrowOllama(b, hybrid, gpuSlots)
	n := startNode(b, "pc", o.url())
	d := dice{rand.New(rand.NewPCG(1, 1))}

	times := map[string][]time.Duration{}
	for b.Loop() {
		s := newSession(d, chatRoute)
		requests := []conversation{s.followUp(), s.callTool(10), s.followUp(), s.callTool(5000)}
		followUp := s.followUp()
		for _, url := range []string{alone.url(), n.url()} {
			for _, c := range requests {
				post(b, url+c.route, "", encode(c.body()))
			}
			n.pause(b, o)
			times[url] = append(times[url], timeFirstToken(b, url, followUp))
		}
	}

	ratio := medianMS(times[n.url()]) / medianMS(times[alone.url()])
	b.ReportMetric(0, "ns/op")
	b.ReportMetric(medianMS(times[alone.url()]), "ms-alone")
	b.ReportMetric(medianMS(times[n.url()]), "ms-node")
	b.Logf("node / alone: %.3f", ratio)
	if ratio > gate {
		b.Errorf("got %.2f of Ollama's time to the first token, want at most %.2f", ratio, gate)
	}
}

// BenchmarkInterruption times a short request that arrives while the node has a history processed, beside the time of one batch.
func BenchmarkInterruption(b *testing.B) {
	const taskTokens, batch = 10000, 1024
	needPrograms(b)
	m := hybrid
	m.weights.Width, m.batch = 256, batch
	o := borrowOllama(b, m, oneSlot)
	n := startNode(b, "pc", o.url())
	d := dice{rand.New(rand.NewPCG(1, 1))}
	short := conversation{route: chatRoute, streams: true, limit: 2}

	var waits, batches []time.Duration
	for b.Loop() {
		long := timeFirstToken(b, n.url(), short.asking(d.english(taskTokens)))
		batches = append(batches, long*batch/taskTokens)

		pausedSession(b, o, n, d, taskTokens)
		time.Sleep(time.Duration(d.Float64() * float64(long) / 2))
		waits = append(waits, timeFirstToken(b, n.url(), short.asking(d.english(10))))
	}

	b.ReportMetric(0, "ns/op")
	b.ReportMetric(medianMS(waits), "ms-wait")
	b.ReportMetric(medianMS(batches), "ms-batch")
	b.Logf("the waits: %v", waits)
}

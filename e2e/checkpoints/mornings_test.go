package checkpoints

import (
	"cmp"
	"encoding/json"
	"flag"
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"net/http"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/lib/tinymodel"
)

var morningNames = flag.String("mornings", "", "play the mornings whose names, such as codex/hybrid/4-shared, match this regular expression")

const (
	morningsFile = "../../../shared/data/agent-mornings.json"
	// toolTime is how long a sub-agent's tool takes.
	toolTime = 50 * time.Millisecond

	// These gates are ratios to the tokens of Ollama alone.
	worstWaited    = 1.02
	worstProcessed = 1.10
)

// agentClient is how a coding agent lays out its prompts. The sizes are in bytes.
type agentClient struct {
	name  string
	sizes string // the name in morningsFile, if that is another one
	route string
	// environment is a system message behind a first task, and lateNotice one behind a sub-agent's first tool result.
	environment, lateNotice int
}

var (
	claudeCode   = agentClient{name: "claude", route: messagesRoute, environment: 8500, lateNotice: 1700}
	agentClients = []agentClient{
		claudeCode,
		{name: "opencode", route: chatCompletionsRoute},
		{name: "codex", route: responsesRoute},
		{name: "native", sizes: "opencode", route: chatRoute},
	}

	scaledModels = map[string]model{
		"hybrid":  scaled(tinymodel.Qwen35, "qwen3.5", "qwen3.5"),
		"sliding": scaled(tinymodel.Gemma4, "gemma4-large", "gemma4"),
		"dense":   scaled(tinymodel.Dense, "qwen3-coder", "qwen3-coder"),
	}
)

func scaled(family tinymodel.Family, renderer, parser string) model {
	return model{weights: tinymodel.ChatSpec{Family: family, Layers: 2, Scaled: true}, renderer: renderer, parser: parser, batch: 1024}
}

// TestMornings plays the requests of a scripted morning of three coding agents, with invented text. Each takes minutes.
func TestMornings(t *testing.T) {
	if *morningNames == "" {
		t.Skip("`make sequences` plays them")
	}
	data, err := os.ReadFile(morningsFile)
	if err != nil {
		t.Skipf("there are no sizes of requests: %v", err)
	}
	var sizes map[string][]requestSize
	must(t, json.Unmarshal(data, &sizes))
	needPrograms(t)

	wanted := regexp.MustCompile(*morningNames)
	mornings := slices.DeleteFunc(allMornings(), func(m *morning) bool { return !wanted.MatchString(m.name) })
	t.Cleanup(func() { printMornings(mornings) })

	for _, m := range mornings {
		t.Run(m.name, func(t *testing.T) {
			t.Parallel()
			m.write(sizes[cmp.Or(m.client.sizes, m.client.name)])
			m.measure(t)
			m.check(t)
		})
	}
}

func allMornings() (all []*morning) {
	for _, s := range []slots{oneSlot, gpuSlots} {
		add := func(client agentClient, name string, m model) {
			all = append(all, &morning{name: fmt.Sprintf("%s/%s/%s", client.name, name, s), client: client, model: m, slots: s})
		}

		add(claudeCode, qwen38, scaled(tinymodel.Qwen35, qwen38, "qwen3.5"))
		for _, client := range agentClients {
			for _, name := range slices.Sorted(maps.Keys(scaledModels)) {
				add(client, name, scaledModels[name])
			}
		}
	}
	return all
}

// requestSize is an entry of morningsFile.
type requestSize struct {
	Job          string `json:"job"` // its first letter names the session
	Who          string `json:"who"` // "main", "side" or a sub-agent
	BeginsTurn   bool   `json:"begins_turn"`
	EndsTurn     bool   `json:"ends_turn"`
	Bytes        int    `json:"bytes"`
	ToolBytes    int    `json:"tool_bytes"`
	OutputTokens int    `json:"output_tokens"`
}

func (r requestSize) isSubAgents() bool { return r.Who != "main" && r.Who != "side" }

// morning is an agent's morning with a model, and the results of its plays.
type morning struct {
	name   string
	client agentClient
	model  model
	slots  slots

	requests    []morningRequest
	alone, ours morningResult
}

type morningRequest struct {
	requestSize
	conversation
}

// morningResult has prompt tokens. Its fields are in a recording.
type morningResult struct {
	Responses []response
	Waited    int
	// FollowUps and SubAgents are parts of Waited.
	FollowUps, SubAgents int
	Paused, Floor, Loads int
}

// write invents the texts of the requests.
func (m *morning) write(sizes []requestSize) {
	d := dice{rand.New(rand.NewPCG(1, 4))}
	programs := map[int]conversation{} // by the size of their tools
	latest := map[string]morningRequest{}
	lateNotice := d.bytes(m.client.lateNotice)
	environment := d.bytes(m.client.environment)

	for _, size := range sizes {
		id := size.Job[:1] + size.Who
		last, goesOn := latest[id]
		var c conversation
		if goesOn && size.Who != "side" {
			c = m.nextRequest(d, last, size, lateNotice)
		} else {
			const taskBytes = 600
			if _, isKnown := programs[size.ToolBytes]; !isKnown {
				systemBytes := size.Bytes - size.ToolBytes - taskBytes - len(environment)
				programs[size.ToolBytes] = m.newProgram(d, size.ToolBytes, systemBytes)
			}
			c = withNotice(programs[size.ToolBytes].asking(d.bytes(taskBytes)), environment)
		}
		latest[id] = morningRequest{size, c}
		m.requests = append(m.requests, latest[id])
	}
}

func (m *morning) newProgram(d dice, toolBytes, systemBytes int) conversation {
	const bytesPerTool = 2000
	c := conversation{route: m.client.route, system: d.bytes(systemBytes), streams: true, limit: 4}
	c.offersSearch = true
	c.thinks = m.model.weights.Family != tinymodel.Dense
	for i := range toolBytes / bytesPerTool {
		c.tools = append(c.tools, d.bytes(bytesPerTool-len(toolSchemas[i%len(toolSchemas)])))
	}
	return c
}

// nextRequest adds the last response, and the tool's result or the follow-up that makes up the rest of the size.
func (m *morning) nextRequest(d dice, last morningRequest, size requestSize, lateNotice string) conversation {
	response := message{role: caller, thought: d.english(last.OutputTokens / 2), text: d.english(last.OutputTokens / 2)}
	rest := size.Bytes - last.Bytes - len(response.thought) - len(response.text)
	if !last.thinks {
		response.thought = ""
	}

	const leastBytes = 50
	switch {
	case size.BeginsTurn:
		response.role = assistant
		return last.with(response).asking(d.bytes(max(rest/2, leastBytes)))
	case size.isSubAgents() && len(last.messages) <= 2:
		return withNotice(last.with(response, message{role: tool, text: d.bytes(rest - len(lateNotice))}), lateNotice)
	}
	return last.with(response, message{role: tool, text: d.bytes(max(rest, leastBytes))})
}

// bytes returns an English text of about this size.
func (d dice) bytes(size int) string {
	text := d.english(size)
	return strings.TrimSpace(text[:min(size, len(text))])
}

func (m *morning) measure(t *testing.T) {
	o := borrowOllama(t, m.model, m.slots)
	recorded(t, o, strings.ReplaceAll(m.name, "/", "-"), &m.alone, func() {
		m.alone = m.play(t, o, o.url(), func() work { return work{} })
		var seen floor
		for i, r := range m.requests {
			m.alone.Floor += seen.add(t, o, r.conversation, m.alone.Responses[i].PromptTokens)
		}
		o.unload(t)
	})

	n := startNode(t, "pc", o.url())
	m.ours = m.play(t, o, n.url(), func() work { return n.pause(t, o) })
}

// play sends the requests to a URL. pause is called whenever the person reads a response.
func (m *morning) play(t *testing.T, o *ollama, url string, pause func() work) morningResult {
	result := morningResult{Responses: make([]response, len(m.requests))}
	for i := 0; i < len(m.requests); {
		r := m.requests[i]
		var done work
		if r.isSubAgents() {
			next := m.playSubAgents(t, url, i, result.Responses)
			time.Sleep(logLag)
			done = o.work(t, 0)
			result.SubAgents += done.tokens()
			i = next
		} else {
			got := o.send(t, url+r.route, "", encode(r.body()))
			result.Responses[i] = got.response
			done = got.work
			i++
		}
		result.Waited += done.tokens()
		result.Loads += done.Loads

		if r.BeginsTurn && len(r.messages) > 2 {
			result.FollowUps += done.tokens()
		}
		if r.EndsTurn && r.Who == "main" {
			done = pause()
			result.Paused += done.tokens()
			result.Loads += done.Loads
		}
	}
	return result
}

// playSubAgents plays the requests from the first to the last one of a sub-agent, with all agents at once. It returns the next index.
func (m *morning) playSubAgents(t *testing.T, url string, first int, responses []response) (next int) {
	var names []string
	for i, r := range m.requests {
		if r.isSubAgents() {
			next = i + 1
		}
	}
	for _, r := range m.requests[first:next] {
		if !slices.Contains(names, r.Who) {
			names = append(names, r.Who)
		}
	}

	var agents sync.WaitGroup
	for _, name := range names {
		agents.Go(func() {
			for i := first; i < next; i++ {
				if r := m.requests[i]; r.Who == name {
					text, err := try(http.MethodPost, url+r.route, "", encode(r.body()))
					if err != nil {
						t.Error(err)
					}
					responses[i] = parseResponse(text)
					time.Sleep(toolTime)
				}
			}
		})
		time.Sleep(toolTime)
	}
	agents.Wait()
	return next
}

func (m *morning) ratio(tokens int) float64 { return float64(tokens) / float64(m.alone.Waited) }

func (m *morning) check(t *testing.T) {
	if got := m.ratio(m.ours.Waited); got > worstWaited {
		t.Errorf("the clients waited for %.3f times the tokens of Ollama alone, want at most %.2f", got, worstWaited)
	}
	if got := m.ratio(m.ours.Waited + m.ours.Paused); got > worstProcessed {
		t.Errorf("got %.3f times the tokens of Ollama alone in all, want at most %.2f", got, worstProcessed)
	}
	if m.ours.Loads > m.alone.Loads {
		t.Errorf("got %d loads, want at most %d", m.ours.Loads, m.alone.Loads)
	}

	var o *ollama
	for i, r := range m.requests {
		s := step{Alone: outcome{response: m.alone.Responses[i]}, ours: outcome{response: m.ours.Responses[i]}}
		if s.ours.response == s.Alone.response {
			continue
		}
		if o == nil {
			o = borrowOllama(t, m.model, oneSlot)
		}
		s.NativeRoute, s.WithLogprobs = withLogprobs(r.conversation)
		if err := s.checkDifference(t, o); err != nil {
			t.Errorf("request %d %v", i+1, err)
		}
	}
}

func printMornings(mornings []*morning) {
	const row = "%-26s %7v %7v %7v %7v %10v %16v %16v\n"
	fmt.Printf("Prompt tokens in a morning, and where Ollama alone is 1.00:\n"+row,
		"", "alone", "node", "floor", "waited", "processed", "follow-ups", "sub-agents")

	logs := map[slots][]float64{}
	for _, m := range mornings {
		if m.ours.Waited == 0 {
			continue
		}
		ratio := func(tokens int) string { return fmt.Sprintf("%.2f", m.ratio(tokens)) }
		fmt.Printf(row, m.name, m.alone.Waited, m.ours.Waited, ratio(m.alone.Floor), ratio(m.ours.Waited), ratio(m.ours.Waited+m.ours.Paused),
			fmt.Sprint(m.ours.FollowUps, "/", m.alone.FollowUps), fmt.Sprint(m.ours.SubAgents, "/", m.alone.SubAgents))

		// The second hybrid model would count twice in the mean.
		if m.model.renderer != qwen38 {
			logs[m.slots] = append(logs[m.slots], math.Log(m.ratio(m.ours.Waited)))
		}
	}

	for s, values := range logs {
		sum := 0.0
		for _, value := range values {
			sum += value
		}
		fmt.Printf("Waited for in %d mornings with %s slots, as a geometric mean: %.3f\n", len(values), s, math.Exp(sum/float64(len(values))))
	}
}

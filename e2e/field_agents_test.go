package e2e

import (
	"bytes"
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

var agentSeed = flag.Uint64("agent-seed", 1, "chooses the moments at which machines die under Codex and pi")

// The agent asks a machine without the model. Two others have it, in real Ollamas whose tokens the test writes.
func TestFieldAgentsFinishTheirTaskWhileMachinesDie(t *testing.T) {
	testenv.Tier(t, "e2e")
	fieldDir(t)
	const runs = 20
	for i, agent := range []codingAgent{codex, pi} {
		t.Run(agent.name, func(t *testing.T) {
			t.Parallel()
			shop := newWorkshop(t)
			random := rand.New(rand.NewPCG(*agentSeed, uint64(i)))
			for run := range runs {
				shop.plan(death{turn: random.IntN(len(taskTurns)), part: random.Float64()})
				got := agent.work(t, shop.entry.url, "m", "Do the steps.")
				dead, where := shop.outcome()
				made, _ := os.ReadFile(filepath.Join(got.folder, "made.txt")) // empty if it is missing
				steps := strings.Fields(string(made))
				slices.Sort(steps) // the two calls of a turn may run at the same time
				t.Logf("seed %d, run %d: %s", *agentSeed, run+1, where)
				switch response := machineLetters.ReplaceAllString(strings.TrimSpace(got.response), "$1"); {
				case dead == nil:
					t.Fatalf("no machine has died: %v", got)
				case got.err != nil || strings.Join(steps, " ") != "step0 step1 step2 step3 step4":
					t.Errorf("the steps are %q: %v", made, got)
				case response != strings.Join(numbered("w", 0, lastWords, "", false), ""):
					t.Errorf("the last answer is wrong: %v", got)
				}
				dead.revive(t, shop)
			}
			// Agents also finish if they get an error and ask again. That is only right after a whole call, because the other machine
			// makes a different one.
			if cut := metric(t, shop.entry, "ollamamax_answers_cut_total"); int(cut) > shop.deathsAfterACall() {
				t.Errorf("%v answers ended with an error, and %d machines died after a call", cut, shop.deathsAfterACall())
			}
		})
	}
}

// taskTurns are the model's turns: after how many results of tools, with how many words and how many calls.
// The turn without words has no thinking either. With thinking, Ollama 0.40 would give Codex all later text as thinking.
var taskTurns = []struct{ results, words, calls int }{{0, 12, 1}, {1, 8, 2}, {3, 0, 1}, {4, 10, 1}, {5, lastWords, 0}}

const (
	lastWords = 15
	taskGap   = 10 * time.Millisecond
)

var machineLetters = regexp.MustCompile(`(\d)[abc]\b`)

// taskTokens returns what a qwen3.5 on this machine generates after a prompt, and in which turn. Each call adds a line to made.txt.
func taskTokens(prompt, machine string) (turn int, tokens []string) {
	results := strings.Count(prompt, "<tool_response>")
	for i, next := range taskTurns {
		if next.results <= results {
			turn = i
		}
	}
	plan := taskTurns[turn]
	if strings.HasSuffix(prompt, "<think>\n") {
		tokens = append(numbered("t", 0, min(thoughts, plan.words), machine, false), "\n</think>", "\n\n")
	}
	from := 0
	if last := begunWord.FindStringSubmatch(prompt); last != nil {
		from, _ = strconv.Atoi(last[1]) // digits, as the pattern says
		from++
	}
	tokens = append(tokens, numbered("w", from, plan.words, machine, false)...)
	function := "<function=bash>\n<parameter=command>\n"
	if strings.Contains(prompt, `"exec_command"`) {
		function = "<function=exec_command>\n<parameter=cmd>\n"
	}
	for step := results; step < plan.results+plan.calls; step++ {
		tokens = append(tokens, "\n\n", "<tool_call>\n", function, "echo", fmt.Sprint(" step", step), " >> made.txt", " # by "+machine,
			"\n</parameter>\n</function>\n", "</tool_call>")
	}
	return turn, tokens
}

// death is the moment at which the writing machine dies: in which turn, and after which part of its time.
type death struct {
	turn int
	part float64
}

// workshop is a cluster in which one machine dies during each task.
type workshop struct {
	testCluster
	entry *member

	mu        sync.Mutex
	next      *death // nil when it has happened
	dead      *worker
	where     string
	afterCall int
}

// worker is a machine of a workshop that has the model.
type worker struct {
	*member
	startOllama func() *program
	ollama      *program
}

func newWorkshop(t *testing.T) *workshop {
	shop := &workshop{entry: fakeMember(t, "door")}
	members, ollama := []*member{shop.entry}, scriptedOllama(t, newest(t))
	for _, name := range []string{"a", "b"} {
		members = append(members, newWorker(t, name, ollama, shop.runner).member)
	}
	shop.testCluster = form(t, members...)
	shop.waitForModel(t)
	return shop
}

// newWorker starts a scriptedOllama with the model m, a qwen3.5 whose tokens come from the runner. It prepares a node for it.
func newWorker(t *testing.T, name, ollama string, runner func(*worker) http.HandlerFunc) *worker {
	w := &worker{member: &member{name: name, models: restartingModels, dataDir: filepath.Join(t.TempDir(), name)}}
	tokens := httptest.NewServer(runner(w))
	t.Cleanup(tokens.Close)
	home, addr := t.TempDir(), freeAddr(t)
	w.engine = "http://" + addr
	w.args = []string{"--engine-url", w.engine}
	w.startOllama = func() *program {
		p := start(t, []string{
			"HOME=" + home, "OLLAMA_MODELS=" + filepath.Join(home, "models"), "OLLAMA_HOST=" + addr,
			"OLLAMA_NO_CLOUD=1", "OLLAMA_CONTEXT_LENGTH=65536", "SCRIPTED_TOKENS=" + tokens.URL,
		}, ollama, "serve")
		eventually(t, "Ollama answers", func() bool { return responds(w.engine + "/api/version") })
		return p
	}
	w.ollama = w.startOllama()
	createAgentModel(t, w.engine)
	return w
}

// createAgentModel gives a scriptedOllama the model m, a qwen3.5 with room for an agent's prompt.
func createAgentModel(t *testing.T, engine string) {
	t.Helper()
	create(t, engine, "base", withLongContext(t, filepath.Join(engineDir(t), "sentence.gguf")))
	createFrom(t, engine, "m", "base", map[string]any{"renderer": "qwen3.5", "parser": "qwen3.5"})
}

// withLongContext writes a copy of a model that has room for an agent's prompt.
func withLongContext(t *testing.T, file string) string {
	t.Helper()
	data, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	const key = "llama.context_length\x04\x00\x00\x00" // with GGUF's number for 32 bits
	_, value, found := bytes.Cut(data, []byte(key))
	if !found {
		t.Fatalf("%s names no context", file)
	}
	copy(value, "\x00\x00\x01\x00") // 65,536
	out := filepath.Join(t.TempDir(), "model.gguf")
	if err := os.WriteFile(out, data, 0o600); err != nil {
		t.Fatal(err)
	}
	return out
}

func (s *workshop) waitForModel(t *testing.T) {
	t.Helper()
	eventually(t, "both machines have the model", func() bool { return len(heldBy(t, s.entry, "m")) == 2 })
}

func (w *worker) revive(t *testing.T, shop *workshop) {
	t.Helper()
	w.ollama = w.startOllama()
	w.start(t)
	w.up(t)
	shop.settled(t)
	shop.waitForModel(t)
}

func (s *workshop) plan(d death) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.next, s.dead, s.where = &d, nil, ""
}

// outcome returns the machine that has died since plan, and says when.
func (s *workshop) outcome() (*worker, string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.dead, s.where
}

// deathsAfterACall counts the machines that died in a turn in which they had generated a whole call.
func (s *workshop) deathsAfterACall() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.afterCall
}

// runner answers what the Ollama of a machine asks of a llama-server.
func (s *workshop) runner(at *worker) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body) // a part has no prompt
		if !gjson.GetBytes(body, "stream").Bool() {
			r.Body = io.NopCloser(bytes.NewReader(body))
			new(scriptedMachine).ServeHTTP(w, r)
			return
		}
		prompt := scriptedPrompt(gjson.ParseBytes(body))
		turn, tokens := taskTokens(prompt, at.name)
		for i := 0; i <= len(tokens); i++ {
			if s.diesNow(at, turn, tokens, i) {
				return
			}
			time.Sleep(taskGap)
			if i < len(tokens) {
				quoted, _ := json.Marshal(tokens[i])
				fmt.Fprintf(w, "data: {\"content\":%s}\n\n", quoted)
				_ = http.NewResponseController(w).Flush()
			}
		}
		const end = `data: {"stop":true,"stop_type":"eos","timings":{"prompt_n":%d,"prompt_ms":10,"predicted_n":%d,"predicted_ms":%d}}`
		fmt.Fprintf(w, end+"\n\n", len(prompt)/4, len(tokens), len(tokens)*int(taskGap.Milliseconds()))
	}
}

// diesNow kills a machine that has generated so many tokens, if the planned moment comes before its next one.
func (s *workshop) diesNow(at *worker, turn int, tokens []string, written int) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.next == nil || s.next.turn != turn {
		return false
	}
	gaps := s.next.part*float64(len(tokens)+1) - float64(written)
	if gaps >= 1 {
		return false
	}
	time.Sleep(time.Duration(gaps * float64(taskGap)))
	_ = syscall.Kill(-at.ollama.Process.Pid, syscall.SIGKILL)
	at.kill()
	<-at.ollama.exited
	s.next, s.dead = nil, at
	if slices.Contains(tokens[:written], "</tool_call>") {
		s.afterCall++
	}
	last := tokens[max(0, written-2):written]
	s.where = fmt.Sprintf("%s died in turn %d after %d of %d tokens, the last ones %q", at.name, turn+1, written, len(tokens), last)
	return true
}

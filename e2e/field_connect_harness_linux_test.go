package e2e

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"net/http"
	"os/exec"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/tidwall/gjson"
)

// entryFault is a way in which the entry node fails.
type entryFault struct {
	name   string
	inject func(*exposedCluster, *member) error
	repair func(*exposedCluster, *member)
}

var entryKilled = &entryFault{
	name:   "killed",
	inject: func(_ *exposedCluster, m *member) error { return m.Process.Kill() },
	repair: func(c *exposedCluster, m *member) {
		<-m.exited
		m.start(c.t)
	},
}

// entryUnplugged takes the node's port out of the switch. All links stay up, so packets are lost without an error.
var entryUnplugged = &entryFault{
	name: "unplugged",
	inject: func(c *exposedCluster, m *member) error {
		return exec.Command("nsenter", "-t", c.network, "-n", "ip", "link", "set", "dev", m.name, "nomaster").Run()
	},
	repair: func(c *exposedCluster, m *member) { c.within(c.network, "ip link set dev "+m.name+" master switch") },
}

// taskScript is what the model writes during a task.
type taskScript struct {
	turns  int
	tokens func(prompt, node string) (turn int, tokens []string)
}

const chatScriptWords = 40

var (
	agentScript = taskScript{turns: len(taskTurns), tokens: taskTokens}
	chatScript  = taskScript{turns: 1, tokens: chatScriptTokens}
)

func chatScriptTokens(prompt, node string) (turn int, tokens []string) {
	if last := begunWord.FindStringSubmatch(prompt); last != nil {
		number, _ := strconv.Atoi(last[1]) // digits, as the pattern says
		return 0, numbered("w", number+1, chatScriptWords, node, false)
	}
	if strings.HasSuffix(prompt, "<think>\n") {
		tokens = append(numbered("t", 0, thoughts, node, false), "\n</think>", "\n\n")
	}
	return 0, append(tokens, numbered("w", 0, chatScriptWords, node, false)...)
}

// sabotage is the fault during one task.
type sabotage struct {
	cluster *exposedCluster
	fault   *entryFault
	task    string // is in each of the task's prompts
	moment  death

	begun       atomic.Bool               // the turn of the fault has begun
	failed      atomic.Pointer[member]    // the entry node, from the moment of the fault
	ended       atomic.Bool               // the engine has ended its first response in that turn
	resumed     atomic.Bool               // an engine was asked for that turn again
	nextRequest atomic.Pointer[time.Time] // when an engine got the request after that first one

	done      chan struct{} // closed when the fault has happened, and the following fields are set
	where     string
	at        time.Time
	hitStream bool
	err       error
}

// strike injects the fault into the current entry node.
func (s *sabotage) strike() {
	defer close(s.done)
	entry, _ := s.cluster.entryNode(connectURL)
	if entry == nil {
		s.err = errors.New("connect has no entry node")
		return
	}
	s.failed.Store(entry)
	s.at = time.Now()
	s.err = s.fault.inject(s.cluster, entry)
	s.hitStream = !s.ended.Load()
}

// pause returns the time from the fault until an engine got the task's next request, or 0 if there was none.
func (s *sabotage) pause() time.Duration {
	next := s.nextRequest.Load()
	if next == nil {
		return 0
	}
	return max(0, next.Sub(s.at)).Round(time.Millisecond)
}

func (s *sabotage) String() string {
	return fmt.Sprintf("%s %s %s; hit a stream: %t, resumed: %t, pause: %v",
		s.failed.Load().name, s.fault.name, s.where, s.hitStream, s.resumed.Load(), s.pause())
}

// sabotagingModel generates the tokens of a script on all nodes, and starts the current fault at its moment.
type sabotagingModel struct {
	script  taskScript
	current atomic.Pointer[sabotage]
}

// runner answers what the Ollama of a node asks of a llama-server.
func (m *sabotagingModel) runner(node string) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body) // a part has no prompt
		if !gjson.GetBytes(body, "stream").Bool() {
			r.Body = io.NopCloser(bytes.NewReader(body))
			new(scriptedMachine).ServeHTTP(w, r)
			return
		}
		prompt := scriptedPrompt(gjson.ParseBytes(body))
		turn, tokens := m.script.tokens(prompt, node)
		s := m.claim(node, prompt, turn)
		for i := 0; i <= len(tokens); i++ {
			if s != nil {
				s.strikeIfDue(node, i, len(tokens))
			}
			time.Sleep(taskGap)
			if i < len(tokens) {
				quoted, _ := json.Marshal(tokens[i])
				fmt.Fprintf(w, "data: {\"content\":%s}\n\n", quoted)
				_ = http.NewResponseController(w).Flush()
			}
		}
		if s != nil {
			if turn == m.script.turns-1 {
				<-s.done // the task must not end before its fault
			}
			s.ended.Store(true)
		}
		const end = `data: {"stop":true,"stop_type":"eos","timings":{"prompt_n":%d,"prompt_ms":10,"predicted_n":%d,"predicted_ms":%d}}`
		fmt.Fprintf(w, end+"\n\n", len(prompt)/4, len(tokens), len(tokens)*int(taskGap.Milliseconds()))
	}
}

// claim records a request. It returns the current sabotage if that belongs into the response, and otherwise nil.
func (m *sabotagingModel) claim(node, prompt string, turn int) *sabotage {
	s := m.current.Load()
	if s == nil || !strings.Contains(prompt, s.task) || turn < s.moment.turn {
		return nil
	}
	if s.begun.CompareAndSwap(false, true) {
		return s
	}
	if failed := s.failed.Load(); failed != nil && failed.name == node {
		return nil // an unplugged node resumes on its own engine, which no client sees
	}
	now := time.Now()
	s.nextRequest.CompareAndSwap(nil, &now)
	if turn == s.moment.turn {
		s.resumed.Store(true)
	}
	return nil
}

// strikeIfDue starts the fault if its moment comes before the next token. The model keeps generating, so tokens can be in flight.
func (s *sabotage) strikeIfDue(writer string, written, tokens int) {
	due, fraction := math.Modf(s.moment.part * float64(tokens+1))
	if written == int(due) {
		s.where = fmt.Sprintf("in turn %d, after %s wrote %d of %d tokens", s.moment.turn+1, writer, written, tokens)
		time.AfterFunc(time.Duration(fraction*float64(taskGap)), s.strike)
	}
}

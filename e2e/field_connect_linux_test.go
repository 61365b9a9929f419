package e2e

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

var connectSeed = flag.Uint64("connect-seed", 1, "chooses the moments at which the entry node of connect fails")

// connectClient prepares a program on the laptop. Its result does a task with that program, and says what is wrong with the outcome.
type connectClient func(t *testing.T, c *exposedCluster) func(task string) error

// Each client has three nodes with real Ollamas, whose tokens the test writes. No two nodes write the same words.
func TestFieldTasksBehindConnectSurviveTheirEntryNode(t *testing.T) {
	testenv.Tier(t, "e2e")
	fieldDir(t)
	atOnce(t, map[string]func(*testing.T){
		"ollama":     func(t *testing.T) { failEntryNodes(t, 0, ollamaBehindConnect, chatScript) },
		"codex":      func(t *testing.T) { failEntryNodes(t, 1, codexBehindConnect, agentScript) },
		"open-webui": func(t *testing.T) { failEntryNodes(t, 2, openWebUIBehindConnect, chatScript) },
	})
}

// failEntryNodes does 25 tasks. The entry node is killed during 20 of them, and unplugged during five.
func failEntryNodes(t *testing.T, sequence uint64, client connectClient, script taskScript) {
	c := newExposedCluster(t, "a", "b", "c")
	model := &sabotagingModel{script: script}
	c.startScriptedOllamas(1, 65536, model.runner)
	c.form("")
	c.startConnect(c.newKey("user"), connectURL)
	work := client(t, c)
	random := rand.New(rand.NewPCG(*connectSeed, sequence))
	faults := slices.Concat(slices.Repeat([]*entryFault{entryKilled}, 20), slices.Repeat([]*entryFault{entryUnplugged}, 5))
	random.Shuffle(len(faults), func(i, j int) { faults[i], faults[j] = faults[j], faults[i] })

	outcomes := map[*entryFault][]*sabotage{}
	for i, fault := range faults {
		s := &sabotage{
			cluster: c, fault: fault, task: fmt.Sprintf("Do task %d.", i+1), done: make(chan struct{}),
			moment: death{turn: random.IntN(script.turns), part: random.Float64()},
		}
		model.current.Store(s)
		err := work(s.task)
		if !s.begun.Load() {
			t.Fatalf("task %d ended before its fault: %v", i+1, err)
		}
		<-s.done
		if s.err != nil {
			t.Fatal(s.err)
		}
		t.Logf("seed %d, task %d: %v", *connectSeed, i+1, s)
		if err != nil {
			t.Errorf("task %d: %v", i+1, err)
		}
		outcomes[fault] = append(outcomes[fault], s)
		fault.repair(c, s.failed.Load())
		c.waitForNodes()
		c.waitForConnect(connectURL)
	}
	reportSabotage(t, outcomes[entryKilled])
	reportSabotage(t, outcomes[entryUnplugged])
}

// reportSabotage sums up the faults of one kind. It fails the test if most of them did not make connect resume a stream.
func reportSabotage(t *testing.T, all []*sabotage) {
	var hits, resumed int
	var pauses []time.Duration
	for _, s := range all {
		if s.hitStream {
			hits++
		}
		if s.resumed.Load() {
			resumed++
		}
		pauses = append(pauses, s.pause())
	}
	t.Logf("%s %d times: %d hit a running stream, %d streams were resumed; the median pause was %v, and the longest %v",
		all[0].fault.name, len(all), hits, resumed, quantile(pauses, 0.5), quantile(pauses, 1))
	if resumed*2 < len(all) {
		t.Error("too few faults interrupted a stream")
	}
}

func ollamaBehindConnect(t *testing.T, c *exposedCluster) func(string) error {
	return func(task string) error {
		text, err := c.runOn("laptop", newest(t), "run", "m", "--hidethinking", "--nowordwrap", task)
		if err != nil {
			return err
		}
		return checkNumberedWords(text, chatScriptWords)
	}
}

var codexMessage = regexp.MustCompile(`(?m)^codex\n(.+)`)

func codexBehindConnect(t *testing.T, c *exposedCluster) func(string) error {
	agent := codex
	agent.launcher = c.launcher("laptop")
	agent.moreSettings = "request_max_retries = 0\nstream_max_retries = 0\n" // a retry would hide a failure
	return func(task string) error {
		got := agent.work(t, connectURL, "m", task)
		made, _ := os.ReadFile(filepath.Join(got.folder, "made.txt")) // empty if it is missing
		steps := strings.Fields(string(made))
		slices.Sort(steps) // the two calls of a turn may run at the same time
		if got.err != nil || strings.Join(steps, " ") != "step0 step1 step2 step3 step4" {
			return fmt.Errorf("the steps are %q: %v", made, got)
		}
		messages := codexMessage.FindAllStringSubmatch(got.log, -1)
		var lengths []int
		for _, turn := range taskTurns {
			if turn.words > 0 {
				lengths = append(lengths, turn.words)
			}
		}
		// After a fault between the two calls of the second turn, the model takes another such turn for the second call.
		if len(messages) == len(lengths)+1 {
			lengths = slices.Insert(lengths, 1, lengths[1])
		}
		if len(messages) != len(lengths) {
			return fmt.Errorf("%d messages instead of %d: %v", len(messages), len(lengths), got)
		}
		for i, message := range messages {
			if err := checkNumberedWords(message[1], lengths[i]); err != nil {
				return fmt.Errorf("%w: %v", err, got)
			}
		}
		return checkNumberedWords(got.response, lastWords)
	}
}

func openWebUIBehindConnect(t *testing.T, c *exposedCluster) func(string) error {
	url := startOpenWebUIAt(t, fieldServer{url: connectURL}, c.addrOn("laptop"), c.launcher("laptop")).url
	_, account := ask(t, "POST", url+"/api/v1/auths/signup", `{"name":"Admin","email":"admin@example.com","password":"only-for-this-test"}`)
	// Its server closes idle connections after five seconds, which could coincide with the next task.
	header := []string{"Authorization", "Bearer " + gjson.Get(account, "token").Str, "Connection", "close"}
	if _, models := ask(t, "GET", url+"/api/models", "", header...); !strings.Contains(models, `"m:latest"`) {
		t.Fatalf("Open WebUI does not list the model: %s", models)
	}
	return func(task string) error {
		body := fmt.Sprintf(`{"model":"m:latest","stream":true,"messages":[{"role":"user","content":%q}]}`, task)
		_, stream := ask(t, "POST", url+"/api/chat/completions", body, header...)
		got := readTurn(stream)
		if got.End != "text" {
			return fmt.Errorf("the response has no proper end: %s", stream)
		}
		return checkNumberedWords(got.Text, chatScriptWords)
	}
}

// checkNumberedWords checks that a text is exactly so many numbered words, whichever nodes wrote them.
func checkNumberedWords(text string, words int) error {
	if machineLetters.ReplaceAllString(strings.TrimSpace(text), "$1") != strings.Join(numbered("w", 0, words, "", false), "") {
		return fmt.Errorf("the text is not w0 to w%d: %q", words-1, text)
	}
	return nil
}

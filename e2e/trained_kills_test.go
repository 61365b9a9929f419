package e2e

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/clustertest/clienttest"
	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

const (
	trainedKills = 50
	trainedLimit = 32 // tokens of a response
)

var chatRoutes = []string{"/api/chat", "/v1/chat/completions", "/v1/responses", "/v1/messages"}

// questions have answers with characters of several tokens, or with white space that a tokenizer cuts in more than one way.
// Their number has no common factor with the number of routes, so each question comes on each route.
var questions = []struct{ kind, text string }{
	{"code", "Write a Python function that reverses a list. Only code."},
	{"German", "Wiederhole: Die Größe der Übungen für Mädchen ändert sich täglich, außer im März."},
	{"Chinese", "请用中文介绍一下北京。"},
	{"emoji", "Repeat exactly: I love 🍕 and 🎉 and 🚀🌍 and 👨‍👩‍👧!"},
	{"code", "Write a minimal HTML page. Only code."},
	{"German", "Erzähle auf Deutsch: Warum sind Äpfel größer als Kirschen?"},
	{"Chinese", "重复这句话：今天天气很好，我们一起去公园散步。"},
	{"emoji", "List five fruits with emoji: 🍎 🍌 🍇 🍓 🍉"},
	{"code", "Write a SQL query that counts the orders of each customer. Only code."},
}

// TestFieldTrainedResponsesSurviveFiftyKills compares each response with what the two engines really generated.
// e2e/README.md describes the method.
func TestFieldTrainedResponsesSurviveFiftyKills(t *testing.T) {
	testenv.Tier(t, "e2e")
	file := filepath.Join(trainedDir(t), "chat.gguf")
	var tap wiretap
	entry := &member{name: "door", dataDir: filepath.Join(t.TempDir(), "door"), args: []string{"--engine", "none"}}
	entry.args = append(entry.args, "--config", configured(t, "schedule: {policy: weighted}\n"+unfrozen))
	c, engines := testCluster{}, map[string]string{}
	for _, name := range []string{"a", "b"} {
		engines[name] = startOllamaWith(t, []string{"OLLAMA_CONTEXT_LENGTH=512", "OLLAMA_KEEP_ALIVE=1h"})
		args := []string{"--engine-url", tap.before(t, name, engines[name])}
		c = append(c, &member{name: name, dataDir: filepath.Join(t.TempDir(), name), args: args})
	}
	form(t, c...)
	create(t, c[0].url, "chat", file)
	if text, code := run(t, "pull", "chat", "--replicas", "all", "--api", c[0].url); code != 0 { // made by each, it would be two models
		t.Fatalf("pull: %d %s", code, text)
	}
	entry.start(t, "--join", newToken(t, c[0]))
	entry.up(t)

	whole := undisturbedResponses(t, engines)

	random := rand.New(rand.NewPCG(1, 1))
	asked, equal, killed := map[string]int{}, map[string]int{}, map[string]int{}
	exactly := 0
	for i := range trainedKills {
		q, path := questions[i%len(questions)], chatRoutes[i%len(chatRoutes)]
		shorter := min(whole["a"][q.text].pieces, whole["b"][q.text].pieces)
		at := place{pieces: 1 + random.IntN(shorter-1), share: random.Float64()}
		eventually(t, "the door can use both machines", func() bool { return c.usable(t, entry, "chat") })
		tap.next(at)
		p := chatPrompt(fmt.Sprint("kill-", i), path, q.text, trainedLimit)
		wait := askAll(t.Context(), entry.url, []prompt{p})
		victim := c.named(haltedWriter(t, &tap, entry, p, at))
		victim.kill()
		r, streams := wait()[0], tap.recorded()
		victim.start(t)

		want := whole[victim.name][q.text]
		name := fmt.Sprintf("kill %d of %s after %d pieces of %s on %s", i, victim.name, at.pieces, q.kind, path)
		if faults := faultsOf(r, streams, q.text, want); len(faults) > 0 {
			t.Errorf("%s: %s", name, strings.Join(faults, "; "))
			continue
		}
		switch wrong := miscounted(t, writtenIn(r.Lines), streams, q.text, want); wrong {
		case 0:
			exactly++
		case -1, 1: // the second engine cuts the text differently: it reads two line breaks at the end as one token
			t.Logf("%s: the count of the answer is off by %d", name, wrong)
		default:
			t.Errorf("%s: the count of the answer is off by %d", name, wrong)
		}
		asked[q.kind]++
		killed[victim.name]++
		if r.Text == want.text {
			equal[q.kind]++
			equal["all"]++
		} else {
			t.Logf("%s: %q, undisturbed %q", name, r.Text, want.text)
		}
	}
	t.Logf("%d of %d answers equal the undisturbed one at temperature 0: %v of %v", equal["all"], trainedKills, equal, asked)
	t.Logf("%d answers count exactly the tokens that the engines wrote; killed: %v", exactly, killed)
	if len(killed) != len(c) {
		t.Errorf("only one node was killed: %v", killed)
	}
	if 2*equal["all"] < trainedKills {
		t.Error("rounding cannot explain so many different answers")
	}
}

// undisturbedResponses returns each engine's response to each question. An engine rounds differently when a prompt is in its cache, as it
// will be later. So each engine reads the question once before.
func undisturbedResponses(t *testing.T, engines map[string]string) map[string]map[string]written {
	t.Helper()
	all := map[string]map[string]written{}
	for name, engine := range engines {
		all[name] = map[string]written{}
		for _, q := range questions {
			responseOf(t, engine, q.text, 1)
			all[name][q.text] = responseOf(t, engine, q.text, trainedLimit)
		}
	}
	return all
}

// chatPrompt is newPrompt, for a stream that ends with the token counts.
func chatPrompt(id, path, question string, limit int) prompt {
	p := clienttest.NewPrompt(id, path, "chat", "QUESTION", limit, true)
	quoted, err := json.Marshal(question) // Go's own quoting is no JSON for all characters
	if err != nil {
		panic(err)
	}
	p.Body = strings.Replace(p.Body, `"QUESTION"`, string(quoted), 1)
	if path == "/v1/chat/completions" {
		p.Body = `{"stream_options":{"include_usage":true},` + p.Body[1:]
	}
	return p
}

// responseOf asks an engine directly.
func responseOf(t *testing.T, engine, question string, limit int) written {
	t.Helper()
	return writtenIn(undisturbed(t, engine, []prompt{chatPrompt("direct", "/api/chat", question, limit)})[0].Lines)
}

// usable reports whether the entry node sees all members alive, with the model loaded.
func (c testCluster) usable(t *testing.T, entry *member, model string) bool {
	t.Helper()
	for _, m := range c {
		n := nodeOf(t, entry, m.name)
		if _, loaded := n.LoadedModel(model + ":latest"); !loaded || n.Condition != cluster.Alive || !n.Serves() || !responds(m.url+"/readyz") {
			return false
		}
	}
	return true
}

func (c testCluster) named(name string) *member {
	for _, m := range c {
		if m.name == name {
			return m
		}
	}
	panic("no member " + name)
}

// haltedWriter waits until the response has halted at its place, and the entry node has the pieces before it. It
// returns the node that generates it.
func haltedWriter(t *testing.T, tap *wiretap, entry *member, p prompt, at place) string {
	t.Helper()
	eventually(t, "an engine has the request", func() bool { return len(tap.recorded()) > 0 })
	first := tap.recorded()[0]
	select {
	case <-first.halted:
	case <-first.ended:
		t.Fatalf("%s ended before its place: %+v", p.ID, first.written())
	case <-time.After(patience):
		t.Fatalf("%s did not reach piece %d: %+v", p.ID, at.pieces, first.written())
	}
	eventually(t, "the door has the pieces", func() bool { return underWay(t, entry)[p.ID].Pieces >= int64(at.pieces) })
	return first.node
}

// faultsOf compares what the client got with what the engines prefilled and generated, and with the undisturbed response.
func faultsOf(r reply, streams []*tapped, question string, want written) (faults []string) {
	fault := func(format string, args ...any) { faults = append(faults, fmt.Sprintf(format, args...)) }
	if why := r.Incomplete(); why != "" {
		return []string{why}
	}
	if len(streams) != 2 || streams[0].node == streams[1].node {
		return []string{fmt.Sprintf("%d streams were written, want one by each machine", len(streams))}
	}
	got, begun, rest := writtenIn(r.Lines), streams[0].written(), streams[1].written()
	if got.text != begun.text+rest.text {
		fault("the client has %q, the engines wrote %q and %q", got.text, begun.text, rest.text)
	}
	for _, l := range r.Lines {
		if !utf8.ValidString(l.Text) || strings.ContainsRune(clienttest.PieceOf(recordIn(l.Text)), utf8.RuneError) {
			fault("a character is broken in %q", l.Text)
		}
	}
	chatML := "<|im_start|>user\n" + question + "<|im_end|>\n<|im_start|>assistant\n"
	if read := gjson.Get(streams[1].request, "prompt").Str; read != chatML+begun.text {
		fault("the second engine read %q, want %q", read, chatML+begun.text)
	}

	if got.prompt != want.prompt {
		fault("it counts %d tokens for the prompt, want %d", got.prompt, want.prompt)
	}
	if got.output > trainedLimit {
		fault("it has %d tokens, more than the limit of %d", got.output, trainedLimit)
	}
	return faults
}

// miscounted returns by how many tokens the client's count of a response differs from the tokens that the two engines generated.
func miscounted(t *testing.T, got written, streams []*tapped, question string, want written) int {
	t.Helper()
	if got.text == want.text {
		return got.output - want.output
	}
	// A killed stream has no count. So find the least limit with which its engine writes that text again.
	begun, counted := streams[0].written(), got.output-streams[1].written().output
	enough := func(limit int) bool {
		return len(responseOf(t, streams[0].engine, question, limit).text) >= len(begun.text)
	}
	needed := max(counted, 1)
	for needed < trainedLimit && !enough(needed) {
		needed++
	}
	for needed > begun.pieces && needed <= counted && enough(needed-1) {
		needed--
	}
	return counted - needed
}

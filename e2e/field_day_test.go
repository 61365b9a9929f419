package e2e

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"math"
	"math/rand/v2"
	"net/http"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/testenv"
	"github.com/ollamamax/ollamamax/internal/lib/tinymodel"
)

// workingDay has two nodes whose Ollamas keep one model loaded. Three sessions of one agent use m, and a chat front end uses "chat".
type workingDay struct {
	t       *testing.T
	cluster testCluster

	mu           sync.Mutex
	replies      map[string]gjson.Result // by conversation and turn
	known, again int                     // tokens of prompts that an engine had processed before, and those that were processed again
}

// speaker is one conversation of the day.
type speaker struct {
	name, model string
	entry       *member
	messages    []map[string]string
	known       int // tokens of its next prompt that an engine has processed
	random      *rand.Rand
}

// TestFieldAWorkingDay plays the same day with and without the KV cache, for each family of models.
func TestFieldAWorkingDay(t *testing.T) {
	testenv.Tier(t, "e2e")
	fieldDir(t)
	for _, family := range modelFamilies {
		t.Run(familyName(family), func(t *testing.T) {
			var on, off *workingDay
			t.Run("on", func(t *testing.T) {
				if on = playDay(t, family, true); on.reused() < 80 {
					t.Error("want at least 80 %")
				}
			})
			t.Run("off", func(t *testing.T) { off = playDay(t, family, false) })
			if on == nil || off == nil {
				return
			}
			compareDays(t, on, off)
		})
	}
}

// compareDays compares log probabilities, because rounding can decide between two tokens, and a wrong cache can leave a text unchanged.
func compareDays(t *testing.T, on, off *workingDay) {
	// With Ollama alone, another cached share of a prompt moved them by 0.0008, and another message of 200 bytes by 0.27.
	const rounding = 0.02

	largest := 0.0
	for turn, want := range off.replies {
		got := on.replies[turn]
		gap := logprobGap(got.Get("logprobs").Array(), want.Get("logprobs").Array())
		if gap > rounding {
			t.Errorf("%s: log probabilities differ by %.4f, want at most %v: %q with the KV cache, and %q without",
				turn, gap, rounding, got.Get("message.content").Str, want.Get("message.content").Str)
		}
		largest = max(largest, gap)
	}
	t.Logf("log probabilities differ by at most %.4f", largest)
}

// logprobGap returns how far two responses disagree about a token's log probability, up to and including the first token that differs.
func logprobGap(got, want []gjson.Result) (gap float64) {
	for i := range min(len(got), len(want)) {
		gap = max(gap, tokenGap(got[i], want[i]), tokenGap(want[i], got[i]))
		if got[i].Get("token").Str != want[i].Get("token").Str {
			return gap
		}
	}
	if len(got) == 0 || len(got) != len(want) {
		return math.Inf(1)
	}
	return gap
}

// tokenGap compares a chosen token with the same token among the other response's candidates.
func tokenGap(chosen, other gjson.Result) float64 {
	for _, candidate := range other.Get("top_logprobs").Array() {
		if candidate.Get("token").Str == chosen.Get("token").Str {
			return math.Abs(candidate.Get("logprob").Num - chosen.Get("logprob").Num)
		}
	}
	return math.Inf(1)
}

func playDay(t *testing.T, family tinymodel.Family, cache bool) *workingDay {
	settings := fmt.Sprintf("prompt_cache: {enabled: %t}\n", cache)
	a, b := saver(t, "a", settings), saver(t, "b", settings)
	for _, m := range []*member{a, b} {
		m.env = append(m.env, "OLLAMA_MAX_LOADED_MODELS=1", "LLAMA_ARG_THREADS=1")
	}
	d := &workingDay{t: t, cluster: form(t, a, b), replies: map[string]gjson.Result{}}
	create(t, a.url, "chat", toyOf(t, family, 3))
	a.command(t, "place chat --replicas all")
	d.cluster.share(t, toyOf(t, family, 4))
	eventually(t, "both nodes have both models", func() bool {
		return len(nodeOf(t, a, "b").Models) == 2 && len(nodeOf(t, b, "a").Models) == 2
	})
	var all []*speaker
	for i := range uint64(4) {
		s := &speaker{name: fmt.Sprint("agent ", i), model: "m", entry: d.cluster[i%2], random: rand.New(rand.NewPCG(i, 1))}
		if s.messages = newSession(t, i+1).messages; i == 3 {
			s.name, s.model, s.messages = "chat", "chat", newLongChat(t, 9, 3000).messages
		}
		all = append(all, s)
	}
	d.turn(all[0])
	all[1].known, all[2].known = len(all[0].messages[0]["content"]), len(all[0].messages[0]["content"]) // a token is a byte
	d.work(all, 2)
	d.pause()
	d.work(all, 2)
	a.command(t, "drain a")
	eventually(t, "a is drained", func() bool { return nodeOf(t, b, "a").State == cluster.Drained })
	d.work(all, 2)
	t.Logf("%.1f %% of %d known tokens were not processed again, in %d turns", d.reused(), d.known, len(d.replies))
	return d
}

func (d *workingDay) reused() float64 { return 100 - 100*float64(d.again)/float64(d.known) }

// work has all conversations take some turns, each at its own pace.
func (d *workingDay) work(all []*speaker, turns int) {
	var speakers sync.WaitGroup
	for _, s := range all {
		speakers.Go(func() {
			for range turns {
				time.Sleep(time.Duration(s.random.IntN(1500)) * time.Millisecond)
				d.turn(s)
			}
		})
	}
	speakers.Wait()
}

// pause stands for a break that is longer than Ollama keeps a model.
func (d *workingDay) pause() {
	time.Sleep(3 * time.Second)
	ask(d.t, "POST", d.cluster[0].url+"/api/generate", `{"model":"chat","keep_alive":0}`)
	d.cluster.unload(d.t)
}

// turn sends a conversation. It goes on with fixed texts, so that both days have the same prompts.
func (d *workingDay) turn(s *speaker) {
	reply := d.chat(s, s.messages)
	tokens, cached := int(reply.Get("prompt_eval_count").Int()), int(reply.Get("prompt_eval_cached_count").Int())
	name := fmt.Sprint(s.name, ", message ", len(s.messages))
	d.t.Logf("%s: %d tokens, %d known, %d cached", name, tokens, s.known, cached)
	d.mu.Lock()
	d.replies[name] = reply
	d.known, d.again = d.known+s.known, d.again+max(s.known-cached, 0)
	d.mu.Unlock()
	s.known = tokens
	s.messages = slices.Concat(s.messages, []map[string]string{{"role": "assistant", "content": "Go on."}}, newLongChat(d.t, s.random.Uint64(), 200).messages)
	if s.model == "chat" { // Open WebUI asks for a title, tags and follow-up questions
		for range 2 {
			d.chat(s, newLongChat(d.t, s.random.Uint64(), 300).messages)
		}
	}
}

func (d *workingDay) chat(s *speaker, messages []map[string]string) gjson.Result {
	options := map[string]any{"temperature": 0, "num_predict": 8}
	body, _ := json.Marshal(map[string]any{
		"model": s.model, "messages": messages, "stream": false, "options": options, "logprobs": true, "top_logprobs": 5,
	})
	resp, err := (&http.Client{Timeout: 5 * time.Minute}).Post(s.entry.url+"/api/chat", "application/json", bytes.NewReader(body))
	if err != nil {
		d.t.Error(err)
		return gjson.Result{}
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err != nil || !gjson.GetBytes(text, "done").Bool() {
		d.t.Errorf("%s: status %d, %v: %s", s.name, resp.StatusCode, err, text)
	}
	return gjson.ParseBytes(text)
}

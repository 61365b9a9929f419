package ordinary

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// contextCluster has machines whose engines differ in their contexts, and truncate or refuse long prompts.
type contextCluster struct {
	t        *testing.T
	machines []*machine
	engines  []*enginetest.Server
}

func withContexts(t *testing.T, cfg enginetest.Config, contexts []int, play func(*contextCluster)) {
	synctest.Test(t, func(t *testing.T) {
		c := &contextCluster{t: t}
		var listeners []*memoryListener
		for _, tokens := range contexts {
			cfg.Models = []enginetest.Model{{Name: "m"}, {Name: "e", Embedding: true}}
			cfg.Context, cfg.Truncates, cfg.Length = tokens, true, 2
			e, l := enginetest.New(cfg), newMemoryListener()
			defer l.serve(e)()
			c.engines, listeners = append(c.engines, e), append(listeners, l)
		}
		var stop func()
		c.machines, stop = openCluster(t, &day{begins: time.Now()}, listeners)
		defer stop()
		time.Sleep(2 * time.Second)
		play(c)
	})
}

// ask sends a prompt to a machine, and returns the headers of its whole response.
func (c *contextCluster) ask(machine int, path, body string) http.Header {
	header, isRefused := c.askUnlessRefused(machine, path, body)
	if isRefused {
		c.t.Errorf("%s: the prompt was refused for its length, want a response", path)
	}
	return header
}

// askUnlessRefused is ask for a prompt that may be refused for its length.
func (c *contextCluster) askUnlessRefused(machine int, path, body string) (_ http.Header, isRefused bool) {
	dial := func(ctx context.Context, _, _ string) (net.Conn, error) { return c.machines[machine].api.dial(ctx) }
	client := http.Client{Transport: &http.Transport{DialContext: dial, DisableKeepAlives: true}, Timeout: time.Hour}
	resp, err := client.Post("http://node"+path, "application/json", strings.NewReader(body))
	if err != nil {
		c.t.Fatalf("%s: %v", path, err)
	}
	defer resp.Body.Close()

	text, err := io.ReadAll(resp.Body)
	isRefused = resp.StatusCode == http.StatusBadRequest && cluster.SaysTooLong(string(text))
	if err != nil || resp.StatusCode != http.StatusOK && !isRefused {
		c.t.Errorf("%s: status %d, %v: %.200s", path, resp.StatusCode, err, text)
	}
	return resp.Header, isRefused
}

// refusesLongPrompts reports whether Ollama refuses a long prompt on a route, instead of truncating it.
func refusesLongPrompts(path string) bool { return path == "/v1/messages" || path == "/v1/responses" }

func (c *contextCluster) truncated() (n int64) {
	for _, e := range c.engines {
		n += e.Stats().Truncated
	}
	return n
}

// promptForms are bodies for a text. The templates add fewer than 10 tokens.
var promptForms = []struct{ path, body string }{
	{"/api/generate", `{"model":"m","prompt":"%s"}`},
	{"/api/chat", `{"model":"m","stream":false,"messages":[{"role":"user","content":"%s"},{"role":"user","content":"so"}]}`},
	{"/v1/chat/completions", `{"model":"m","messages":[{"role":"user","content":"%s"},{"role":"user","content":"so"}]}`},
	{"/v1/completions", `{"model":"m","stream":true,"prompt":"%s"}`},
	{"/v1/messages", `{"model":"m","stream":true,"max_tokens":9,"messages":[{"role":"user","content":"%s"}]}`},
	{"/v1/responses", `{"model":"m","input":"%s"}`},
	{"/api/embed", `{"model":"e","input":["a","%s"]}`},
}

func TestNoPromptIsTruncatedThatAMachineCouldHold(t *testing.T) {
	testenv.Tier(t, "heavy")
	contexts := []int{4096, 32768, 131072}
	random := rand.New(rand.NewPCG(28, 3))
	answered := map[string]int{}
	for range 10 { // each cluster begins cold, and knows nothing
		random.Shuffle(3, func(i, j int) { contexts[i], contexts[j] = contexts[j], contexts[i] })
		withContexts(t, enginetest.Config{LoadTime: time.Second}, contexts, func(c *contextCluster) {
			for i := range 20 {
				if i == 15 {
					time.Sleep(6 * time.Minute) // the models are unloaded
				}
				limit := []int{4096, 4096, 4096, 4096, 4096, 32768, 32768, 32768, 131072}[random.IntN(9)]
				tokens := 1 + random.IntN(limit*5/4)
				if random.IntN(2) == 0 {
					tokens = limit - 30 + random.IntN(60)
				}
				token := []string{" ", "a ", "word "}[random.IntN(2+4096/limit)] // down to one byte
				form := promptForms[random.IntN(len(promptForms))]
				before := c.truncated()
				body := fmt.Sprintf(form.body, "a "+strings.Repeat(token, tokens-1))
				header, isRefused := c.askUnlessRefused(random.IntN(3), form.path, body)
				cut, said := c.truncated() > before, header.Get("X-Ollamamax-Cut")

				isLostInVain := (cut || isRefused) && tokens < 131072-10
				isSilent := cut && tokens > 131072 && said != "131072"
				if isLostInVain || isSilent || !cut && said != "" {
					c.t.Errorf("%v, %s, %d tokens %q: cut %t, refused %t, header %q", contexts, form.path, tokens, token, cut, isRefused, said)
				}
				answered[fmt.Sprint(contexts[header.Get("X-Ollamamax-Node")[0]-'a'], " cut ", cut)]++
			}
		})
	}
	if t.Log(answered); len(answered) != 4 {
		t.Errorf("each machine should answer, and only the largest cut: %v", answered)
	}
}

func TestEveryRouteReportsATruncationOrRefuses(t *testing.T) {
	withContexts(t, enginetest.Config{}, []int{1024, 2048}, func(c *contextCluster) {
		for _, form := range promptForms {
			for tokens, want := range map[int]int{2000: 0, 2100: 2048} {
				wantsRefusal := want > 0 && refusesLongPrompts(form.path)
				if wantsRefusal {
					want = 0
				}

				header, isRefused := c.askUnlessRefused(0, form.path, fmt.Sprintf(form.body, strings.Repeat("word ", tokens)))
				time.Sleep(time.Second)
				listed := c.machines[0].gateway.Requests(true)
				got := listed[len(listed)-1].Truncated
				if got != want || (header.Get("X-Ollamamax-Cut") == "2048") != (want > 0) || isRefused != wantsRefusal {
					c.t.Errorf("%s, %d tokens: listed with %d, refused %t, %v; want %d and %t", form.path, tokens, got, isRefused, header, want, wantsRefusal)
				}
			}
		}
	})
}

func TestAClientsContextIsNotTheDefault(t *testing.T) {
	withContexts(t, enginetest.Config{}, []int{1024}, func(c *contextCluster) {
		const own = `{"model":"m","prompt":"a","options":{"num_ctx":8192}}`
		for i, step := range []struct {
			body string
			want int
		}{{own, 0}, {`{"model":"m","prompt":"a"}`, 1024}, {own, 1024}} {
			c.ask(0, "/api/generate", step.body)
			time.Sleep(3 * time.Second)
			if held, _ := c.machines[0].view.Load().SelfNode().Model("m:latest"); held.Context != step.want {
				c.t.Errorf("step %d: the node tells %d, want %d", i, held.Context, step.want)
			}
		}
	})
}

func TestASlowReaderKeepsItsLongPrompt(t *testing.T) {
	withContexts(t, enginetest.Config{Prefill: 100}, []int{1024, 32768}, func(c *contextCluster) {
		c.ask(0, "/api/generate", `{"model":"m"}`)
		c.ask(0, "/v1/completions", `{"model":"m","prompt":"`+strings.Repeat("a ", 20000)+`"}`)
		if c.truncated() > 0 {
			c.t.Error("the small machine took the prompt while the large one was reading it")
		}
	})
}

func TestALongPromptDoesNotWaitForALargeMachineThatHangs(t *testing.T) {
	withContexts(t, enginetest.Config{}, []int{1024, 32768}, func(c *contextCluster) {
		long := `{"model":"m","prompt":"` + strings.Repeat("a ", 2000) + `"}`
		c.ask(0, "/api/generate", long)
		c.machines[1].isUnplugged.Store(true)
		if header := c.ask(0, "/api/generate", long); header.Get("X-Ollamamax-Cut") != "1024" {
			c.t.Error(header)
		}
	})
}

// A prompt of 8,000 bytes might have more tokens than any known context. It has only 1,600.
func TestAPromptThatFitsLoadsOneOfEqualMachines(t *testing.T) {
	const load = 40 * time.Second
	for _, form := range promptForms[:6] {
		withContexts(t, enginetest.Config{LoadTime: load}, []int{4096, 4096, 4096}, func(c *contextCluster) {
			began := time.Now()
			for range 2 {
				c.ask(0, form.path, fmt.Sprintf(form.body, strings.Repeat("word ", 1600)))
			}
			if took := time.Since(began); took >= 2*load {
				c.t.Errorf("%s: two prompts took %s, and a load takes %s", form.path, took, load)
			}
		})
	}
}

func TestAnEngineThatKeepsNoModelLoadsItOnceForAPrompt(t *testing.T) {
	withContexts(t, enginetest.Config{LoadTime: time.Second, Unloads: true}, []int{4096}, func(c *contextCluster) {
		c.ask(0, "/api/generate", `{"model":"m","prompt":"a","keep_alive":"5s"}`) // the node learns the context
		for i := range 4 {
			time.Sleep(time.Minute)
			before, form := c.engines[0].Stats().Loads, promptForms[i]
			c.ask(0, form.path, fmt.Sprintf(form.body, strings.Repeat("word ", 200)))
			if loads := c.engines[0].Stats().Loads - before; i > 0 && loads != 1 { // the first prompt shows what the engine does
				c.t.Errorf("%s: %d loads", form.path, loads)
			}
		}
	})
}

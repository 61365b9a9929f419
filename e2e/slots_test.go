package e2e

import (
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

func TestHowManyRequestsAnEngineTakesIsFoundOut(t *testing.T) {
	t.Parallel()
	tests := map[string]func(t *testing.T){}
	for _, tc := range []struct{ kind, path, body, end string }{
		{"ollama", "/api/generate", `{"model":"m","prompt":"x","stream":%v,"options":{"num_predict":20}}`, `"done":true`},
		{"openai", "/v1/chat/completions", `{"model":"m","messages":[{"role":"user","content":"x"}],"stream":%v,"max_tokens":20}`, `"finish_reason":"length"`},
		{"llama-server", "/v1/chat/completions", `{"model":"m","messages":[{"role":"user","content":"x"}],"stream":%v,"max_tokens":20}`, `"finish_reason":"length"`},
	} {
		tests[tc.kind] = func(t *testing.T) {
			const slots, clients = 3, 20
			const one = 20 * 10 * time.Millisecond
			m := kindMember(t, "a", tc.kind, "-model", "m", "-slots", fmt.Sprint(slots), "-first-token", "10ms", "-token-gap", "10ms")
			c := form(t, m)
			if tc.kind == "ollama" {
				c.warm(t, "m", m)
			}
			stop := make(chan struct{})
			var done atomic.Int64
			var running sync.WaitGroup
			body := func(stream bool) string { return fmt.Sprintf(tc.body, stream) }
			for i := range clients {
				running.Go(func() {
					for {
						select {
						case <-stop:
							return
						default:
						}
						if code, text := ask(t, "POST", m.url+tc.path, body(i%2 == 0)); code != 200 || !strings.Contains(text, tc.end) {
							t.Errorf("%d %s", code, text)
							return
						}
						done.Add(1)
					}
				})
			}
			most := slots // on a busy machine, late ends of answers look like more slots; the scheduler's own tests are exact
			if !quiet {
				most = clients / 2
			}
			since := time.Now() // it begins with few, tries more, and passes the right number on its way
			eventually(t, 60*time.Second, "it is found out for two seconds", func() bool {
				c := candidateOn(t, explainedOn(t, m, tc.path, body(true)), "a")
				if c.Slots < slots || c.Slots > most || c.Busy > most+1 {
					since = time.Now()
				}
				return time.Since(since) > 2*time.Second
			})
			began, before := time.Now(), done.Load()
			var looks, busy, inside, limits int
			for time.Since(began) < 3*time.Second {
				s := counts(t, m)
				looks, busy, inside = looks+1, busy+s.InFlight, inside+s.Waiting
				limits += candidateOn(t, explainedOn(t, m, tc.path, body(true)), "a").Slots
				time.Sleep(50 * time.Millisecond)
			}
			rate := float64(done.Load()-before) / time.Since(began).Seconds()
			close(stop)
			running.Wait()
			capacity := slots / one.Seconds()
			mean := func(sum int) float64 { return float64(sum) / float64(looks) }
			t.Logf("%s: an engine of %d under %d clients: %.1f in flight, %.2f wait inside it, explain says %.1f slots; %.1f answers a second of at most %.1f",
				tc.kind, slots, clients, mean(busy), mean(inside), mean(limits), rate, capacity)
			if mean(busy)+mean(inside) > float64(most)+1.5 || mean(limits) < slots-1 || mean(limits) > float64(most)+1.5 {
				t.Errorf("it is thought to take %.1f, and was given %.1f", mean(limits), mean(busy)+mean(inside))
			}
			if quiet && rate < 0.8*capacity {
				t.Errorf("only %.1f answers a second of %.1f", rate, capacity)
			}
			if !quiet && mean(busy) < 0.8*slots { // its answers take longer, but it has work
				t.Errorf("only %.1f in flight of %d", mean(busy), slots)
			}
		}
	}
	atOnce(t, tests)
}

func TestAnIdleEngineIsAskedBesidesASilentOne(t *testing.T) {
	t.Parallel()
	const patience = 200 * time.Millisecond
	config := "schedule: {policy: weighted, weights: {quick: 0.001}}\n" // the slow one first, nearly always
	body := `{"model":"m","prompt":"x","stream":false,"options":{"num_predict":4}}`
	slow := tuned(t, "slow", config+"gateway: {stall: {floor: 200ms, ceiling: 200ms}}\n", "-model", "m", "-slots", "8")
	quick := tuned(t, "quick", "", "-model", "m", "-slots", "8")
	c := form(t, slow, quick)
	c.warm(t, "m", c...)
	fault(t, slow, `{"kind":"slow","delay":"30s"}`) // whoever waits for it is seen to
	for i := range 3 {
		began := time.Now()
		code, header, text := askHeader(t, "POST", slow.url+"/api/generate", body)
		took := time.Since(began)
		if node := header.Get("X-Ollamamax-Node"); code != 200 || node != "quick" {
			t.Fatalf("%d: %d from %q: %s", i, code, node, text)
		}
		if took < patience || took > 10*time.Second {
			t.Errorf("%d: answered after %v", i, took)
		}
		t.Logf("silent for %v: answered after %v", patience, took.Round(time.Millisecond))
	}
	eventually(t, 5*time.Second, "the slow one's work is stopped", func() bool {
		s := counts(t, slow)
		return s.InFlight == 0 && s.Cancelled == 3
	})
}

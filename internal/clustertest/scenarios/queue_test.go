package scenarios

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/clustertest/clienttest"
)

// oneSlot starts a node whose engine serves one request at a time, at ten tokens a second.
func oneSlot(c *clustertest.Cluster, opts ...clustertest.Option) *clustertest.Node {
	n := c.Start(1, append(opts, slots(1), tokenGap(100*time.Millisecond))...)[0]
	c.Load("m", n)
	return n
}

// pending is a request whose client waits in the background.
type pending struct {
	id    string
	leave func()
	wait  func() clustertest.Response
}

// send sends a request in the background, and returns when it has arrived.
func send(t *testing.T, n *clustertest.Node, id, path, body string, header ...string) pending {
	ctx, leave := context.WithCancel(t.Context())
	done := make(chan clustertest.Response, 1)
	go func() {
		done <- n.AskContext(ctx, "POST", path, body, slices.Concat(header, []string{"X-Request-Id", id})...)
	}()
	time.Sleep(time.Millisecond)
	return pending{id, leave, sync.OnceValue(func() clustertest.Response { return <-done })}
}

// order is send for a request of so many tokens, without a stream.
func order(t *testing.T, n *clustertest.Node, id string, tokens int, header ...string) pending {
	body := fmt.Sprintf(`{"model":"m","prompt":%q,"stream":false,"options":{"num_predict":%d}}`, id, tokens)
	return send(t, n, id, "/api/generate", body, header...)
}

// orderMany sends count requests, one after the other.
func orderMany(t *testing.T, n *clustertest.Node, name string, count, tokens int) (all []pending) {
	for i := range count {
		all = append(all, order(t, n, fmt.Sprint(name, "-", i), tokens))
	}
	return all
}

func retryAfter(r clustertest.Response) time.Duration {
	seconds, _ := strconv.Atoi(r.Header.Get("Retry-After")) // 0 without the header
	return time.Duration(seconds) * time.Second
}

func TestOneClientBesideFiftyOfAnotherCallerHardlyWaits(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		n := c.Start(1, slots(2), tokenGap(20*time.Millisecond))[0]
		c.Load("m", n)
		one := func(id, caller string) clustertest.Response {
			return order(t, n, id, 10, "Authorization", "Bearer "+caller).wait()
		}
		alone := expect(t, 200, one("alone", "few")).Took
		for i := range 50 {
			go func() {
				for t.Context().Err() == nil {
					one(fmt.Sprint("crowd-", i), "many")
				}
			}()
		}
		c.AwaitWithin(time.Second, "the crowd waits", func() bool { return len(requests(t, n)) == 50 })
		for range 8 {
			if took := expect(t, 200, one("the-one", "few")).Took; took > 2*alone+atOnce {
				t.Errorf("it took %v, and %v alone: it has not got the next free slot", took, alone)
			}
		}
		if took := expect(t, 200, one("control", "many")).Took; took < 24*alone {
			t.Errorf("one more of the crowd took only %v: this measures nothing", took)
		}
	})
}

func TestAFullQueueRefusesAtOnceInTheClientsAPIFormat(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		n := oneSlot(c, func(s *clustertest.Setup) { s.Config.Gateway.Queue.Max = 20 })
		short := orderMany(t, n, "short", 3, 16) // 1.5 s each, which makes the pace known
		all := orderMany(t, n, "long", 18, 1000)
		for _, p := range short {
			expect(t, 200, p.wait())
		}
		all = append(all, orderMany(t, n, "later", 3, 1000)...) // one runs, twenty wait
		for path, start := range clienttest.ErrorStart {
			r := expect(t, 503, n.Ask("POST", path, anyRoute))
			if !strings.HasPrefix(r.Body, start) || !strings.Contains(r.Body, "requests are already queued") {
				t.Errorf("%s: %v", path, r)
			}
			if retryAfter(r) != 2*time.Second || r.Took > atOnce {
				t.Errorf("%s: refused after %v, with a Retry-After of %v", path, r.Took, retryAfter(r))
			}
		}

		all[len(all)-1].leave()
		c.AwaitWithin(atOnce, "a client that leaves frees one place", func() bool { return len(requests(t, n)) == 20 })
		last := order(t, n, "the-last", 1000)
		if r := requests(t, n)[last.id]; r.State != api.RequestWaiting {
			t.Errorf("the next one is listed as %+v", r)
		}
		for _, p := range append(all, last) {
			p.leave()
		}
		c.AwaitWithin(politeStop, "nothing is left at the engine", func() bool {
			s := n.Engine.Stats()
			return s.InFlight+s.Waiting == 0 && len(requests(t, n)) == 0
		})
	})
}

func TestAHopelessDeadlineIsRefusedAtOnce(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		const tokens = 11 // 1 s
		n := oneSlot(c)
		all := orderMany(t, n, "before", 13, tokens)
		expect(t, 200, all[2].wait())
		for range 10 {
			r := expect(t, 503, order(t, n, "hopeless", tokens, "X-Deadline", "3s").wait())
			if !strings.Contains(r.Body, "deadline") || r.Took > atOnce {
				t.Errorf("after %v: %v", r.Took, r)
			}
			if after := retryAfter(r); after < 6*time.Second || after > 10*time.Second { // ten go before it, and 3 s are left
				t.Errorf("Retry-After is %v", after)
			}
		}

		// The control: a request with a later deadline waits. One with a high priority waits less.
		deadline := time.Now().Add(90 * time.Second)
		hopeful := order(t, n, "hopeful", tokens, "X-Deadline", "90s")
		if r := requests(t, n)[hopeful.id]; r.Place != 10 || r.Deadline == nil || r.Deadline.Sub(deadline).Abs() > atOnce {
			t.Errorf("listed as %+v", r)
		}
		expect(t, 200, order(t, n, "urgent", tokens, "X-Deadline", "6s", "X-Priority", "high").wait())
		expect(t, 200, hopeful.wait())

		// If the deadline passes while the engine answers, the request ends and the engine stops.
		late := expect(t, 504, order(t, n, "late", 100, "X-Deadline", "500ms").wait())
		if (late.Took - 500*time.Millisecond).Abs() > atOnce {
			t.Errorf("a deadline of 500 ms passed after %v", late.Took)
		}
		c.AwaitWithin(politeStop, "the engine has stopped", func() bool { return n.Engine.Stats().InFlight == 0 })
	})
}

func TestAnOperatorEndsAWaitingAndARunningRequest(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		const path = "/v1/chat/completions"
		n := oneSlot(c)
		running := send(t, n, "runs", path, clienttest.NewPrompt("", path, "m", "x", 1000, false).Body)
		waiting, behind := order(t, n, "waits", 10), order(t, n, "behind", 10)
		list := requests(t, n)
		if r := list["runs"]; r.State != "running" || r.Node != "a" || r.Path != path || r.Model != "m" {
			t.Errorf("listed as %+v", r)
		}
		if list["waits"].Place != 1 || list["behind"].Place != 2 {
			t.Errorf("listed as %+v", list)
		}

		expect(t, 204, n.Ask("DELETE", "/api/v1/requests/waits", ""))
		if r := expect(t, 503, waiting.wait()); !strings.Contains(r.Body, "cancelled by an operator") {
			t.Errorf("the waiting one: %v", r)
		}
		if place := requests(t, n)["behind"].Place; place != 1 {
			t.Errorf("the one behind it has place %d", place)
		}
		expect(t, 204, n.Ask("DELETE", "/api/v1/requests/runs", ""))
		if r := expect(t, 503, running.wait()); !strings.HasPrefix(r.Body, clienttest.ErrorStart[path]) {
			t.Errorf("the running one: %v", r)
		}
		expect(t, 200, behind.wait())
		c.AwaitWithin(atOnce, "the engine is idle, and has stopped one response", func() bool {
			s := n.Engine.Stats()
			return s.Cancelled == 1 && s.InFlight == 0
		})
		if r := expect(t, 404, n.Ask("DELETE", "/api/v1/requests/waits", "")); !strings.Contains(r.Body, "ollamamax requests") {
			t.Errorf("end one that is not there: %v", r)
		}
	})
}

func TestAHighPriorityOvertakesNormalOvertakesLow(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		n := oneSlot(c)
		first := order(t, n, "first", 100_000) // until all others wait
		var all []pending
		for _, priority := range []string{"low", "", "high"} {
			for i := range 3 {
				all = append(all, order(t, n, fmt.Sprint(priority, i), 5, "X-Priority", priority))
			}
		}
		if r := requests(t, n)["high2"]; r.Priority != "high" || r.Place != 3 {
			t.Errorf("listed as %+v", r)
		}
		first.leave()
		served := func(p pending) time.Time { return gjson.Get(expect(t, 200, p.wait()).Body, "created_at").Time() }
		slices.SortFunc(all, func(a, b pending) int { return served(a).Compare(served(b)) })
		var ids []string
		for _, p := range all {
			ids = append(ids, p.id)
		}
		if got := strings.Join(ids, " "); got != "high0 high1 high2 0 1 2 low0 low1 low2" {
			t.Errorf("served in the order %s", got)
		}
		r := n.Ask("POST", "/api/generate", `{"model":"m"}`, "X-Priority", "highest")
		if r.Status != 400 || !strings.Contains(r.Body, "X-Priority") {
			t.Errorf("an unknown priority: %v", r)
		}
	})
}

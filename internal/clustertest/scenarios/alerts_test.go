package scenarios

import (
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/doctor"
	"github.com/ollamamax/ollamamax/internal/fault/webhook"
)

type webhookCalls struct {
	mu    sync.Mutex
	calls []string
	down  atomic.Bool
}

func withWebhook(s *clustertest.Setup) { s.Config.Fault.Webhook = "http://127.0.0.1:9000" }
func serveWebhook(c *clustertest.Cluster, nodes ...*clustertest.Node) *webhookCalls {
	h, began := &webhookCalls{}, time.Now()
	for _, n := range nodes {
		c.Serve(n.Host, "127.0.0.1:9000", http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			var call webhook.Call
			if h.down.Load() || json.NewDecoder(r.Body).Decode(&call) != nil {
				w.WriteHeader(503)
				return
			}
			h.mu.Lock()
			defer h.mu.Unlock()
			what, _, _ := strings.Cut(call.Text, ". ")
			h.calls = append(h.calls, fmt.Sprintf("[%v %s %s: %s]", time.Since(began).Round(time.Second), n.Name, call.Fault.Severity, what))
		}))
	}
	return h
}

func (h *webhookCalls) got() []string {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.Clone(h.calls)
}

// startHome starts a NAS, which is the first node, and intermittent PCs.
func startHome(c *clustertest.Cluster, size int, nas ...clustertest.Option) []*clustertest.Node {
	learns := func(s *clustertest.Setup) { s.Config.Node.AlwaysOn = "auto" }
	nodes := c.Start(size, withWebhook, comesAndGoes, clustertest.Only("a", learns), clustertest.Only("a", nas...))
	time.Sleep(20 * time.Second)
	return nodes
}

func TestADeadNASStaysUnresolvedOverMornings(t *testing.T) {
	for name, nas := range map[string][]clustertest.Option{"auto": nil, "on": {staysOn}} {
		for _, size := range []int{2, 3} {
			t.Run(fmt.Sprint(name, size), func(t *testing.T) {
				simulate(t, func(t *testing.T, c *clustertest.Cluster) {
					nodes := startHome(c, size, nas...)
					h := serveWebhook(c, nodes[1:]...)
					nodes[0].PowerOff()
					time.Sleep(time.Minute)
					for range 2 {
						for _, n := range nodes[1:] {
							n.Stop()
						}
						time.Sleep(time.Hour)
						for _, n := range nodes[1:] {
							n.Start()
						}
						time.Sleep(90 * time.Second)
					}
					if got := h.got(); len(got) != size-1 { // one from each PC
						t.Errorf("the webhook got %v", got)
					}
				})
			})
		}
	}
}

func TestADeadNodeAlertIsSentIfTheFirstPCHasJustBooted(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		nodes := startHome(c, 3)
		h := serveWebhook(c, nodes[1:]...)
		nodes[1].Stop()
		nodes[0].PowerOff()
		nodes[1].Start()
		time.Sleep(3 * time.Minute)
		if got := h.got(); len(got) == 0 {
			t.Errorf("no call; problems on b %d, on c %d", nodes[1].Status().Problems, nodes[2].Status().Problems)
		}
	})
}

func TestADeadNodeAlertIsSentAfterAWeekend(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		nodes := startHome(c, 3, staysOn)
		h := serveWebhook(c, nodes[1:]...)
		h.down.Store(true)
		nodes[0].PowerOff()
		time.Sleep(time.Minute)
		nodes[1].Stop()
		nodes[2].Stop()
		time.Sleep(25 * time.Hour)
		h.down.Store(false)
		nodes[1].Start()
		nodes[2].Start()
		time.Sleep(3 * time.Minute)
		if got := h.got(); len(got) == 0 {
			t.Errorf("no call; problems on b %d", nodes[1].Status().Problems)
		}
	})
}

func TestADeadNodeAlertIsSentByThePCThatStaysAwake(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		nodes := startHome(c, 3, staysOn)
		h := serveWebhook(c, nodes[1:]...)
		h.down.Store(true)
		nodes[0].PowerOff()
		time.Sleep(time.Minute)
		nodes[1].Stop()
		h.down.Store(false)
		time.Sleep(7 * time.Minute)
		if got := h.got(); len(got) == 0 {
			t.Errorf("no call; problems on c %d", nodes[2].Status().Problems)
		}
	})
}

func TestASlowNetworkAtBootIsNoAlert(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		nodes := startHome(c, 2, staysOn)
		h := serveWebhook(c, nodes...)
		for range 2 {
			nodes[1].Stop()
			time.Sleep(time.Minute)
			nodes[1].Isolate()
			nodes[1].Start()
			time.Sleep(40 * time.Second)
			nodes[1].Rejoin()
			time.Sleep(time.Minute)
		}
		if got := h.got(); len(got) != 0 {
			t.Errorf("the webhook got %v", got)
		}
	})
}

func TestClockJumpsDoNotMarkANodeAsIntermittent(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		nodes := startHome(c, 2, shortNights)
		for i := range 2 {
			time.Sleep(time.Minute)
			nodes[0].Wall.Set(time.Duration(i+1) * time.Hour)
			time.Sleep(2 * time.Minute)
			nodes[1].Isolate() // the PC is away; the NAS never is
			time.Sleep(20 * time.Second)
			nodes[1].Rejoin()
			time.Sleep(30 * time.Second)
		}
		if nodes[0].View().SelfNode().Intermittent {
			t.Error("the NAS is intermittent")
		}
	})
}

func TestTheOwnerHearsThatANodeIsIntermittentAndCanUndoThat(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		nodes := c.Start(2, withWebhook, shortNights)
		nas, pc := nodes[0], nodes[1]
		h := serveWebhook(c, nas)
		for range 2 {
			time.Sleep(shortNight)
			pc.Stop()
			time.Sleep(shortNight)
			pc.Start()
		}
		time.Sleep(shortNight)
		if got := h.got(); len(got) != 1 || !strings.Contains(got[0], "b now counts as intermittent") {
			t.Errorf("the webhook got %v", got)
		}
		if got := expect(t, 200, nas.Ask("GET", "/api/v1/faults", "")).Body; strings.Contains(got, "now_intermittent") {
			t.Errorf("got %s, want no fault for a fact that needs no action", got)
		}
		if text := doctor.VotersText(nas.Status().Nodes); !strings.HasPrefix(text, "Voter: a ") {
			t.Errorf("the list of nodes says %q", text)
		}
		expect(t, 200, nas.Ask("PATCH", "/api/v1/cluster/config", `{"node":"b","name":"node.always_on","value":"true"}`))
		c.Await("b stays on", func() bool { return nas.View().Node(pc.ID()).StaysOn })
	})
}

func TestACrashOnAPCThatIsOnIsANoticeWithoutAnAlert(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		nodes := startHome(c, 2)
		h := serveWebhook(c, nodes[0])
		nodes[1].Kill()
		time.Sleep(time.Minute)
		faults := expect(t, 200, nodes[0].Ask("GET", "/api/v1/faults", "")).Body
		if !strings.Contains(faults, "The machine is on, but OllamaMax is not running there") || len(h.got()) > 0 {
			t.Errorf("the webhook got %v; faults: %s", h.got(), faults)
		}
	})
}

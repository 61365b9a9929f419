package scenarios

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/clustertest/clienttest"
	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
)

var brokenGPU = enginetest.Fault{Kind: enginetest.FaultRepeat}

// prefersB sends practically all requests to b, unless b is avoided.
var prefersB = weighted(map[string]float64{"a": 1e-6, "b": 1e6, "c": 1e-6})

// chatter is a user who sends a prompt every five seconds.
type chatter struct {
	t       *testing.T
	entry   *clustertest.Node
	route   string
	streams bool
}

// send returns how many of the prompts b has served.
func (u chatter) send(prompts int, text string) (byB int) {
	for i := range prompts {
		prompt := clienttest.NewPrompt("chatter", u.route, "m", fmt.Sprint(time.Now().Unix(), i, text), 40, u.streams)
		if prompt.Ask(u.t.Context(), u.entry.HTTP(), u.entry.URL()).Node == "b" {
			byB++
		}
		time.Sleep(5 * time.Second)
	}
	return byB
}

func (u chatter) expectByB(want, prompts int, text string) {
	u.t.Helper()
	if got := u.send(prompts, text); got != want {
		u.t.Fatalf("b served %d of %d prompts %q, want %d", got, prompts, text, want)
	}
}

// expectBlamed checks which nodes the open faults name for their garbage.
func (u chatter) expectBlamed(want ...string) {
	u.t.Helper()
	var got []string
	for _, f := range decode[api.Faults](u.t, u.entry.Ask("GET", "/api/v1/faults", "")).Faults {
		if f.Class == "garbage_output" && f.Ended == nil {
			got = append(got, f.Machines[0].Name)
		}
	}
	if !slices.Equal(got, want) {
		u.t.Fatalf("the faults blame %q, want %q", got, want)
	}
}

// breakB starts two nodes, and returns once the GPU of the preferred one is known to be broken.
func breakB(t *testing.T, c *clustertest.Cluster, options ...clustertest.Option) (chatter, *clustertest.Node) {
	t.Helper()
	nodes := c.Start(2, append(options, prefersB)...)
	user := chatter{t, nodes[0], "/api/chat", true}
	nodes[1].Engine.SetFault(brokenGPU)
	user.expectByB(1, 4, "with a broken GPU")
	user.expectBlamed("b")
	return user, nodes[1]
}

// The seeds take turns among the API formats, streamed and not, and draw the rest.
func TestGarbageCostsOneResponseAndNoPinInDrawnClusters(t *testing.T) {
	for seed := range 2 * len(clienttest.Routes) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				draw := rand.New(rand.NewPCG(uint64(seed), 1))
				nodes := c.Start(2+draw.IntN(2), prefersB)
				b := nodes[1]
				route := clienttest.Routes[seed/2]
				// Without a stream, the bodies of these two routes pass through unread.
				streams := seed%2 == 0 || route == "/v1/messages" || route == "/v1/responses"
				user := chatter{t, nodes[draw.IntN(len(nodes))], route, streams}
				pinnedBy := []string{"nobody", "owner", "client"}[draw.IntN(3)]
				loadCures := draw.IntN(2) == 0
				t.Logf("%d nodes, entry %s, pinned by %s, a load cures: %v", len(nodes), user.entry.Name, pinnedBy, loadCures)

				const pin = `{"model":"m","prompt":"x","keep_alive":-1}`
				switch pinnedBy {
				case "owner":
					askEngine(b, "POST", "/api/generate", pin)
				case "client":
					servedBy(t, "b", b.Ask("POST", "/api/generate", pin))
				}
				time.Sleep(10 * time.Second)

				loops := 1 + draw.IntN(10)
				user.expectByB(loops, loops, "that make the model REPEAT itself")
				user.expectBlamed()
				user.expectByB(7, 7, "with a healthy GPU")

				b.Engine.SetFault(brokenGPU)
				if loadCures {
					b.Engine.SetFault(enginetest.Fault{Kind: enginetest.FaultRepeatUntilLoad})
				}
				user.expectByB(1, 4, "with a broken GPU")
				user.expectBlamed("b")

				if !loadCures || pinnedBy == "owner" {
					user.expectByB(0, 10+draw.IntN(30), "with a GPU that stays broken")
					user.expectBlamed("b")
					b.Engine.SetFault(enginetest.Fault{})
				}
				user.send(8, "while it recovers")
				user.expectByB(12, 12, "after its recovery")
				user.expectBlamed()

				wantReload := pinnedBy != "owner"
				if loads := b.Engine.Stats().Loads; (loads > 1) != wantReload {
					t.Errorf("b loaded the model %d times, want a reload: %v", loads, wantReload)
				}
				time.Sleep(6 * time.Minute)
				expectInMemory(t, b, "m", pinnedBy != "nobody")
			})
		})
	}
}

func TestGarbageFromAModelOnAllNodesBlamesNone(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		nodes := c.Start(3, prefersB)
		for _, n := range nodes {
			n.Engine.SetFault(brokenGPU)
		}
		user := chatter{t, nodes[0], "/api/chat", true}
		for range 10 {
			user.send(1, "for a bad model")
			user.expectBlamed()
		}
		user.expectByB(5, 5, "for a bad model")
	})
}

func TestGarbageFromTheOnlyNodeChangesNothing(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		nodes := c.Start(2, clustertest.Only("a", clustertest.Models("other")))
		nodes[1].Engine.SetFault(brokenGPU)
		user := chatter{t, nodes[0], "/api/chat", true}
		user.expectByB(10, 10, "for its model")
		user.expectBlamed()
	})
}

func TestGarbageNodeServesOnceTheOthersAreGone(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		user, _ := breakB(t, c)
		user.entry.StopEngine()
		user.expectByB(3, 3, "as the last node")
	})
}

func TestGarbageNodeIsStillAvoidedAfterAPause(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		user, b := breakB(t, c)
		time.Sleep(20 * time.Minute)
		user.expectByB(0, 5, "after a pause")
		expectInMemory(t, b, "m", false)
	})
}

func TestGarbageNodeThatCannotBeTestedGetsItsWorkBack(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		user, b := breakB(t, c, clustertest.Models("m", "other"))
		askEngine(b, "POST", "/api/generate", `{"model":"other","keep_alive":-1}`)
		time.Sleep(12 * time.Minute)
		b.Engine.SetFault(enginetest.Fault{})

		loads := b.Engine.Stats().Loads
		user.send(1, "after a pause")
		if got := b.Engine.Stats().Loads - loads; got != 0 {
			t.Errorf("got %d loads beside the owner's model, want none", got)
		}
		user.expectByB(3, 3, "after its recovery")
	})
}

func TestGarbageIsForgottenWhenTheEngineRestarts(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		user, b := breakB(t, c)
		b.StopEngine()
		b.Engine.SetFault(enginetest.Fault{})
		b.StartEngine()
		time.Sleep(time.Minute)
		user.expectBlamed()
		user.expectByB(3, 3, "after its restart")
	})
}

func TestGarbageNodeTakesOverNoSilentResponse(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		user, _ := breakB(t, c)
		a := user.entry
		a.Engine.SetFault(enginetest.Fault{Kind: enginetest.FaultFreeze, After: 5})
		time.AfterFunc(2*time.Minute, func() { a.Engine.SetFault(enginetest.Fault{}) })
		got := clienttest.NewPrompt("silent", "/api/chat", "m", "x", 40, true).Ask(t.Context(), a.HTTP(), a.URL())
		if strings.Contains(got.Text, "GGG") || got.Incomplete() != "" {
			t.Errorf("got %q (%s), want a whole response without garbage", got.Text, got.Incomplete())
		}
	})
}

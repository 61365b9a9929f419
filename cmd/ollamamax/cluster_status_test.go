package main

import (
	"strings"
	"testing"
	"time"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/clustertest/clienttest"
	"github.com/ollamamax/ollamamax/internal/machine/machinetest"
)

func TestRequestsShowsThePositionInTheQueue(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		n := c.Start(1, tenTokensASecond, func(s *clustertest.Setup) { s.Config.Engine.Slots = 1 })[0]
		// During a load, one more request would wait inside the engine.
		n.Generate("m", "Hello")
		time.Sleep(5 * time.Second)

		clienttest.AskAll(t.Context(), n.HTTP(), n.URL(), clienttest.Mixed(6, "m", 100))
		time.Sleep(time.Second)
		if output := command(t, n, "requests", 0, "waiting, position 1", "waiting, position 5"); strings.Contains(output, "position 6") {
			t.Errorf("none runs:\n%s", output)
		}
	})
}

func TestANodeWithoutAnEngineSaysSoAndStillServes(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		n := c.New()
		n.StopEngine()
		n.Start()
		wantStatus(t, n.Ask("GET", "/api/v1/health", ""), 503, `"engine":"down"`)
		for path, want := range map[string]string{
			"/api/chat":            `{"error":"no node can serve this request, because no suitable engine is running`,
			"/v1/chat/completions": `{"error":{"message":"no node can serve this`,
			"/v1/messages":         `{"type":"error","error":{"type":"overloaded_error","message":"no node can serve this`,
		} {
			r := n.Ask("POST", path, `{"model":"m","messages":[{"role":"user","content":"x"}],"max_tokens":1}`)
			if r.Status != 503 || !strings.HasPrefix(r.Body, want) || r.Header.Get("Retry-After") == "" {
				t.Errorf("%s: %v", path, r)
			}
		}
		if r := n.Ask("GET", "/api/tags", ""); r.Status != 200 || r.Body != `{"models":[]}` {
			t.Errorf("tags: %v", r)
		}
		command(t, n, "status", 0, "ollama is not running")
	})
}

func TestTheOwnersHoursAndGamesKeepANodeOut(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		span := func(from, to time.Duration) string {
			return time.Now().Add(from).Format("15:04") + "-" + time.Now().Add(to).Format("15:04")
		}
		notDuring := func(hours string) clustertest.Option {
			return func(s *clustertest.Setup) { s.Config.Schedule.Availability.NotDuring = []string{hours} }
		}
		gaming := func(s *clustertest.Setup) {
			gpus := machinetest.Prints("GPU-1,A,8192,8000,3,40\nGPU-2,B,8192,900,90,70\n", nil)
			s.Machine = machinetest.New("c", "linux", "amd64", 64).Disk(500).Install("nvidia-smi", gpus).System()
			s.Config.Schedule.Availability.NotAboveGPUPercent = 50
		}
		hours := span(-2*time.Hour, 2*time.Hour)
		nodes := []*clustertest.Node{c.Add(notDuring(span(2*time.Hour, 4*time.Hour))), c.Add(notDuring(hours)), c.Add(gaming)}
		a := nodes[0]
		c.AwaitSettled()
		c.Load("m", nodes...)
		for _, n := range nodes {
			c.AwaitWithin(20*time.Second, n.Name+" to learn of the game", func() bool { return n.View().Node(nodes[2].ID()).Unavailable != "" })
			if onB, onC := n.Sees("b").Unavailable, n.Sees("c").Unavailable; !strings.Contains(onB, hours) || !strings.Contains(onC, "GPU") {
				t.Errorf("%s says %q of b, and %q of c", n.Name, onB, onC)
			}
			if why := n.Sees("a").Unavailable; why != "" {
				t.Errorf("a is out although its hours are others: %s", why)
			}
			for range 10 {
				wantServed(t, n, "m", a)
			}
		}
		command(t, a, "nodes", 0, "not during "+hours)
		explained := a.Ask("POST", "/api/v1/schedule/explain", `{"model":"m","prompt":"x"}`)
		if why := gjson.Get(explained.Body, `candidates.#(node=="b").why`).Str; !strings.Contains(why, "not during") {
			t.Errorf("explain says of a node that is out: %v", explained)
		}
	})
}

func TestDrainForAWhile(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		nodes := c.Start(2)
		a, b := nodes[0], nodes[1]
		command(t, b, "drain", 2, "one NODE")
		command(t, b, "drain --for 3h --copy", 2, "only one of the two")
		c.Load("m", b)
		command(t, b, "drain --for 3h", 0, "b is reserved for 3h")
		time.Sleep(10 * time.Second)
		command(t, a, "status", 0, "b: m:latest stays loaded, because it may be the owner's: `ollamamax stop m:latest")
		command(t, a, "nodes", 0, "reserved until")
		wantServed(t, b, "m", a)
		command(t, a, "drain b", 0, "draining b")
		command(t, a, "undrain b", 0, "b accepts requests again")
	})
}

func TestARevocationNamesTheNodesThatMissedIt(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		nodes := c.Start(3)
		a := nodes[0]
		command(t, a, "key create --name ann", 0, "omx_")
		command(t, a, "key create --name bob", 0, "omx_")
		nodes[2].PowerOff()
		command(t, a, "key revoke ann", 0, "has not reached c yet")
		command(t, a, "user remove bob", 0, "has not reached c yet")
	})
}

func TestAnAdminKeyThatCannotAdministerGetsAWarning(t *testing.T) {
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		a := c.Start(1)[0]
		command(t, a, "key create ann --role admin --models m", 0, "--all-models")
		command(t, a, "key create bob --models m", 0, "omx_")
		command(t, a, "key change bob --role admin", 0, "--all-models")
	})
}

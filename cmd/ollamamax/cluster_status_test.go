package main

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/api"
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
		wantField(t, n, "requests", "requests.#.place|#", "5")
		for position := 1; position <= 5; position++ {
			wantField(t, n, "requests", fmt.Sprintf("requests.#(place==%d).state", position), api.RequestWaiting)
		}
		newTranscript(t).grep(n, "requests", 0, " 5  ")
	})
}

func TestANodeWithoutAnEngineSaysSoAndStillServes(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		tr := newTranscript(t)
		n := c.New()
		n.StopEngine()
		n.Start()
		wantStatus(t, n.Ask("GET", "/api/v1/health", ""), 503, `"engine":"down"`)
		for _, path := range []string{"/api/chat", "/v1/chat/completions", "/v1/messages"} {
			r := n.Ask("POST", path, `{"model":"m","messages":[{"role":"user","content":"x"}],"max_tokens":1}`)
			tr.response("POST "+path, r, 503)
			if r.Header.Get("Retry-After") == "" {
				t.Errorf("%s: got %v, want a Retry-After header", path, r)
			}
		}
		if r := n.Ask("GET", "/api/tags", ""); r.Status != 200 || r.Body != `{"models":[]}` {
			t.Errorf("tags: %v", r)
		}
		tr.grep(n, "status", 0, "^a:")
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
		command(t, a, "nodes", 0, hours)
		explained := a.Ask("POST", "/api/v1/schedule/explain", `{"model":"m","prompt":"x"}`)
		if why := gjson.Get(explained.Body, `candidates.#(node=="b").why`).Str; !strings.Contains(why, hours) {
			t.Errorf("explain says of a node that is out: %v", explained)
		}
	})
}

func TestDrainForAWhile(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		tr := newTranscript(t)
		nodes := c.Start(2)
		a, b := nodes[0], nodes[1]
		tr.run(b, "drain", 2)
		tr.run(b, "drain --for 3h --copy", 2)
		c.Load("m", b)
		tr.run(b, "drain --for 3h", 0)
		time.Sleep(10 * time.Second)
		tr.grep(a, "status", 0, "^b:")
		tr.grep(a, "nodes", 0, "^b:")
		wantServed(t, b, "m", a)
		tr.run(a, "drain b", 0)
		tr.run(a, "undrain b", 0)
	})
}

func TestARevocationNamesTheNodesThatMissedIt(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		tr := newTranscript(t)
		nodes := c.Start(3)
		a := nodes[0]
		command(t, a, "key create --name ann", 0, "omx_")
		command(t, a, "key create --name bob", 0, "omx_")
		nodes[2].PowerOff()
		tr.run(a, "key revoke ann", 0)
		tr.run(a, "user remove bob", 0)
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

package main

import (
	"slices"
	"strings"
	"testing"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
)

// heldBy returns the names of the nodes that hold a model, as the asked node knows them.
func heldBy(asked *clustertest.Node, model string) string {
	var names []string
	for _, name := range gjson.Get(asked.Ask("GET", "/api/v1/models/"+model, "").Body, "replicas.#.node").Array() {
		names = append(names, name.Str)
	}
	slices.Sort(names)
	return strings.Join(names, " ")
}

func TestACopyIsMadeOnOneMachineAndADeletionKeepsWhatOthersHave(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		nodes := c.Start(3, clustertest.Only("b", clustertest.Models("m", "taken")), clustertest.Only("c", clustertest.Models()))
		a, b, empty := nodes[0], nodes[1], nodes[2]
		// wantHeld checks that the asked node shows a change at once, and the others after its next heartbeat.
		wantHeld := func(asked *clustertest.Node, model, want string) {
			t.Helper()
			if got := heldBy(asked, model); got != want {
				t.Errorf("%s sees %s on %q, want %q", asked.Name, model, got, want)
			}
			c.AwaitWithin(news, "all to see "+model+" on "+want, func() bool {
				return !slices.ContainsFunc(nodes, func(n *clustertest.Node) bool { return heldBy(n, model) != want })
			})
		}
		wantExactly := func(r clustertest.Response, status int, body string) {
			t.Helper()
			if r.Status != status || r.Body != body {
				t.Errorf("%v, want %d %s", r, status, body)
			}
		}
		remove := func(asked *clustertest.Node, model string) clustertest.Response {
			return asked.Ask("DELETE", "/api/delete", `{"model":"`+model+`"}`)
		}
		wantExactly(b.Ask("POST", "/api/copy", `{"source":"m","destination":"m2"}`), 200, "")
		wantHeld(b, "m2", "b")
		// The entry node does not hold the model. Another node makes the copy, and the client may delete it.
		wantExactly(empty.Ask("POST", "/api/copy", `{"source":"m","destination":"new"}`), 200, "")
		wantHeld(empty, "new", "a")
		wantExactly(remove(empty, "new"), 200, "")
		wantHeld(empty, "new", "")
		// No other node makes a copy whose name is some machine's, because it would be an original there.
		copied := empty.Ask("POST", "/api/copy", `{"source":"m","destination":"taken"}`)
		if holders := heldBy(a, "taken"); strings.Contains(holders, "a") {
			t.Errorf("got %v, and taken on %q, want none on a", copied, holders)
		}
		wantStatus(t, remove(empty, "m"), 409, "is not on this machine, and stays on a, b", "`ollamamax rm m --everywhere`")
		command(t, a, "rm m", 1, "nothing was deleted", "belongs to b")
		wantHeld(a, "m", "a b")
		wantExactly(remove(a, "m"), 200, "")
		wantHeld(a, "m", "b")
		wantExactly(remove(a, "nowhere"), 404, `{"error":"model 'nowhere' not found"}`)
		// An engine that cannot delete is an error.
		b.Engine.SetFault(enginetest.Fault{Kind: enginetest.FaultError500, Path: "/api/delete"})
		if r := remove(b, "m"); r.Status < 500 || !strings.Contains(r.Body, "the engine responded to /api/delete") {
			t.Errorf("delete that fails: %v", r)
		}
	})
}

func TestPlacingAModelOnANodeWithTooLittleMemoryWarns(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		tr := newTranscript(t)
		a := c.Add(func(s *clustertest.Setup) { s.Engine.Models[0].Size = 200e6 })
		small := c.Add(clustertest.Models(), func(s *clustertest.Setup) { s.Config.Node.Name, s.Config.Engine.Memory = "small", 100e6 })
		c.AwaitSettled()
		tr.run(a, "place m --nodes a", 0)
		tr.run(small, "place m --nodes a,small", 0)
	})
}

func TestModelsOfOneNameOnAnOllamaAndAnotherEngineAreShownAsAConflict(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		openAI := func(s *clustertest.Setup) { s.Engine.Kind, s.Config.Engine.Kind = enginetest.KindOpenAI, "openai" }
		nodes := c.Start(3, clustertest.Only("b", openAI), clustertest.Only("c", clustertest.Models()))
		wantField(t, nodes[2], "models", "models.0.conflict", "true")
		newTranscript(t).run(nodes[2], "models", 0)
	})
}

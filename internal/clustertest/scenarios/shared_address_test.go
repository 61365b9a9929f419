package scenarios

import (
	"net/http"
	"strings"
	"testing"

	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
)

// runBehindOneAddress runs a test with three nodes that have api.shared_address, and a registry that has m.
func runBehindOneAddress(t *testing.T, test func(t *testing.T, c *clustertest.Cluster, nodes []*clustertest.Node)) {
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		if _, err := enginetest.WriteModel(c.Registry().Dir, "m", 1<<20, 1); err != nil {
			t.Fatal(err)
		}
		test(t, c, c.Start(3, clustertest.Models(), func(s *clustertest.Setup) {
			s.Config.API.SharedAddress = true
			s.Config.API.OllamaListen = "127.0.0.1:11400"
			s.Config.Access.Mode = "open"
			s.Config.Models.Mirror = c.Registry().URL
			s.Engine.Folder = t.TempDir()
		}))
	})
}

// awaitManagedReplicas waits until all nodes see that many replicas of a model, and no original.
func awaitManagedReplicas(c *clustertest.Cluster, model, digest string, count int) {
	c.Await("the managed replicas of "+model, func() bool {
		for _, n := range c.Nodes() {
			replicas := n.View().Replicas(model)
			for _, r := range replicas {
				if !r.Model.Placed || (digest != "" && r.Model.Digest != digest) {
					return false
				}
			}
			if len(replicas) < count || (count == 0 && len(replicas) > 0) {
				return false
			}
		}
		return true
	})
}

func TestBehindASharedAddressAnyNodeChangesTheClustersModel(t *testing.T) {
	runBehindOneAddress(t, func(t *testing.T, c *clustertest.Cluster, nodes []*clustertest.Node) {
		send := func(node int, method, path, body string) {
			t.Helper()
			if r := nodes[node].Ask(method, path, body); r.Status != http.StatusOK || strings.Contains(r.Body, `"error"`) {
				t.Fatalf("%s on %s: got %d %s (%v), want success", path, nodes[node].Name, r.Status, r.Body, r.Err)
			}
		}
		if !nodes[0].Sees("b").SharedAddress {
			t.Error("a does not see b's shared address")
		}

		send(0, "POST", "/api/pull", `{"model":"m"}`)
		awaitManagedReplicas(c, "m", "", 2)

		newer, err := enginetest.WriteModel(c.Registry().Dir, "m", 1<<20, 2)
		if err != nil {
			t.Fatal(err)
		}
		send(1, "POST", "/api/pull", `{"model":"m"}`)
		awaitManagedReplicas(c, "m", newer, 2)

		for node, prompt := range []string{"first", "second", "third"} {
			before, _ := nodes[0].State().DesiredModel("mine")
			send(node, "POST", "/api/create", `{"model":"mine","from":"m","system":"`+prompt+`"}`)
			c.Await("the "+prompt+" version", func() bool { return nodes[0].State().Models["mine:latest"].Digest != before.Digest })
			awaitManagedReplicas(c, "mine", nodes[0].State().Models["mine:latest"].Digest, 2)
		}

		for node, model := range []string{"mine", "m"} {
			send(node, "DELETE", "/api/delete", `{"model":"`+model+`"}`)
			awaitManagedReplicas(c, model, "", 0)
		}
	})
}

func TestBehindASharedAddressOllamasPortAndTheOwnerStillSpeakForTheMachine(t *testing.T) {
	runBehindOneAddress(t, func(t *testing.T, c *clustertest.Cluster, nodes []*clustertest.Node) {
		a := nodes[0]
		pulled, err := a.HTTP().Post("http://127.0.0.1:11400/api/pull", "application/json", strings.NewReader(`{"model":"m","stream":false}`))
		if err != nil {
			t.Fatal(err)
		}
		pulled.Body.Close()
		c.Await("a is the source of two replicas", func() bool {
			return a.State().Models["m:latest"].Source == a.ID() && len(a.View().Replicas("m")) == 2
		})

		if r := a.Ask("DELETE", "/api/delete", `{"model":"m"}`); r.Status != http.StatusConflict {
			t.Errorf("a client's rm: got %d %s, want a conflict with a's original", r.Status, r.Body)
		}
		if r := a.Ask("DELETE", "/api/v1/models/m", ""); r.Status/100 != 2 {
			t.Errorf("the owner's rm: got %d %s, want success", r.Status, r.Body)
		}
		awaitManagedReplicas(c, "m", "", 0)
	})
}

package scenarios

import (
	"strings"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
)

func startWithRegistry(t *testing.T, c *clustertest.Cluster, size int, options ...clustertest.Option) []*clustertest.Node {
	for i, name := range []string{"m", "m:small", "big"} {
		if _, err := enginetest.WriteModel(c.Registry().Dir, name, 4<<20, uint64(i+1)); err != nil {
			t.Fatal(err)
		}
	}
	return c.Start(size, append([]clustertest.Option{func(s *clustertest.Setup) {
		s.Config.Models.Mirror = c.Registry().URL
		s.Engine.Folder = t.TempDir()
	}}, options...)...)
}

func typeNow(t *testing.T, n *clustertest.Node, path, body string) {
	t.Helper()
	method := "POST"
	if path == "/api/delete" {
		method = "DELETE"
	}
	r := n.Ask(method, path, body)
	t.Logf("%s %s %s: %d %s", n.View().SelfNode().Name, path, body, r.Status, r.Body[max(0, len(r.Body)-260):])
}

func typeAndRest(t *testing.T, n *clustertest.Node, path, body string) {
	t.Helper()
	typeNow(t, n, path, body)
	time.Sleep(40 * time.Second)
}

// createTwoVersions creates different models named test through the first two nodes.
func createTwoVersions(t *testing.T, n []*clustertest.Node) {
	t.Helper()
	typeAndRest(t, n[0], "/api/pull", `{"model":"m"}`)
	typeAndRest(t, n[0], "/api/create", `{"model":"test","from":"m","system":"A"}`)
	typeAndRest(t, n[1], "/api/create", `{"model":"test","from":"m","system":"B"}`)
}

func digestOn(n *clustertest.Node, name string) string {
	m, _ := n.View().SelfNode().Model(name + ":latest")
	return m.Digest
}

func wantWork(t *testing.T, n *clustertest.Node, name, work string) {
	t.Helper()
	if got := digestOn(n, name); work == "" || got != work {
		t.Errorf("the creator's node has %.8q, want its work %.8q", got, work)
	}
}

func TestARepeatedDeletionLeavesAnotherMachinesCreatedModel(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		n := startWithRegistry(t, c, 2)
		createTwoVersions(t, n)
		work := digestOn(n[1], "test")
		for range 2 {
			typeAndRest(t, n[0], "/api/delete", `{"model":"test"}`)
			wantWork(t, n[1], "test", work)
		}
	})
}

func TestDeletingAPulledModelLeavesACreatedOneOfThatName(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		n := startWithRegistry(t, c, 2, func(s *clustertest.Setup) {
			s.Config.Models.Bandwidth = 64 << 10
			s.Config.Models.Replicas = 1
		})
		typeAndRest(t, n[0], "/api/pull", `{"model":"m"}`)
		typeAndRest(t, n[1], "/api/pull", `{"model":"big"}`)
		typeAndRest(t, n[1], "/api/create", `{"model":"m","from":"big","system":"B"}`)
		work := digestOn(n[1], "m")
		t.Logf("a has %.8s", digestOn(n[0], "m"))
		typeAndRest(t, n[0], "/api/delete", `{"model":"m"}`)
		wantWork(t, n[1], "m", work)
	})
}

func TestADeletionWhileOllamaIsDownLeavesAnotherMachinesCreatedModel(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		n := startWithRegistry(t, c, 2)
		createTwoVersions(t, n)
		work := digestOn(n[1], "test")
		n[0].StopEngine()
		time.Sleep(time.Minute)
		typeAndRest(t, n[0], "/api/delete", `{"model":"test"}`)
		n[0].StartEngine()
		time.Sleep(time.Minute)
		t.Logf("a has %.8q", digestOn(n[0], "test"))
		wantWork(t, n[1], "test", work)
	})
}

func TestACreateThatChangesNothingHereChangesNothingElsewhere(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		n := startWithRegistry(t, c, 3, func(s *clustertest.Setup) { s.Config.Models.Replicas = 3 })
		createTwoVersions(t, n)
		was := digestOn(n[2], "test")
		typeAndRest(t, n[0], "/api/create", `{"model":"test","from":"m","system":"A"}`)
		if got := digestOn(n[2], "test"); got != was {
			t.Errorf("c went from %.8s to %.8s", was, got)
		}
	})
}

func TestACreateShowsTheProgressOfCopyingItsBase(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		n := startWithRegistry(t, c, 2, func(s *clustertest.Setup) {
			s.Config.Models.Bandwidth = 64 << 10
			s.Config.Models.Replicas = 1
		})
		typeAndRest(t, n[1], "/api/pull", `{"model":"m"}`)
		r := n[0].Ask("POST", "/api/create", `{"model":"test","from":"m","system":"A"}`)
		endsOnce := strings.Count(r.Body, "success") == 1 && strings.HasSuffix(strings.TrimSpace(r.Body), `"success"}`)
		if !strings.Contains(r.Body, `"completed"`) || !endsOnce {
			t.Errorf("got %q, want progress and then success", r.Body)
		}
	})
}

func TestACreatedModelIsKeptEvenIfItsNodeHadAReplicaOfItAlready(t *testing.T) {
	for _, replicas := range []cluster.Replicas{1, 2} {
		t.Run(replicas.String(), func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				n := startWithRegistry(t, c, 2, func(s *clustertest.Setup) { s.Config.Models.Replicas = replicas })
				typeAndRest(t, n[0], "/api/pull", `{"model":"m"}`)
				for _, entry := range n {
					typeAndRest(t, entry, "/api/create", `{"model":"test","from":"m","system":"A"}`)
				}
				work := digestOn(n[1], "test")

				typeAndRest(t, n[0], "/api/create", `{"model":"test","from":"m","system":"B"}`)
				wantWork(t, n[1], "test", work)
			})
		})
	}
}

func TestACreateWhoseBaseIsOfflineNamesTheNodeAndThePull(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		n := startWithRegistry(t, c, 2, hadTheModel(t, "b"))
		n[1].PowerOff()
		time.Sleep(time.Minute)

		r := expect(t, 503, n[0].Ask("POST", "/api/create", `{"model":"test","from":"m","stream":false}`))
		if !strings.Contains(r.Body, "only on b") || !strings.Contains(r.Body, "ollama pull m") {
			t.Errorf("got %v, want the node and the command", r)
		}
	})
}

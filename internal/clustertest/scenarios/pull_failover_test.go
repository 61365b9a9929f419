package scenarios

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
	"github.com/ollamamax/ollamamax/internal/fault/health"
	"github.com/ollamamax/ollamamax/internal/models/registrytest"
)

const (
	slowModelSize = 24 << 20
	slowPiece     = 4 << 20
	slowRate      = 1 << 20 // bytes a second
)

// slowPull is a client's pull of a model that takes 24 s to download.
type slowPull struct {
	downloader *clustertest.Node
	done       chan struct{}
	response   clustertest.Response // once done is closed
}

// beginSlowPull returns when one node has downloaded a third of the model, with or without being the leader.
func beginSlowPull(t *testing.T, c *clustertest.Cluster, size int, replicas cluster.Replicas, byLeader bool) *slowPull {
	t.Helper()
	if _, err := enginetest.WriteModel(c.Registry().Dir, "big", slowModelSize, 1); err != nil {
		t.Fatal(err)
	}
	c.Registry().Set(registrytest.Faults{BytesPerSecond: slowRate})
	c.Start(size, func(s *clustertest.Setup) {
		s.Config.Models.Mirror = c.Registry().URL
		s.Engine.Folder = t.TempDir()
	})
	p := &slowPull{downloader: c.Followers()[0], done: make(chan struct{})}
	if byLeader {
		p.downloader = c.Leader()
	}
	others := slices.DeleteFunc(c.Nodes(), func(n *clustertest.Node) bool { return n == p.downloader })
	entry := others[len(others)-1]

	// The downloader begins alone, so that it gets the lease.
	change := func(method, route, body string) {
		if r := entry.Ask(method, "/api/v1/models/big/"+route, body); r.Status/100 != 2 {
			t.Fatal(r)
		}
	}
	change("POST", "download", fmt.Sprintf(`{"nodes":[%q]}`, p.downloader.ID()))
	c.Await("the download", func() bool { return c.Registry().Total() > slowRate })
	change("PUT", "placement", fmt.Sprintf(`{"nodes":[],"replicas":%d}`, replicas))
	go func() {
		defer close(p.done)
		p.response = entry.Ask("POST", "/api/pull", `{"model":"big"}`)
	}()
	c.Await("a third of the model", func() bool { return c.Registry().Total() > slowModelSize/3 })
	return p
}

// await waits for the success of the pull. It returns the longest time in which the registry sent nothing.
func (p *slowPull) await(t *testing.T, c *clustertest.Cluster) (stall time.Duration) {
	t.Helper()
	sent, since := c.Registry().Total(), time.Now()
	for {
		select {
		case <-time.After(100 * time.Millisecond):
			stall = max(stall, time.Since(since))
			if now := c.Registry().Total(); now > sent {
				sent, since = now, time.Now()
			}
		case <-p.done:
			if !strings.HasSuffix(p.response.Body, `{"status":"success"}`+"\n") {
				t.Fatal(p.response)
			}
			return stall
		}
	}
}

func TestAnotherNodeTakesOverTheDownloadOfADeadOne(t *testing.T) {
	deaths := []struct {
		name    string
		die     func(*clustertest.Node)
		noticed time.Duration
	}{
		{"killed", (*clustertest.Node).Kill, health.DeadAfterBreak},
		{"powered off", (*clustertest.Node).PowerOff, health.DeadAfter},
	}
	for _, row := range []struct {
		name     string
		nodes    int
		replicas cluster.Replicas
		byLeader bool
	}{
		{"a follower", 3, 2, false},
		{"the leader", 3, 2, true},
		{"one of three replicas", 3, 3, false},
		{"the only replica", 3, 1, false},
		{"the only replica, on the leader", 3, 1, true},
		{"the only voter", 2, 2, true},
	} {
		for _, death := range deaths {
			t.Run(row.name+" is "+death.name, func(t *testing.T) {
				simulate(t, func(t *testing.T, c *clustertest.Cluster) {
					p := beginSlowPull(t, c, row.nodes, row.replicas, row.byLeader)
					name := p.downloader.View().SelfNode().Name
					death.die(p.downloader)
					stall := p.await(t, c)
					sent := c.Registry().Total()
					t.Logf("the pull stalled for %v, and the registry sent %d MiB", stall, sent>>20)

					const takeOver = 10 * time.Second // with an election, and the new leader's wait for leases
					if limit := death.noticed + takeOver; stall > limit {
						t.Errorf("the pull stalled for %v, want at most %v", stall, limit)
					}
					lost := int64(slowPiece) // the piece that was arriving
					if row.replicas == 1 {
						lost = slowModelSize / 3 // nobody has copied anything
					}
					const buffered = 2 << 20 // in the connection to the dead node
					if sent > slowModelSize+lost+buffered {
						t.Errorf("the registry sent %d MiB", sent>>20)
					}
					if !strings.Contains(p.response.Body, "node "+name+" is offline, so another node takes over") {
						t.Errorf("the client was not told: %v", p.response)
					}
				})
			})
		}
	}
}

func TestANodeThatIsSilentForAMomentKeepsItsDownload(t *testing.T) {
	for name, byLeader := range map[string]bool{"a follower": false, "the leader": true} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				p := beginSlowPull(t, c, 3, 2, byLeader)
				p.downloader.Isolate()
				time.Sleep(8 * time.Second)
				p.downloader.Rejoin()
				p.await(t, c)
				said := p.response.Body
				if sent := c.Registry().Total(); sent > slowModelSize+slowRate || strings.Contains(said, "offline") {
					t.Errorf("the registry sent %d MiB, and the client read:\n%s", sent>>20, said)
				}
			})
		})
	}
}

// No registry has the model, so the copy must wait for its only source.
func TestACopySurvivesARestartOfItsOnlySource(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		nodes := c.Start(2, func(s *clustertest.Setup) {
			s.Config.Models.Mirror = c.Registry().URL
			s.Config.Models.Bandwidth = slowRate
			s.Engine.Folder = t.TempDir()
		}, clustertest.Only("b", func(s *clustertest.Setup) {
			if _, err := enginetest.WriteModel(s.Engine.Folder, "mine", slowModelSize, 1); err != nil {
				t.Fatal(err)
			}
		}))
		a, b := nodes[0], nodes[1]
		pulled := make(chan clustertest.Response)
		go func() { pulled <- a.Ask("POST", "/api/pull", `{"model":"mine"}`) }()
		time.Sleep(10 * time.Second)
		b.Kill()
		time.Sleep(20 * time.Second)
		b.Restart()
		r := <-pulled
		if _, there := a.View().SelfNode().Model("mine:latest"); !there || strings.Contains(a.Log(), "will retry") {
			t.Error(r)
		}
	})
}

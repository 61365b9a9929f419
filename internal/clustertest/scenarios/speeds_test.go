package scenarios

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/datadir"
	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
)

// startWithOneFast starts three nodes with the model loaded, of which one is five times as fast. It returns the entry node.
func startWithOneFast(c *clustertest.Cluster, fast string) *clustertest.Node {
	labelled := func(s *clustertest.Setup) { s.Config.Node.Labels = map[string]string{"name": s.Config.Node.Name} }
	nodes := c.Start(3, labelled, tokenGap(100*time.Millisecond), clustertest.Only(fast, tokenGap(20*time.Millisecond)))
	c.Load("m", nodes...)
	return nodes[0]
}

// measureAll sends one request through the entry node to each node of startWithOneFast.
func measureAll(t *testing.T, c *clustertest.Cluster, entry *clustertest.Node) {
	t.Helper()
	for _, n := range c.Nodes() {
		servedBy(t, n.Name, order(t, entry, "measure-"+n.Name, 30, "X-Require-Label", "name="+n.Name).wait())
	}
}

// restartAll ends all nodes before it starts any, so that none can learn a speed from another one's memory.
func restartAll(c *clustertest.Cluster, end func(*clustertest.Node)) {
	var ending sync.WaitGroup
	for _, n := range c.Nodes() {
		ending.Go(func() { end(n) })
	}
	ending.Wait()
	for _, n := range c.Nodes() {
		n.Start()
	}
	c.AwaitSettled()
}

func TestTheFirstRequestAfterARestartGoesToTheFastestNode(t *testing.T) {
	t.Parallel()
	for name, row := range map[string]struct {
		fast string
		idle time.Duration
		end  func(*clustertest.Node)
	}{
		"stopped at once":       {"b", 0, (*clustertest.Node).Stop},
		"killed a minute later": {"c", time.Minute, (*clustertest.Node).Kill},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				entry := startWithOneFast(c, row.fast)
				measureAll(t, c, entry)
				for range 2 { // a run without requests must not lose the speeds
					time.Sleep(row.idle)
					restartAll(c, row.end)
				}
				servedBy(t, row.fast, order(t, entry, "first", 30).wait())
			})
		})
	}
}

func TestADamagedFileOfSpeedsIsReplaced(t *testing.T) {
	t.Parallel()
	for name, damage := range map[string]func([]byte) []byte{
		"truncated":       func(good []byte) []byte { return good[:len(good)/2] },
		"a flipped digit": func(good []byte) []byte { return bytes.Replace(good, []byte(`"token":0`), []byte(`"token":1`), 1) },
		"empty":           func([]byte) []byte { return nil },
		"garbage":         func([]byte) []byte { return bytes.Repeat([]byte("\x00\xff{["), 1000) },
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				entry := startWithOneFast(c, "c")
				measureAll(t, c, entry)
				entry.Stop()
				file := filepath.Join(entry.Config.Node.DataDir, datadir.Speeds)
				good, err := os.ReadFile(file)
				if err != nil {
					t.Fatal(err)
				}
				if err := os.WriteFile(file, damage(good), 0o600); err != nil {
					t.Fatal(err)
				}
				entry.Start()
				c.AwaitSettled()
				measureAll(t, c, entry)

				restartAll(c, (*clustertest.Node).Stop)
				servedBy(t, "c", order(t, entry, "first", 30).wait())
				if warnings := logLines(entry.Log(), "WARN", datadir.Speeds); warnings != 1 {
					t.Errorf("%d warnings about the file, want one", warnings)
				}
			})
		})
	}
}

// loadsIn gives the engine a model of 5 GB, which takes that long to load.
func loadsIn(load time.Duration) clustertest.Option {
	return func(s *clustertest.Setup) { s.Engine.LoadTime, s.Engine.Models[0].Size = load, 5e9 }
}

// expectWorkToMoveAfterOneLoad adds a node that is ten times as fast as one of oneSlot, and needs 40 s to load the model.
func expectWorkToMoveAfterOneLoad(t *testing.T, c *clustertest.Cluster, entry *clustertest.Node) {
	t.Helper()
	fast := c.Start(1, slots(1), tokenGap(10*time.Millisecond), loadsIn(40*time.Second))[0]
	for i := range 30 {
		r := expect(t, 200, order(t, entry, fmt.Sprint("before-", i), 300).wait())
		t.Logf("%s responded in %v", r.Node, r.Took)
		if r.Node == fast.Name {
			break
		}
		time.Sleep(5 * time.Second)
	}
	if stats := fast.Engine.Stats(); stats.Loads != 1 || stats.Cancelled != 0 {
		t.Errorf("the fast node began %d loads, and %d of its requests were cancelled, want 1 and 0", stats.Loads, stats.Cancelled)
	}
	for i := range 5 {
		servedBy(t, fast.Name, order(t, entry, fmt.Sprint("after-", i), 300).wait())
	}
}

func TestAHedgeDoesNotAbortALongLoadOnAFasterNode(t *testing.T) {
	t.Parallel()
	for name, knownLoad := range map[string]time.Duration{"an equal disk": 40 * time.Second, "a slower disk": 5 * time.Second} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				entry := c.Start(1, slots(1), tokenGap(100*time.Millisecond), loadsIn(knownLoad))[0]
				expect(t, 200, entry.Generate("m", "shows how long a load takes"))
				expectWorkToMoveAfterOneLoad(t, c, entry)
			})
		})
	}
}

func TestAHedgeDoesNotAbortALoadOfUnknownLength(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		expectWorkToMoveAfterOneLoad(t, c, oneSlot(c, loadsIn(40*time.Second)))
	})
}

func TestANodeThatWasSlowWhenFirstMeasuredGetsTheWorkWithinTwoMinutes(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		nodes := c.Start(2, slots(1), tokenGap(50*time.Millisecond), clustertest.Only("b", tokenGap(20*time.Millisecond)))
		entry, gaming := nodes[0], nodes[1]
		c.Load("m", entry) // an engine that its owner has just used gets no probe
		asked := 0
		ask := func() clustertest.Response {
			time.Sleep(2 * time.Second)
			asked++
			return expect(t, 200, order(t, entry, fmt.Sprint(asked), 30).wait())
		}
		gaming.Engine.SetFault(enginetest.Fault{Kind: enginetest.FaultSlow, Delay: 80 * time.Millisecond})
		c.Await("a measurement during the game", func() bool {
			servedBy(t, entry.Name, ask())
			return gaming.Engine.Stats().PromptTokens > 0
		})
		for range 5 {
			servedBy(t, entry.Name, ask())
		}

		gaming.Engine.SetFault(enginetest.Fault{})
		c.AwaitWithin(2*time.Minute, "a request after the game", func() bool { return ask().Node == gaming.Name })
		for range 5 {
			servedBy(t, gaming.Name, ask())
		}
	})
}

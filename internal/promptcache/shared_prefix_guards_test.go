package promptcache

import (
	"slices"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

func revokeAnn(s *cluster.State) { s.Keys = map[string]cluster.Key{"bob": {}} }

func TestTheSharedFileServesOnlyItsKeyOnAllNodesUntilThatIsRevoked(t *testing.T) {
	inWorld(t, func(w *world, m ...*machine) {
		a, b := m[0], m[1]
		for _, each := range m {
			each.with(func() { each.forwardOnly, each.tellsSo = true, true })
		}
		a.reads(6, session(2, 2))
		a.send("ann", session(3, 2))
		time.Sleep(2 * time.Minute)
		if ways := b.Saved(turnOf("bob", session(8, 1))); len(ways) > 0 {
			t.Errorf("another key is offered %v", ways)
		}
		if got := b.send("bob", session(8, 1)); got.read != 5 {
			t.Errorf("another key has %d messages read", got.read)
		}
		w.settle()
		b.unload()
		b.reads(1, session(4, 1))
		w.changeState(revokeAnn)
		w.settle()
		a.has(0)
		b.has(1)
	}, Default(), Default())
}

func TestTheSharedBeginningIsNotProcessedAfterARevocationOrADrain(t *testing.T) {
	for name, change := range map[string]func(*cluster.State){
		"revoked": revokeAnn,
		"drained": func(s *cluster.State) { s.Members = map[cluster.NodeID]cluster.Member{"a": {Draining: true}} },
	} {
		t.Run(name, func(t *testing.T) {
			afterTwoSessions(t, func(a *machine) {
				time.Sleep(5 * time.Second)
				a.changeState(change)
				time.Sleep(time.Hour)
				if a.idleReads > 0 {
					t.Errorf("the engine has processed it in %d steps", a.idleReads)
				}
			})
		})
	}
}

func TestTheSharedBeginningComesAfterALateSave(t *testing.T) {
	// With half of the daily limit used, a save waits longer than shareAfter.
	cfg := changed(func(c *Config) { c.DailyWrites = 24 * messageSize })
	alone(t, cfg, func(a *machine) {
		a.with(func() { a.forwardOnly, a.tellsSo = true, true })
		a.reads(6, session(2, 2))
		a.send("ann", session(3, 2))
		time.Sleep(15 * time.Second)
		a.has(2)
		a.send("bob", session(9, 2))
		time.Sleep(5 * time.Minute)
		if !slices.ContainsFunc(a.store.all(), func(f *File) bool { return f.Owner == "bob" }) {
			t.Error("bob's conversation was not saved")
		}
		if got := a.send("bob", session(9, 3)); got.read != 1 {
			t.Errorf("bob's next turn has %d messages read, want 1", got.read)
		}
	})
}

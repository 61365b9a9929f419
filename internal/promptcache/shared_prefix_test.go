package promptcache

import (
	"testing"
	"time"
)

// session returns a conversation that begins with the four messages of an agent's system prompt.
func session(name uint64, length int) []uint64 { return append(chat(1, 4), chat(name, length)...) }

// afterTwoSessions runs a test when a model that cannot roll back has served two sessions.
func afterTwoSessions(t *testing.T, test func(a *machine)) {
	t.Helper()
	alone(t, Default(), func(a *machine) {
		a.with(func() { a.forwardOnly, a.tellsSo = true, true })
		a.reads(6, session(2, 2))
		a.send("ann", session(3, 2))
		test(a)
	})
}

func TestANewSessionStartsWithTheSharedBeginning(t *testing.T) {
	afterTwoSessions(t, func(a *machine) {
		time.Sleep(2 * time.Minute)
		a.has(3)
		reads := a.idleReads
		a.reads(1, session(2, 3)) // its slot was overwritten
		for name := range uint64(3) {
			a.unload()
			a.reads(1, session(4+name, 1))
			time.Sleep(2 * shareEvery)
		}
		if a.idleReads != reads {
			t.Error("the beginning was processed again")
		}
		a.unload()
		if got := a.send("bob", session(9, 1)); got.read != 5 {
			t.Errorf("another key has %d messages read", got.read)
		}
	})
}

func TestARequestDoesNotWaitForTheSharedBeginning(t *testing.T) {
	afterTwoSessions(t, func(a *machine) {
		time.Sleep(shareAfter + 5*time.Second)
		leave := a.Enter(a.t.Context(), "", "m:latest", nil)
		time.Sleep(time.Millisecond)
		a.with(func() {
			if a.idleReads == 0 || a.loaded.busy {
				t.Errorf("after %d steps, the runner is busy: %v", a.idleReads, a.loaded.busy)
			}
		})
		leave()
		time.Sleep(2 * time.Minute)
		a.has(3)
	})
}

func TestTheSharedBeginningIsNotProcessedOnABusyEngineOrAnUnloadedModel(t *testing.T) {
	for _, unloaded := range []bool{false, true} {
		afterTwoSessions(t, func(a *machine) {
			time.Sleep(time.Second)
			if unloaded {
				a.unload()
			}
			for range 100 {
				a.Enter(a.t.Context(), "", "m:latest", nil)()
				time.Sleep(shareAfter / 2)
			}
			time.Sleep(time.Hour)
			if a.idleReads > 0 || a.loads > 1 {
				t.Errorf("%d steps and %d loads", a.idleReads, a.loads)
			}
		})
	}
}

func TestSessionsThatOverwriteEachOtherAreRestored(t *testing.T) {
	alone(t, Default(), func(a *machine) {
		a.reads(6, session(2, 2))
		a.reads(2, session(3, 2))
		a.reads(1, session(2, 3))
		a.reads(1, session(3, 3))
		if a.idleReads > 0 {
			t.Error("a model that can go back needs no shared file")
		}
	})
}

func TestTheSharedBeginningDoesNotOverwriteAnUnsavedConversation(t *testing.T) {
	afterTwoSessions(t, func(a *machine) {
		time.Sleep(time.Second)
		a.Configure(changed(func(c *Config) { c.DailyWrites = 13 * messageSize })) // the two sessions have used it up
		a.send("ann", session(3, 4))
		time.Sleep(2 * time.Minute)
		a.reads(1, session(3, 5))
	})
}

package schedule

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

func TestABurstWaitsForTheGPUsFirstLoadUnlessItsSlotsAreKnownToBeTooFew(t *testing.T) {
	for _, tc := range []struct {
		name      string
		slots     int
		otherVRAM int64
		usesOther bool
	}{
		{name: "unknown slots beside a CPU"},
		{name: "one slot beside a CPU", slots: 1, usesOther: true},
		{name: "unknown slots beside a GPU", otherVRAM: 12e9, usesOther: true},
	} {
		synctest.Test(t, func(t *testing.T) {
			pc := withGPU("self", 12e9)
			pc.Models[0].Slots = tc.slots
			s := scheduler(t, Default(), pc, withGPU("other", tc.otherVRAM))
			for range 6 {
				go s.Acquire(t.Context(), prompt(400), nil)
				synctest.Wait()
			}

			if got := statsOn(s, "other", "m:latest").busy; (got > 0) != tc.usesOther {
				t.Errorf("%s: the other node got %d of 6 requests; want any: %t", tc.name, got, tc.usesOther)
			}
		})
	}
}

func TestASmallModelAvoidsAGPUThatHasOnlyItsHeadroomLeft(t *testing.T) {
	for taken, want := range map[int64]string{5e9: "self", 6.5e9: "other"} {
		pc, other := withGPU("self", 8e9), withGPU("other", 8e9)
		pc.Models[0].Size = 1e9
		other.Models[0].Size = 1e9
		pc.Loaded = []cluster.Loaded{{Name: "chat", Size: taken, VRAM: taken}}

		s := scheduler(t, Default(), pc, other)
		s.Restore([]Speed{
			{Node: pc.ID, Model: "m:latest", Token: 0.020, Prefill: 0.002},
			{Node: other.ID, Model: "m:latest", Token: 0.022, Prefill: 0.002},
		})
		if got := s.Explain(prompt(400)).Chosen; got != want {
			t.Errorf("with %d bytes of 8 GB taken: got the node %q, want %q", taken, got, want)
		}
	}
}

func TestAPinnedModelIsReloadedAtOnceForALargerWindowOnTheEntryNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		pc := withWindow(withGPU("self", 12e9), 16384)
		keepInVRAM(pc, "m", 2*keptForever)
		s := afterAnEviction(t, pc, withGPU("other", 12e9), 0.2)

		command := prompt(400)
		command.NumCtx = 8192
		began := time.Now()
		lease, err := s.Acquire(t.Context(), command, nil)
		if err != nil {
			t.Fatal(err)
		}
		if waited := time.Since(began); lease.Node.ID != "self" || waited > 0 {
			t.Errorf("got the node %s after %v, want self at once", lease.Node.ID, waited)
		}
	})
}

func TestOnlyConversationsThatHaveLastedPayForALoadBesideFreeSlots(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := scheduler(t, Default(), slots(running(withGPU("self", 12e9), 10e9), 4), slots(withGPU("other", 12e9), 4))
		s.Restore([]Speed{
			{Node: "self", Model: "m:latest", Token: 0.03, Prefill: 0.0005, Load: 20},
			{Node: "other", Model: "m:latest", Token: 0.03, Prefill: 0.0005, Load: 20},
		})
		s.conversations.continuedAt = time.Now()

		// Three agents take their turns side by side.
		prefixes := make([][]cluster.Prefix, 3)
		firstMove := 0
		for turn := 1; turn <= horizon && firstMove == 0; turn++ {
			var leases []*cluster.Lease
			for agent := range prefixes {
				r := prompt(longPrompt + 1000*turn)
				prefixes[agent] = append(prefixes[agent], cluster.Prefix{Digest: uint64(100*agent + turn), Bytes: r.PromptBytes})
				r.Prefix = prefixes[agent]
				lease, err := s.Acquire(t.Context(), r, nil)
				if err != nil {
					t.Fatal(err)
				}
				leases = append(leases, lease)
			}

			time.Sleep(6 * time.Second)
			for _, lease := range leases {
				lease.Done(cluster.Outcome{Result: cluster.Answered})
				if lease.Node.ID == "other" {
					firstMove = turn
				}
			}
		}

		if firstMove < 2 {
			t.Errorf("got the second load in turn %d (0 is never), want it in turns 2 to %d", firstMove, horizon)
		}
	})
}

func TestTheNextTurnsAreEstimatedWithTheEnginesOwnContention(t *testing.T) {
	for contention, want := range map[float64]float64{0: 4, 0.5: 8, 1: 16} {
		tenants := slices.Repeat([]tenant{{conversation: &conversation{}, weight: 1}}, 4)
		if got, _ := (pace{response: 1, slots: 4, contention: contention}).turnTimes(tenants); got != want {
			t.Errorf("with a contention of %v: got %v s for four turns of 1 s, want %v s", contention, got, want)
		}
	}
}

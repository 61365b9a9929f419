package heartbeat

import (
	"bytes"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/mesh"
)

func TestChangesComeWithTheHeartbeatOrElseTheEntryIsPulled(t *testing.T) {
	for name, tc := range map[string]struct {
		changes []byte
		refuses bool
		want    string
		pulls   int
	}{
		"small":     {changes: []byte("part"), want: "1 1-2 part", pulls: 1},
		"too large": {changes: make([]byte, maxChanges+1), want: "1 2 whole", pulls: 2},
		"not taken": {changes: []byte("part"), refuses: true, want: "1 2 whole", pulls: 2},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				nodes := beating(t, mesh.NewMemory(), "a", "b")
				a, b := nodes["a"], nodes["b"]
				a.set(func() { a.refuses = tc.refuses })
				b.set(func() { b.version, b.entry, b.changes = 2, []byte("whole"), tc.changes })
				for _, wait := range []time.Duration{100 * time.Millisecond, 3 * time.Second} {
					settle(wait)
					if got, pulls := a.entryOf("b"), with(a, func() int { return a.pulls["b"] }); got != tc.want || pulls != tc.pulls {
						t.Errorf("after %v: %q by %d pulls, want %q by %d", wait, got, pulls, tc.want, tc.pulls)
					}
				}
			})
		})
	}
}

func TestOnlyWhoIsToHearOfSomethingGetsAnEarlyHeartbeat(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := beating(t, mesh.NewMemory(), "a", "b", "c")
		settle(100 * time.Millisecond)
		b, c := nodes["b"].beatsOf("a"), nodes["c"].beatsOf("a")
		nodes["a"].hb.MembersChanged()
		nodes["a"].hb.NotifyPeers([]cluster.NodeID{"b"})
		synctest.Wait()
		if b, c = nodes["b"].beatsOf("a")-b, nodes["c"].beatsOf("a")-c; b != 1 || c != 0 {
			t.Errorf("b got %d heartbeats and c got %d, want 1 and 0", b, c)
		}
	})
}

func TestChangesThatAreCutOrTooLargeAreAnError(t *testing.T) {
	whole := changes{7, []byte("part")}.append(nil)
	if c, err := readChanges(bytes.NewReader(whole)); err != nil || c.since != 7 || string(c.data) != "part" {
		t.Errorf("got %+v, %v", c, err)
	}
	for _, data := range [][]byte{whole[:5], whole[:len(whole)-1], changes{7, make([]byte, maxChanges+1)}.append(nil)} {
		if _, err := readChanges(bytes.NewReader(data)); err == nil {
			t.Errorf("%d bytes were taken", len(data))
		}
	}
}

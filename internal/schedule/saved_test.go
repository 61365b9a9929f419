package schedule

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

func TestATurnGoesWhereItsFileIsSoonest(t *testing.T) {
	for _, c := range []struct {
		a, b     time.Duration // to get the file there
		chosen   cluster.NodeID
		restores bool
	}{{ms, time.Second, "a", true}, {time.Second, ms, "b", true}, {time.Hour, time.Second, "b", true}, {time.Hour, time.Hour, "", false}} {
		synctest.Test(t, func(t *testing.T) {
			s, r := twoHomes(t), talk(1, 2, 3, 4, 5)
			r.Saved = []cluster.Saved{
				{For: cluster.EngineID{Node: "a"}, From: "a", Bytes: 16000, Takes: c.a}, {For: cluster.EngineID{Node: "b"}, From: "a", Bytes: 16000, Takes: c.b},
			}
			if got := s.Explain(r).Candidates[1].Restores; strings.Contains(got, "4000 tokens from the disk of a") != c.restores {
				t.Errorf("%+v: explain says %q", c, got)
			}
			if got := takeTurn(t, s, r, 0).Node.ID; c.restores && got != c.chosen {
				t.Errorf("%+v: it goes to %s", c, got)
			}
		})
	}
}

func TestARestoreTeachesNoSpeedAndIsExplained(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := twoHomes(t)
		id := takeTurn(t, s, talk(1, 2, 3), 0).ID()
		before, r := s.Reading(id, "m:latest"), talk(1, 2, 3, 4, 5)
		lease, err := s.Acquire(t.Context(), r, nil)
		if err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
		lease.Done(cluster.Outcome{Result: cluster.Answered, First: time.Minute, MeanGap: ms, PromptTokens: 5000, CachedTokens: 3000, OutputTokens: 9,
			Restored: &cluster.Restored{Tokens: 3000, From: "b", Saved: 2 * time.Second}})
		shown := s.Explain(r).Conversations
		if after := s.Reading(id, "m:latest"); after != before || before == 0 || len(shown) != 1 || !strings.Contains(shown[0].Restored, "saved about 2s") {
			t.Errorf("a token took %v s, now %v s; explain has %+v", before, after, shown)
		}
	})
}

package failover

import (
	"slices"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

var (
	a, b, c = cluster.EngineID{Node: "a"}, cluster.EngineID{Node: "b"}, cluster.EngineID{Node: "c"}
	noon    = time.Date(2026, 1, 1, 12, 0, 0, 0, time.UTC)
)

func TestAnEnginesBackoffDoublesAndHonorsRetryAfter(t *testing.T) {
	var tried Tried
	for _, step := range []struct{ least, want time.Duration }{{0, FirstBackoff}, {0, 2 * FirstBackoff}, {time.Minute, time.Minute}, {0, 8 * FirstBackoff}} {
		tried.BackOff(a, noon, step.least)
		if got := tried.BackoffEnd(a).Sub(noon); got != step.want {
			t.Errorf("paused for %v, want %v", got, step.want)
		}
	}
}

func TestARetryAvoidsAllEnginesAndAResumeOnlyThoseInBackoff(t *testing.T) {
	var tried Tried
	tried.Add(a)
	tried.BackOff(b, noon, 0)
	tried.Ban(c, noon)
	later := noon.Add(time.Hour)
	check := func(what string, got []cluster.EngineID, want ...cluster.EngineID) {
		t.Helper()
		if !slices.Equal(got, want) {
			t.Errorf("%s: got %v, want %v", what, got, want)
		}
	}
	check("all", tried.All(), a, b, c)
	check("paused", tried.InBackoff(noon), b, c)
	check("paused later", tried.InBackoff(later), c)
	tried.BackOffAgain(later)
	check("paused again", tried.InBackoff(later), b, c)
	check("after that pause", tried.InBackoff(later.Add(FirstBackoff)), c)
}

package window

import (
	"testing"
	"time"
)

func TestAWindowLeavesRoomForAModelThatHasEvictedIt(t *testing.T) {
	evictedBy := func(size int64, ago time.Duration) change {
		return func(f *Facts) {
			grown := f.Loaded
			f.Loaded = 0
			f.FollowRivals(grown, size*gib, now.Add(-ago), now)
		}
	}
	small := evictedBy(1, 0)
	type facts = []change
	for name, tc := range map[string]struct {
		facts        facts
		prompt, want int
	}{
		"after it has expired":           {facts{unloaded}, 7000, 14336},
		"a small model":                  {facts{small, busy(1)}, 7000, 11264},
		"one that is idle":               {facts{small}, 7000, 11264},
		"one that is long gone":          {facts{evictedBy(1, time.Hour)}, 7000, 14336},
		"one that never fits":            {facts{evictedBy(5, 0), busy(5)}, 7000, 14336},
		"in unknown VRAM":                {facts{vram(0), small, busy(1)}, 7000, 11264},
		"after a second eviction":        {facts{small, loaded(11264, Fitted), small}, 7000, 9216},
		"before the small model is back": {facts{small, loaded(11264, Fitted)}, 9000, 11264},
		"a longer prompt":                {facts{small, loaded(11264, Fitted), busy(1)}, 11_500, 13312},
		"after growth has evicted it":    {facts{small, loaded(11264, Evicted), loaded(11264, Fitted), busy(1)}, 11_500, 13312},
		"a prompt that leaves no room":   {facts{small, loaded(11264, Fitted), busy(1)}, 15_000, 21504},
		"beside a third, busy model":     {facts{small, loaded(11264, Fitted), busy(2)}, 15_000, 21504},
		"when both clearly fit":          {facts{vram(12), small, busy(1)}, 7000, 16384},
	} {
		f := factsWith(append(facts{vram(8), loaded(14336, Fitted)}, tc.facts...)...)
		if got := Decide(f, prompt(tc.prompt), now).Tokens; got != tc.want {
			t.Errorf("%s: %d tokens get a window of %d, want %d", name, tc.prompt, got, tc.want)
		}
	}
}

func TestAWindowBesideARivalHoldsTheResponseThatTheClientAllows(t *testing.T) {
	for _, tc := range []struct{ evictedAt, loaded, output, want int }{
		{12288, 0, 0, 10240},
		{12288, 0, 4000, 11264},
		{12288, 0, 32_000, 11264},
		{12288, 10240, 4000, 11264},
		{9216, 0, 4000, 14336},
	} {
		f := factsWith(vram(8), loaded(14336, Fitted), unloaded)
		f.FollowRivals(tc.evictedAt, gib, now, now)
		f.Loaded = tc.loaded

		need := prompt(7000)
		need.Output = tc.output
		if got := Decide(f, need, now).Tokens; got != tc.want {
			t.Errorf("%+v: got a window of %d, want %d", tc, got, tc.want)
		}
	}
}

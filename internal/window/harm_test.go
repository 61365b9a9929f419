package window

import "testing"

func TestAWindowThatHasFittedIsNoLongerBlamedForACrash(t *testing.T) {
	for name, tc := range map[string]struct {
		fitted int
		blamed bool
	}{
		"the same window": {fitted: 16384},
		"a larger one":    {fitted: 32768},
		"a smaller one":   {fitted: 8192, blamed: true},
	} {
		f := factsWith(loaded(16384, Crashed), loaded(tc.fitted, Fitted))
		if blamed := f.Has(16384, Crashed); blamed != tc.blamed {
			t.Errorf("after %s has fitted, the crash counts: %t", name, blamed)
		}
	}
}

func TestHarmLimitsAModelToTheLargestSmallerWindowThatHasWorked(t *testing.T) {
	for harm, result := range map[string]Result{"a crash": Crashed, "an eviction": Evicted} {
		for name, tc := range map[string]struct{ fitted, want int }{
			"more than half has worked": {fitted: 24576, want: 24576},
			"less than half has worked": {fitted: 8192, want: 16384},
		} {
			f := factsWith(pinned(1), loaded(tc.fitted, Fitted), loaded(32768, result))
			if got := Decide(f, prompt(30_000), now).Tokens; got != tc.want {
				t.Errorf("%s, and %s: the window has %d tokens, want %d", harm, name, got, tc.want)
			}
		}
	}
}

func TestAWindowThatHasWorkedBesidePinnedModelsOutweighsAnEviction(t *testing.T) {
	coexisted := func(f *Facts) {
		f.Samples = Record(f.Samples, Sample{Tokens: 16384, Result: Coexisted, Beside: 2 * gib, At: now})
	}
	evicted := loaded(16384, Evicted)
	for name, tc := range map[string]struct {
		facts []change
		want  int
	}{
		"without that evidence":        {[]change{evicted, pinned(2)}, 8192},
		"beside the same model":        {[]change{evicted, coexisted, pinned(2)}, 16384},
		"after it has evicted it anew": {[]change{evicted, coexisted, evicted, pinned(2)}, 16384},
		"beside a larger model":        {[]change{evicted, coexisted, pinned(3)}, 8192},
		"beside a busy model":          {[]change{evicted, busy(2)}, 32768},
		"after a later crash":          {[]change{evicted, coexisted, loaded(16384, Crashed), pinned(2)}, 8192},
	} {
		if got := Decide(factsWith(tc.facts...), prompt(15_000), now).Tokens; got != tc.want {
			t.Errorf("%s: the window has %d tokens, want %d", name, got, tc.want)
		}
	}
}

func TestAWindowThatHasFailedIsNotSharedWithARequestThatStillTriesIt(t *testing.T) {
	f := factsWith(loaded(17408, Failed))
	f.Loaded = 17408
	if got := Decide(f, prompt(10_000), now).Tokens; got >= 17408 {
		t.Errorf("the window has %d tokens, want fewer than the 17408 that have failed", got)
	}
}

package cluster

import (
	"slices"
	"testing"
)

func TestTheBarFromReservesIsStoredAmongThePatterns(t *testing.T) {
	for _, models := range [][]string{nil, {"*"}, {"llama*"}, {"*", "qwen3"}} {
		for _, barred := range []bool{false, true} {
			stored := JoinBar(models, barred)
			if got, is := SplitBar(stored); is != barred || !slices.Equal(got, models) {
				t.Errorf("%q, barred %v comes back as %q, %v", models, barred, got, is)
			}
			if why := (Person{Name: "ann", Role: User, Models: stored}).malformed(); why != "" {
				t.Errorf("%q: %s", stored, why)
			}
			for _, name := range []string{"llama3", "hf.co/a/b:q4"} { // as an older node reads the key
				if (Caller{Models: stored}).MayUse(name) != (Caller{Models: models}).MayUse(name) {
					t.Errorf("the bar in %q changes the right to %s", stored, name)
				}
			}
		}
	}
}

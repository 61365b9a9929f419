package gateway

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestThinkingWithoutToolsBeginsAgainOnlyBesideAFrozenRunner(t *testing.T) {
	thinks := func(n int, word string) []timed {
		return times(n, timed{wordTime, `{"model":"m","message":{"role":"assistant","content":"","thinking":"` + word + `"},"done":false}` + "\n"})
	}
	frozen, end := []timed{{0, ""}}, []timed{{0, chatEnd + "}\n"}}
	late := func(after time.Duration) []timed { return []timed{{after, wordsFrom(0, 1)[0].text}} }
	slowly := times(50, timed{time.Second, thinks(1, "b")[0].text})
	for name, tc := range map[string]struct {
		first, later []timed
		thinking     string
		within       time.Duration
	}{
		"frozen in the thinking": {
			slices.Concat(thinks(20, "a"), frozen), slices.Concat(thinks(3, "b"), late(0), end),
			strings.Repeat("a", 20) + "\n\nbbb", 5 * time.Second,
		},
		"a pause throws no thinking away": {
			slices.Concat(thinks(20, "a"), late(10*time.Second), end), slices.Concat(slowly, end),
			strings.Repeat("a", 20), 11 * time.Second,
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				h, _ := scriptedOllamas(t, tc.first, tc.later)
				began, body := time.Now(), `{"model":"m","messages":[{"role":"user","content":"x"}]}`
				got := listen(t, "/api/chat", do(h, "POST", "/api/chat", body, "X-Deadline", "1h").Body.String())
				if got.thinking != tc.thinking || got.ends != 1 || time.Since(began) > tc.within {
					t.Errorf("after %v: %+v", time.Since(began), got)
				}
			})
		})
	}
}

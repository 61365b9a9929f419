package ledger

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// story returns a prompt for the response "story", at a node that has lost all others.
func story(l *Ledger) *Response {
	return &Response{ledger: l, name: "story", isLost: func(context.Context, cluster.NodeID) bool { return true }}
}

// starts reports whether a prompt may go to an engine.
func starts(r *Response, c cluster.Caller) bool {
	_, err := r.Begin(context.Background(), c, "")
	if err == nil {
		_, err = r.Check(c, "")
	}
	return err == nil
}

// generates reports whether a prompt of 100 tokens is served.
func generates(r *Response, c cluster.Caller, tokens int64) bool {
	if !starts(r, c) {
		return false
	}
	r.End(c, "", "m", cluster.Spent{PromptTokens: 100, OutputTokens: tokens})
	return true
}

func tell(name cluster.NodeID, from *Ledger, to ...*Ledger) {
	news := from.changes(time.Now())
	for _, l := range to {
		l.Receive(name, news)
	}
}

func TestALostResponseIsTakenOverOnce(t *testing.T) {
	alice := limited("1/d")
	for name, tc := range map[string]struct {
		before func(b, c *Ledger, next *Response)
		free   bool // the next prompt at b
	}{
		"its node is lost": {func(*Ledger, *Ledger, *Response) {}, true},
		"its node lives": {func(_, _ *Ledger, next *Response) {
			next.isLost = func(context.Context, cluster.NodeID) bool { return false }
		}, false},
		"another response":      {func(_, _ *Ledger, next *Response) { next.name = "poem" }, false},
		"too late":              {func(*Ledger, *Ledger, *Response) { time.Sleep(handoverTime) }, false},
		"after counting tokens": {func(b, _ *Ledger, _ *Response) { generates(story(b), alice, 1) }, true},
		"after it was resumed":  {func(b, _ *Ledger, _ *Response) { generates(story(b), alice, 2) }, false},
		"while it is resumed":   {func(b, _ *Ledger, _ *Response) { starts(story(b), alice) }, false},
		"resumed elsewhere": {func(b, c *Ledger, _ *Response) {
			generates(story(c), alice, 2)
			tell("c", c, b)
		}, false},
		"the second node is lost too": {func(b, c *Ledger, _ *Response) {
			starts(story(c), alice)
			tell("c", c, b)
		}, true},
		"token by token": {func(b, _ *Ledger, _ *Response) {
			for range handoverPrompts {
				generates(story(b), alice, 1)
			}
		}, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			a, b, c := open(t, t.TempDir(), Config{}), open(t, t.TempDir(), Config{}), open(t, t.TempDir(), Config{})
			starts(story(a), alice)
			tell("a", a, b, c)
			next := story(b)
			tc.before(b, c, next)
			if got := generates(next, alice, 20); got != tc.free {
				t.Errorf("%s: served is %v", name, got)
			}
			key, now := b.accounts["key k"], time.Now()
			sum := [3]int64{key.usedToday(cluster.LimitedRequests, now), key.usedToday(cluster.LimitedTokens, now), key.running(now)}
			if tc.free && sum != [3]int64{1, 120, 0} {
				t.Errorf("%s: counted %+v", name, sum)
			}
		})
	}
}

func TestOnlyAResponseThatHadBegunIsResumedPastATokenQuota(t *testing.T) {
	for _, stage := range []Stage{queued, generating, "ended"} {
		synctest.Test(t, func(t *testing.T) {
			a, b, alice := open(t, t.TempDir(), Config{}), open(t, t.TempDir(), Config{}), limited("50 tokens/d")
			switch stage {
			case queued:
				_, _ = story(a).Begin(t.Context(), alice, "")
			case generating:
				starts(story(a), alice)
			default:
				generates(story(a), alice, 20)
			}
			b.End(alice, "", "m", cluster.Spent{OutputTokens: 50})
			tell("a", a, b)
			if got := starts(story(b), alice); got != (stage == generating) {
				t.Errorf("%s: resumed is %v", stage, got)
			}
		})
	}
}

func TestANodeTakesOverItsOwnResponseAfterACrash(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir, alice := t.TempDir(), limited("1/d")
		l := open(t, dir, Config{})
		starts(story(l), alice)
		l.saveAll()
		again := open(t, dir, Config{})
		first := generates(story(again), alice, 20)
		second := generates(story(again), alice, 20)
		if !first || second {
			t.Errorf("served: %v, then %v", first, second)
		}
	})
}

func TestAResponseThatHadBegunSurvivesASecondLossInTheQueue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b, c := open(t, t.TempDir(), Config{}), open(t, t.TempDir(), Config{}), open(t, t.TempDir(), Config{})
		alice := limited("50 tokens/d")
		starts(story(a), alice)
		tell("a", a, b, c)
		_, _ = story(b).Begin(t.Context(), alice, "")
		tell("b", b, c)
		c.End(alice, "", "m", cluster.Spent{OutputTokens: 50})
		if !starts(story(c), alice) {
			t.Error("the quota has cut off the response")
		}
	})
}

package ledger

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

const client = "192.0.2.1"

// send sends a prompt of ten tokens, and reports whether it was admitted.
func send(t *testing.T, l *Ledger, c cluster.Caller) bool {
	_, err := l.Begin(t.Context(), c, client)
	if err == nil {
		l.End(c, client, "m", cluster.Spent{OutputTokens: 10})
	}
	return err == nil
}

// runningLedgers is threeLedgers until the test ends. Their last saves are over before their folders are deleted.
func runningLedgers(t *testing.T) [3]*Ledger {
	all := threeLedgers(t.Context(), t, Config{})
	t.Cleanup(synctest.Wait)
	return all
}

func TestAQuotaCountsWhatWasUsedBeforeItWasSet(t *testing.T) {
	for _, quota := range []string{"3/d", "30 tokens/d"} {
		limits := limited(quota).Limits
		for name, tc := range map[string]struct {
			before, after cluster.Caller
			cfg           Config
		}{
			"of a key":     {before: limited(), after: limited(quota)},
			"of a user":    {before: limited(), after: cluster.Caller{User: "alice", Key: "other"}, cfg: Config{User: limits}},
			"of a client":  {cfg: Config{Address: limits}},
			"of a new key": {before: limited(), after: cluster.Caller{User: "alice", Key: "new", FirstKey: "k", Limits: limits}},
		} {
			synctest.Test(t, func(t *testing.T) {
				all := runningLedgers(t)
				for _, l := range all {
					send(t, l, tc.before)
				}
				time.Sleep(time.Hour)

				for _, l := range all {
					l.Configure(tc.cfg)
				}
				time.Sleep(2 * broadcastEvery)
				for i, l := range all {
					if send(t, l, tc.after) {
						t.Errorf("the quota %s %s: node %d admits a fourth prompt, want a refusal", quota, name, i)
					}
				}
			})
		}
	}
}

func TestTheMeterReadsWhatTheRefusalReads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir, cfg := t.TempDir(), Config{User: limited("100 tokens/d").Limits}
		l := open(t, dir, cfg)
		send(t, l, limited())
		send(t, l, cluster.Caller{User: "alice", Key: "second", FirstKey: "k"})
		l.Receive("other", map[string]Counts{"key k": {Day: dayOf(time.Now()), Requests: 1}})
		l.saveAll()

		restarted := open(t, dir, cfg)
		key := cluster.Key{User: "alice", ID: "third", FirstID: "k", Limits: limited("60/m", "3/d").Limits}
		got := restarted.Quotas([]cluster.Key{key})
		if len(got) != 2 || got[0].Key != "third" || got[0].Used != 3 || got[1].Key != "" || got[1].Used != 20 {
			t.Errorf("got %+v, want 3 requests of the key and 20 tokens of its user", got)
		}
		if send(t, restarted, cluster.Caller{User: "alice", Key: "third", FirstKey: "k", Limits: key.Limits}) {
			t.Error("a key that was rotated twice got a fourth prompt, want a refusal")
		}
	})
}

func TestARotatedKeyAlsoCountsUnderItsPresentID(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, rotated := open(t, t.TempDir(), Config{}), limited("2/d")
		rotated.FirstKey = "first"
		send(t, l, rotated)
		if got := l.changes(time.Now())["key k"].Requests; got != 1 {
			t.Errorf("the other nodes are told of %d requests, want 1", got)
		}

		l.Receive("other", map[string]Counts{"key k": {Day: dayOf(time.Now()), Requests: 1}})
		if send(t, l, rotated) {
			t.Error("got a third prompt, want a refusal")
		}
	})
}

func TestNodesDoNotTellEachOtherOfClientsWithoutLimits(t *testing.T) {
	l := open(t, t.TempDir(), Config{})
	send(t, l, cluster.Caller{})
	if changes, totals := l.changes(time.Now()), l.totals(time.Now()); len(changes)+len(totals) > 0 || l.unsaved.Load() {
		t.Errorf("got the messages %v and %v, and a save: %t; want none", changes, totals, l.unsaved.Load())
	}
}

func TestUseWithoutARateLimitIsNoDebtWhenItIsSetAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		all := runningLedgers(t)
		for _, l := range all {
			send(t, l, limited("6/m"))
		}
		time.Sleep(time.Minute)
		for range 100 {
			send(t, all[0], limited())
		}
		time.Sleep(time.Second)

		for i, l := range all {
			if !send(t, l, limited("6/m")) {
				t.Errorf("node %d refuses the first prompt under the new limit, want it admitted", i)
			}
		}
	})
}

func TestTheResetSaysHowLongTheNextRequestWaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, alice := open(t, t.TempDir(), Config{}), limited("3/m")
		send(t, l, alice)
		send(t, l, alice)
		time.Sleep(time.Second)

		quota, err := l.Begin(t.Context(), alice, client)
		if err != nil || quota.Remaining != 0 || quota.Reset.Round(time.Millisecond) != 19*time.Second {
			t.Errorf("got %+v and %v, want nothing left for 19 s", quota, err)
		}
	})
}

func TestAClockThatJumpsOverMidnightAndBackFreesNoQuota(t *testing.T) {
	for name, tc := range map[string]struct {
		days []int // of the admitted prompts, and lastly of one that must be refused
	}{
		"a day ahead and back":     {[]int{0, 1, 0}},
		"a year ahead and back":    {[]int{0, 0, 365, 0}},
		"a day back":               {[]int{1, 1, 0}},
		"a day back, and on again": {[]int{1, 0, 1, 1}},
	} {
		l := open(t, t.TempDir(), Config{})
		holders := l.holders(limited("2/d"), client)
		for i, day := range tc.days {
			_, _, err := l.admit(holders, time.Time{}, time.Now().AddDate(0, 0, day))
			if isLast := i == len(tc.days)-1; (err != nil) != isLast {
				t.Errorf("%s: prompt %d got %v, want only the last one refused", name, i+1, err)
			}
		}
	}
}

func TestANodeWhoseClockIsPastMidnightStillCounts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, today := open(t, t.TempDir(), Config{}), dayOf(time.Now())
		l.Receive("ahead", map[string]Counts{"key k": {Day: today, Requests: 1}})
		l.Receive("ahead", map[string]Counts{"key k": {Day: today + 1, Requests: 1}})
		if send(t, l, limited("2/d")) {
			t.Error("got a third prompt, want a refusal")
		}

		time.Sleep(cluster.PerDay)
		if !send(t, l, limited("2/d")) || send(t, l, limited("2/d")) {
			t.Error("on the next day, want exactly one more prompt admitted")
		}
	})
}

func TestANodeThatStartsWithAnOldClockKeepsTodaysCounts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir, realTime := t.TempDir(), time.Now().AddDate(1, 0, 0)
		l := open(t, dir, Config{})
		holders := l.holders(limited("1/d"), client)
		if _, _, err := l.admit(holders, time.Time{}, realTime); err != nil {
			t.Fatal(err)
		}
		if err := l.saveCounts(realTime); err != nil {
			t.Fatal(err)
		}

		if _, _, err := open(t, dir, Config{}).admit(holders, time.Time{}, realTime); err == nil {
			t.Error("got a second prompt once the clock was set, want a refusal")
		}
	})
}

package ledger

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

func nodeName() string { return "node" }

func open(t *testing.T, dir string, cfg Config) *Ledger {
	t.Helper()
	l, err := Open(cfg, dir, nodeName, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	return l
}

// threeLedgers returns the ledgers of three nodes, which tell each other what was used until ctx ends.
func threeLedgers(ctx context.Context, t *testing.T, cfg Config) (all [3]*Ledger) {
	t.Helper()
	for i := range all {
		all[i] = open(t, t.TempDir(), cfg)
	}
	for i, l := range all {
		go func() {
			// Real machines do not tell each other their use at the same instant. Then neither would know what the other has just used.
			time.Sleep(time.Duration(i) * 150 * time.Millisecond)
			l.Run(ctx, func(used map[string]Counts) {
				for j, other := range all {
					if j != i {
						other.Receive(cluster.NodeID(fmt.Sprint(i)), used)
					}
				}
			})
		}()
	}
	return all
}

func limited(texts ...string) cluster.Caller {
	c := cluster.Caller{User: "alice", Key: "k"}
	for _, text := range texts {
		l, err := cluster.ParseLimit(text)
		if err != nil {
			panic(err)
		}
		c.Limits = append(c.Limits, l)
	}
	return c
}

func TestALimitHoldsForTheClusterAndIsSharedFairly(t *testing.T) {
	for _, clients := range []int{1, 20} {
		synctest.Test(t, func(t *testing.T) {
			ctx, stop := context.WithCancel(t.Context())
			all, alice := threeLedgers(ctx, t, Config{}), limited("600/m")
			ends := time.Now().Add(time.Minute)
			passed := make(chan int, 3*clients)
			for i := range 3 * clients {
				go func() {
					n := 0
					for time.Now().Before(ends) {
						_, err := all[i%3].Begin(t.Context(), alice, "")
						if err == nil {
							all[i%3].End(alice, "", "m", cluster.Spent{})
							if time.Now().Before(ends) {
								n++
							}
						} else if !errors.As(err, new(*cluster.LimitError)) {
							t.Error(err)
						}
						time.Sleep(10 * time.Millisecond)
					}
					passed <- n
				}()
			}
			sum, least, most := 0, 1_000_000, 0
			for range 3 * clients {
				n := <-passed
				sum, least, most = sum+n, min(least, n), max(most, n)
			}
			t.Logf("%d clients on each of three nodes: %d passed in a minute, %d to %d each", clients, sum, least, most)
			if sum < 540 || sum > 660 {
				t.Errorf("%d passed", sum)
			}
			if clients == 1 && least*10 < most*7 {
				t.Errorf("one had %d, another %d", least, most)
			}
			stop()
			synctest.Wait()
		})
	}
}

func TestNobodyStarvesAtANodeWithALowLevel(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, stop := context.WithCancel(t.Context())
		all, alice := threeLedgers(ctx, t, Config{}), limited("600/m")
		begin := func(l *Ledger) bool {
			_, err := l.Begin(t.Context(), alice, "")
			if err == nil {
				l.End(alice, "", "m", cluster.Spent{})
			}
			return err == nil
		}
		for range 200 { // this node has admitted too much: its level is far below the others'
			begin(all[0])
		}
		all[0].mu.Lock()
		all[0].accounts["key k"].buckets[cluster.LimitedRequests].level = -100
		all[0].mu.Unlock()
		ends, passed := time.Now().Add(time.Minute), make(chan int, 3)
		for _, l := range all {
			go func() {
				n := 0
				for time.Now().Before(ends) {
					if begin(l) {
						n++
					}
					time.Sleep(10 * time.Millisecond)
				}
				passed <- n
			}()
		}
		got := []int{<-passed, <-passed, <-passed}
		slices.Sort(got)
		t.Logf("passed in a minute: %v", got)
		if sum := got[0] + got[1] + got[2]; got[0] < 100 || sum < 540 || sum > 660 {
			t.Errorf("passed: %v", got)
		}
		stop()
		synctest.Wait()
	})
}

func TestUseWithinTheLimitIsNeverDelayed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, stop := context.WithCancel(t.Context())
		all, alice := threeLedgers(ctx, t, Config{}), limited("60/m", "100k tokens/m", "3 streams")
		for i := range 100 { // as many as the limit allows, at changing nodes, some at the same time
			began := time.Now()
			if _, err := all[i%3].Begin(t.Context(), alice, ""); err != nil {
				t.Fatalf("request %d: %v", i, err)
			}
			if waited := time.Since(began); waited > 0 {
				t.Errorf("request %d waited %s", i, waited)
			}
			time.AfterFunc(1500*time.Millisecond, func() { all[i%3].End(alice, "", "m", cluster.Spent{PromptTokens: 1000, OutputTokens: 500}) })
			time.Sleep(time.Second)
		}
		time.Sleep(time.Minute)
		stop()
		synctest.Wait()
	})
}

func TestABurstWithinTheLimitWaitsInsteadOfFailing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, stop := context.WithCancel(t.Context())
		all, alice := threeLedgers(ctx, t, Config{}), limited("200/m")
		var slowest time.Duration
		for range 12 { // 120 a minute
			waited := make(chan time.Duration, 20)
			for i := range 20 {
				go func() {
					began := time.Now()
					if _, err := all[i%3].Begin(t.Context(), alice, ""); err != nil {
						t.Error(err)
					} else {
						all[i%3].End(alice, "", "m", cluster.Spent{})
					}
					waited <- time.Since(began)
				}()
			}
			for range 20 {
				slowest = max(slowest, <-waited)
			}
			time.Sleep(10 * time.Second)
		}
		if slowest > 10*time.Second {
			t.Errorf("a prompt waited %s", slowest)
		}
		t.Logf("the slowest waited %s", slowest)
		stop()
		synctest.Wait()
	})
}

func TestStreamsTokensAndDaysAreLimitedToo(t *testing.T) {
	testenv.Tier(t, "long")
	synctest.Test(t, func(t *testing.T) {
		ctx, stop := context.WithCancel(t.Context())
		all := threeLedgers(ctx, t, Config{})
		refused := func(what string, at int, c cluster.Caller) *cluster.LimitError {
			t.Helper()
			_, err := all[at].Begin(t.Context(), c, "")
			var e *cluster.LimitError
			if !errors.As(err, &e) {
				t.Fatalf("%s: %v", what, err)
			}
			return e
		}
		begin := func(at int, c cluster.Caller) {
			t.Helper()
			if _, err := all[at].Begin(t.Context(), c, ""); err != nil {
				t.Fatal(err)
			}
		}
		streams := limited("2 streams")
		begin(0, streams)
		begin(1, streams)
		time.Sleep(time.Minute) // long responses
		if e := refused("a third stream", 2, streams); e.Error() != "this API key of alice has reached the concurrency limit of 2 streams" {
			t.Error(e)
		}
		all[0].End(streams, "", "m", cluster.Spent{})
		time.Sleep(time.Second)
		begin(2, streams)

		tokens := limited("6000 tokens/m")
		tokens.Key = "tokens"
		begin(0, tokens)
		all[0].End(tokens, "", "m", cluster.Spent{PromptTokens: 4000, OutputTokens: 1100})
		time.Sleep(time.Second)
		if e := refused("more tokens", 0, tokens); e.Reset < 30*time.Second || e.Reset > 40*time.Second {
			t.Errorf("5,100 tokens of 6,000 a minute were used, and the next may come in %s", e.Reset)
		}
		time.Sleep(36 * time.Second)
		begin(0, tokens)

		day := limited("3/d")
		day.Key = "day"
		for i := range 3 {
			begin(i, day)
			all[i].End(day, "", "m", cluster.Spent{})
		}
		time.Sleep(time.Second)
		if e := refused("a fourth", 1, day); e.Reset != 24*time.Hour-time.Since(time.Now().Truncate(24*time.Hour)) {
			t.Errorf("more comes in %s", e.Reset)
		}
		restarted := open(t, t.TempDir(), Config{})
		go restarted.Run(ctx, func(map[string]Counts) {})
		for i, l := range all {
			go func() {
				time.Sleep(2 * time.Minute)
				restarted.Receive(cluster.NodeID(fmt.Sprint(i)), l.changes(time.Now().Add(resendTotalsEvery)))
			}()
		}
		time.Sleep(3 * time.Minute)
		if _, err := restarted.Begin(t.Context(), day, ""); err == nil {
			t.Error("a node that started later admits more than the limit")
		}
		time.Sleep(24 * time.Hour)
		begin(1, day)
		stop()
		synctest.Wait()
	})
}

func TestTheConfigurationLimitsAddressesAndUsers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		one := limited("1/d").Limits
		l := open(t, t.TempDir(), Config{User: one, Address: one})
		for _, tc := range []struct {
			c       cluster.Caller
			address string
			passes  bool
		}{
			{cluster.Caller{}, "192.0.2.1", true},
			{cluster.Caller{}, "192.0.2.1", false},
			{cluster.Caller{}, "192.0.2.2", true},
			{cluster.Caller{User: "alice", Key: "a"}, "192.0.2.1", true},
			{cluster.Caller{User: "alice", Key: "b"}, "192.0.2.1", false},
			{cluster.Caller{User: "bob", Key: "c"}, "192.0.2.1", true},
			{cluster.Caller{Key: "machine"}, "127.0.0.1", true},
			{cluster.Caller{Key: "machine"}, "127.0.0.1", true},
		} {
			if _, err := l.Begin(t.Context(), tc.c, tc.address); (err == nil) != tc.passes {
				t.Errorf("%+v at %s: %v", tc.c, tc.address, err)
			}
		}
	})
}

func TestUsageIsKeptByDayAndSurvivesARestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir, alice := t.TempDir(), limited("3/d")
		use := func(l *Ledger, tokens int64) error {
			_, err := l.Begin(t.Context(), alice, "")
			if err == nil {
				l.End(alice, "", "m:latest", cluster.Spent{PromptTokens: tokens, OutputTokens: 1, Took: time.Second})
			}
			return err
		}
		run := func(use func(*Ledger)) *Ledger {
			l := open(t, dir, Config{})
			ctx, stop := context.WithCancel(t.Context())
			ended := make(chan struct{})
			go func() { l.Run(ctx, func(map[string]Counts) {}); close(ended) }()
			use(l)
			stop()
			<-ended
			return l
		}
		run(func(l *Ledger) {
			for range 2 {
				if err := use(l, 10); err != nil {
					t.Error(err)
				}
			}
		})
		l := run(func(l *Ledger) {
			if err := use(l, 10); err != nil {
				t.Error(err)
			}
			if err := use(l, 10); err == nil {
				t.Error("after a restart, a fourth request passes a limit of three")
			}
			time.Sleep(24 * time.Hour)
			if err := use(l, 5); err != nil {
				t.Error(err)
			}
		})
		got := l.Usage(2)
		want := []api.Usage{
			{Day: "2000-01-02", User: "alice", Key: "k", Model: "m:latest", Requests: 1, PromptTokens: 5, OutputTokens: 1, Took: api.Duration(time.Second)},
			{Day: "2000-01-01", User: "alice", Key: "k", Model: "m:latest", Requests: 3, PromptTokens: 30, OutputTokens: 3, Took: api.Duration(3 * time.Second)},
		}
		if diff := cmp.Diff(want, Sum(got)); diff != "" {
			t.Error(diff)
		}
		if today := l.Usage(1); len(today) != 1 {
			t.Errorf("today: %v", today)
		}
		if two := Sum(append(got, got...)); two[1].Requests != 6 || got[1].Requests+got[0].Requests != 4 {
			t.Errorf("of two nodes: %+v, and before %+v", two, got)
		}
	})
}

func TestUsageSurvivesWrongClocksFullDisksAndDamage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir, alice := t.TempDir(), limited()
		l := open(t, dir, Config{})
		use := func(at time.Time) { l.addUsage(alice, "", "m", cluster.Spent{}, at) }
		requests := func() (n int64) {
			for _, u := range l.Usage(3) {
				n += u.Requests
			}
			return n
		}
		today := time.Now()
		for range 5 {
			use(today)
		}
		use(today.Add(24 * time.Hour)) // the clock is wrong for a moment
		if err := l.saveUsage(today); err != nil {
			t.Error(err)
		}
		use(today)
		if err := os.Rename(dir, dir+"-gone"); err != nil { // nothing can be written
			t.Fatal(err)
		}
		if err := l.saveUsage(today.Add(24 * time.Hour)); err == nil {
			t.Error("save could not write, but returns no error")
		}
		if err := os.Rename(dir+"-gone", dir); err != nil {
			t.Fatal(err)
		}
		time.Sleep(24 * time.Hour)
		use(time.Now())
		if err := l.saveUsage(time.Now()); err != nil || requests() != 8 {
			t.Errorf("%d of 8 requests are there, %v", requests(), err)
		}
		if err := os.WriteFile(l.usageFile(dateOf(today)), []byte(`[{"day":`), 0o600); err != nil {
			t.Fatal(err)
		}
		if requests() != 2 {
			t.Errorf("beside a damaged day %d requests are there", requests())
		}
		if _, err := os.Stat(l.usageFile(dateOf(today)) + ".damaged"); err != nil {
			t.Error(err)
		}
	})
}

func TestRefusedRequestsDoNotPushChangesOutOfTheAudit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := open(t, t.TempDir(), Config{})
		change := func(user string) {
			l.Record(api.AuditEntry{User: user, Key: "k", Action: "POST /api/pull", Status: 200})
		}
		change("alice")
		for range 10_000 {
			l.Record(api.AuditEntry{From: "192.0.2.1", Action: "GET /api/v1/nodes", Status: 401, Refused: true})
			l.Record(api.AuditEntry{From: "192.0.2.1", Action: "POST /api/v1/invitations/accept", Status: 200})
			l.Record(api.AuditEntry{User: "eve", Key: "e", Action: "POST /api/pull", Status: 403, Refused: true})
		}
		file, _ := l.auditFiles()
		f, err := os.OpenFile(file, os.O_APPEND|os.O_WRONLY, 0o600)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := f.WriteString(`{"at":"2026-`); err != nil || f.Close() != nil { // a crash
			t.Fatal(err)
		}
		change("bob")
		changes, err := l.Audit(false)
		has := func(all []api.AuditEntry, user string) bool {
			return slices.ContainsFunc(all, func(e api.AuditEntry) bool { return e.User == user })
		}
		if err != nil || len(changes) > 102 || !has(changes, "alice") || !has(changes, "bob") {
			t.Errorf("%d changes %v", len(changes), err)
		}
		if refused, err := l.Audit(true); err != nil || len(refused) > 200 || !has(refused, "eve") || !has(refused, "") {
			t.Errorf("%d refusals %v", len(refused), err)
		}
	})
}

// BenchmarkLedger measures how much time limits and counting add to a request.
func BenchmarkLedger(b *testing.B) {
	l, err := Open(Config{}, b.TempDir(), nodeName, slog.New(slog.DiscardHandler))
	if err != nil {
		b.Fatal(err)
	}
	alice := limited("1000M/m", "1000M tokens/m", "1000M/d", "1000 streams")
	for b.Loop() {
		if _, err := l.Begin(b.Context(), alice, "192.0.2.1"); err != nil {
			b.Fatal(err)
		}
		l.End(alice, "192.0.2.1", "m:latest", cluster.Spent{OutputTokens: 1})
	}
}

func TestARefusalAfterAWaitNamesTheHolderOfTheLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		limits := limited("600/m").Limits
		l := open(t, t.TempDir(), Config{User: limits})
		setLevel := func(level float64) {
			l.mu.Lock()
			defer l.mu.Unlock()
			l.account("user alice", time.Now()).bucketFor(limits[0], time.Now()).level = level
		}
		setLevel(0)
		time.AfterFunc(time.Millisecond, func() { setLevel(-600) })

		_, err := l.Begin(t.Context(), limited("5000/d"), "")
		if refusal, ok := errors.AsType[*cluster.LimitError](err); !ok || refusal.Who != "alice" {
			t.Errorf("got %v, want a refusal that names the user and not the key", err)
		}
	})
}

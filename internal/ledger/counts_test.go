package ledger

import (
	"context"
	"errors"
	"os"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

func TestAPromptThatHasWaitedIsCheckedAgainstTheTokensUsedMeanwhile(t *testing.T) {
	for _, tc := range []struct {
		limit   string
		used    int64
		wait    time.Duration
		refused bool
	}{
		{"100 tokens/d", 99, 0, false},
		{"100 tokens/d", 100, 0, true},
		{"240 tokens/m", 59, 0, false},
		{"240 tokens/m", 79, 5 * time.Second, false},
		{"240 tokens/m", 200, 0, true},
		{"2/d", 1000, 0, false}, // the second prompt is one of the two
	} {
		synctest.Test(t, func(t *testing.T) {
			l, alice := open(t, t.TempDir(), Config{}), limited(tc.limit)
			for range 2 {
				if _, err := l.Begin(t.Context(), alice, ""); err != nil {
					t.Fatal(err)
				}
			}
			l.End(alice, "", "m", cluster.Spent{OutputTokens: tc.used})
			if wait, err := l.Check(alice, ""); wait != tc.wait || errors.As(err, new(*cluster.LimitError)) != tc.refused {
				t.Errorf("%s, after %d tokens: wait %v, %v", tc.limit, tc.used, wait, err)
			}
		})
	}
}

func TestAllThatCountsAgainstADailyLimitSurvivesARestart(t *testing.T) {
	for name, tc := range map[string]struct {
		caller cluster.Caller
		cfg    Config
		model  string
		file   string // replaces the file of counts
	}{
		"a request that the engine refused":   {caller: limited("1/d")},
		"the tokens of an address":            {cfg: Config{Address: limited("100 tokens/d").Limits}, model: "m"},
		"a key, if the file of counts is bad": {caller: limited("1/d"), model: "m", file: `{"key`},
	} {
		synctest.Test(t, func(t *testing.T) {
			dir := t.TempDir()
			l := open(t, dir, tc.cfg)
			if _, err := l.Begin(t.Context(), tc.caller, "192.0.2.1"); err != nil {
				t.Fatal(err)
			}
			stopped, stop := context.WithCancel(t.Context())
			stop()
			l.Run(stopped, nil)
			l.End(tc.caller, "192.0.2.1", tc.model, cluster.Spent{OutputTokens: 100}) // the shutdown has interrupted the response
			if tc.file != "" {
				if err := os.WriteFile(l.countsFile(), []byte(tc.file), 0o600); err != nil {
					t.Fatal(err)
				}
			}
			if _, err := open(t, dir, tc.cfg).Begin(t.Context(), tc.caller, "192.0.2.1"); err == nil {
				t.Errorf("%s: a restart has freed the limit", name)
			}
			time.Sleep(cluster.PerDay)
			if _, err := open(t, dir, tc.cfg).Begin(t.Context(), tc.caller, "192.0.2.1"); err != nil {
				t.Errorf("%s, on the next day: %v", name, err)
			}
		})
	}
}

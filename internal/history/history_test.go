package history

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"reflect"
	"runtime"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/consensus"
	"github.com/ollamamax/ollamamax/internal/mesh/peercall"
)

func newStore(t testing.TB) *Store {
	return New(Default(), Deps{
		Log: slog.New(slog.DiscardHandler), File: filepath.Join(t.TempDir(), "history.db"),
		Node: func() string { return "a" }, FindDamage: consensus.FindDamage, NoSync: true,
	})
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func query(t testing.TB, text string) Query {
	values, _ := url.ParseQuery(text)
	q, err := ParseQuery(values, time.Now())
	must(t, err)
	return q
}

func entry(i int, age time.Duration) api.HistoryEntry {
	return api.HistoryEntry{
		At: time.Now().Add(-age).UTC().Truncate(time.Millisecond), User: fmt.Sprint("user", i%5), Client: "192.168.1.20",
		Model: "qwen3:latest", Node: "studio", Result: results[i%6], Status: 200, PromptTokens: 3000, OutputTokens: 200,
		Context: 8192, Loads: 1, QueueMS: 5, LoadMS: 600, PromptMS: 700, GenerateMS: 4000, FirstTokenMS: 1305, TotalMS: 5305,
	}
}

// fill spreads requests over six days, and saves them in batches.
func fill(s *Store, count, batch int) {
	for i := range count {
		s.Add(entry(i, 144*time.Hour/time.Duration(count)*time.Duration(count-i-1)))
		if (i+1)%batch == 0 {
			s.save()
		}
	}
}

func TestFiltersAndSums(t *testing.T) {
	s := newStore(t)
	fill(s, 144, 10)
	for text, want := range map[string]int64{
		"": 24, "since=7d": 144, "since=5h&until=90m": 3, "since=10h&user=user1": 2,
		"model=Qwen3": 24, "model=x": 0, "node=x": 0, "result=done": 4, "result=error": 16,
	} {
		if got := s.Search(t.Context(), query(t, text)).Total; got != want {
			t.Errorf("%q finds %d, want %d", text, got, want)
		}
	}
	h := s.Search(t.Context(), query(t, "since=690m&step=6h&by=node&limit=5"))
	want := api.HistoryPoint{
		At: h.Since.Add(6 * time.Hour), Group: "studio", Requests: 6, Errors: 4, Loads: 6, PromptTokens: 18000,
		OutputTokens: 1200, FirstTokenMS: 7830, FirstTokens: 6, TimedTokens: 1200, GenerateMS: 24000,
	}
	if len(h.Points) != 2 || h.Points[1] != want || len(h.Entries) != 5 || time.Since(h.Entries[4].At).Round(time.Hour) != 4*time.Hour {
		t.Errorf("%+v", h)
	}
}

func TestAnOwnerSeesNoOtherRequests(t *testing.T) {
	s, q := newStore(t), query(t, "")
	owners := []Owner{{"ann", "::3", nil}, {"bob", "::3", nil}, {"", "::3", nil}, {"", "::2", nil}}
	for _, o := range owners {
		s.Add(api.HistoryEntry{At: time.Now().Add(-time.Hour), User: o.User, Client: o.Client})
	}
	for _, o := range owners {
		q.Owner = &o
		if h := s.Search(t.Context(), q); h.Total != 1 || h.Entries[0].User != o.User {
			t.Errorf("%v sees %+v", o, h)
		}
	}
}

func TestAnOwnersModelsLimitASearchOfTheCluster(t *testing.T) {
	view := cluster.NewView("a", time.Now(), []*cluster.Node{{ID: "a", Condition: cluster.Alive}})
	c := Cluster{Own: newStore(t), View: func() *cluster.View { return view }}
	c.Own.Add(entry(0, time.Hour))
	for pattern, want := range map[string]int{"qwen*": 1, "llama*": 0} {
		q := query(t, "by=model")
		q.Owner = &Owner{User: "user0", Models: []string{pattern}}
		if h := c.Search(t.Context(), q); len(h.Points) != want {
			t.Errorf("%s: %+v", pattern, h)
		}
	}
}

func TestBadQueriesAreRefused(t *testing.T) {
	for _, text := range []string{"since=soon", "until=-1h", "since=1h&until=2h", "limit=-1", "limit=1001", "step=1s", "by=x", "result=x"} {
		values, _ := url.ParseQuery(text)
		if _, err := ParseQuery(values, time.Now()); err == nil {
			t.Errorf("%s is accepted", text)
		}
	}
}

func TestOnlyRequestsCauseWritesAndOldOnesAreDeleted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newStore(t)
		ctx, stop := context.WithCancel(t.Context())
		defer stop()
		go s.Run(ctx)
		s.cfg.Enabled = false
		s.Add(entry(0, 0))
		s.cfg.Enabled = true
		s.Search(ctx, query(t, ""))
		<-time.After(time.Hour)
		if _, err := os.Stat(s.deps.File); err == nil {
			t.Error("a file was written")
		}
		s.Add(entry(0, 0))
		<-time.After(8 * 24 * time.Hour)
		last := entry(1, 0)
		s.Add(last)
		<-time.After(time.Minute)
		longer := New(Config{Enabled: true, Age: 1000 * time.Hour}, s.deps)
		if h := longer.Search(ctx, query(t, "since=30d")); h.Total != 1 || !reflect.DeepEqual(h.Entries[0], last) {
			t.Errorf("%+v", h)
		}
	})
}

func TestTheFileStaysWithinItsSize(t *testing.T) {
	for _, batch := range []int{30, 500} {
		s := newStore(t)
		s.cfg.Size = 1 << 20
		fill(s, 30_000, batch)
		info, err := os.Stat(s.deps.File)
		must(t, err)
		if h := s.Search(t.Context(), query(t, "since=7d")); info.Size() > 1<<20 || h.Total < 5000 {
			t.Errorf("batches of %d: %d bytes, %d requests", batch, info.Size(), h.Total)
		}
	}
}

func TestDamageIsReportedAndRecordingGoesOn(t *testing.T) {
	for name, damage := range map[string]func([]byte) []byte{
		"garbage": func([]byte) []byte { return []byte("garbage") },
		"cut":     func(b []byte) []byte { return b[:3*os.Getpagesize()] },
		"zeroed":  func(b []byte) []byte { clear(b[2*os.Getpagesize():]); return b },
		"value":   func(b []byte) []byte { return bytes.ReplaceAll(b, []byte("studio"), []byte("stupid")) },
	} {
		s := newStore(t)
		fill(s, 1000, 100)
		data, err := os.ReadFile(s.deps.File)
		must(t, err)
		must(t, os.WriteFile(s.deps.File, damage(data), 0o600))
		s = New(s.cfg, s.deps)
		before := s.Search(t.Context(), query(t, ""))
		fill(s, 1, 1)
		after := New(s.cfg, s.deps).Search(t.Context(), query(t, ""))
		if len(before.Gaps) != 1 || after.Total != 1 {
			t.Errorf("%s: %+v, then %+v", name, before, after)
		}
	}
}

func TestFailedWritesKeepTheNewestRequestsInBoundedMemory(t *testing.T) {
	s := newStore(t)
	must(t, os.Mkdir(s.deps.File, 0o700))
	fill(s, 60_000, 1000)
	failing := s.Search(t.Context(), query(t, "since=7d"))
	must(t, os.Remove(s.deps.File))
	s.save()
	saved := s.Search(t.Context(), query(t, "since=7d"))
	if len(failing.Gaps) != 1 || len(saved.Gaps) != 0 || saved.Total != failing.Total || saved.Total < 20_000 || saved.Total > 40_000 {
		t.Errorf("%d requests and %v, then %d and %v", failing.Total, failing.Gaps, saved.Total, saved.Gaps)
	}
}

type failingNode struct{}

func (failingNode) RoundTrip(*http.Request) (*http.Response, error) {
	return &http.Response{StatusCode: http.StatusNotFound, Body: io.NopCloser(strings.NewReader("404"))}, nil
}

func TestANodeThatSendsNoHistoryIsNamed(t *testing.T) {
	view := cluster.NewView("a", time.Now(), []*cluster.Node{{ID: "b", Name: "b", Condition: cluster.Alive}})
	c := Cluster{
		View:  func() *cluster.View { return view },
		Peers: peercall.Caller{Transport: failingNode{}, Name: func(cluster.NodeID) string { return "b" }},
	}
	if gaps := c.Search(t.Context(), query(t, "")).Gaps; len(gaps) != 1 || !strings.Contains(gaps[0].Reason, "sent no history") {
		t.Error(gaps)
	}
}

func BenchmarkAWeeksChart(b *testing.B) {
	for _, count := range []int{100_000, 1_000_000} {
		b.Run(fmt.Sprint(count), func(b *testing.B) {
			s := newStore(b)
			fill(s, count, 200)
			var h api.History
			for b.Loop() {
				h = s.Search(b.Context(), query(b, "since=7d&step=1h&by=user"))
			}
			info, err := os.Stat(s.deps.File)
			must(b, err)
			var memory runtime.MemStats
			runtime.ReadMemStats(&memory)
			b.ReportMetric(float64(h.Total), "kept")
			b.ReportMetric(float64(info.Size())/1e6, "disk-MB")
			b.ReportMetric(float64(memory.HeapSys)/1e6, "peak-heap-MB")
		})
	}
}

func TestRecordingGoesOnAfterAFullDiskHasCutANewFile(t *testing.T) {
	s := newStore(t)
	fill(s, 1, 1)
	must(t, os.Truncate(s.deps.File, int64(os.Getpagesize())))
	fill(s, 2, 1)
	if h := New(s.cfg, s.deps).Search(t.Context(), query(t, "since=7d")); h.Total != 2 || len(h.Gaps) != 0 {
		t.Errorf("%+v", h)
	}
}

func TestTwoTimesOfDayAreARangeAtAnyHour(t *testing.T) {
	for hour := range 24 {
		q, err := ParseQuery(url.Values{"since": {"22:00"}, "until": {"06:00"}}, time.Date(2026, 5, 5, hour, 30, 0, 0, time.UTC))
		if err != nil || q.Until.Sub(q.Since) != 8*time.Hour {
			t.Errorf("at %d:30: from %v to %v, %v", hour, q.Since, q.Until, err)
		}
	}
}

func TestATimeOfDayMeansTheRunningPeriod(t *testing.T) {
	for _, row := range []struct{ now, query, want string }{
		{"22:30", "since=22:00&until=23:00", "5 22:00 to 5 23:00"},
		{"21:30", "since=22:00&until=23:00", "4 22:00 to 4 23:00"},
		{"23:30", "since=22:00&until=06:00", "5 22:00 to 6 06:00"},
		{"03:00", "since=22:00&until=06:00", "4 22:00 to 5 06:00"},
		{"22:30", "since=1h&until=23:00", "5 21:30 to 5 23:00"},
		{"22:30", "until=23:00", "4 23:00 to 5 23:00"},
		{"22:30", "until=06:00", "4 06:00 to 5 06:00"},
		{"08:00", "until=23:00", "3 23:00 to 4 23:00"},
	} {
		now, _ := time.Parse("2006-01-02 15:04", "2026-05-05 "+row.now)
		values, _ := url.ParseQuery(row.query)
		q, err := ParseQuery(values, now)
		if got := q.Since.Format("2 15:04") + " to " + q.Until.Format("2 15:04"); err != nil || got != row.want {
			t.Errorf("%+v: got %s, %v", row, got, err)
		}
	}
}

func TestAKeyThatAnEarlierVersionStoredAsAModelIsHidden(t *testing.T) {
	r := newResult(query(t, "by=model"))
	r.add(&api.HistoryEntry{At: time.Now(), Model: cluster.NewSecret() + ":latest"})
	if got := r.Entries[0].Model; got != "omx_…:latest" || r.groups[got] == nil {
		t.Errorf("got the model %s, and the groups %v", got, r.groups)
	}
}

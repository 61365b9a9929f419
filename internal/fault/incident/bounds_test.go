package incident

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// size returns the bytes of all incidents as JSON.
func (w *world) size(t *testing.T) int {
	t.Helper()
	data, err := json.Marshal(w.book.list())
	if err != nil {
		t.Fatal(err)
	}
	return len(data)
}

func TestAPeerThatLiesIsBounded(t *testing.T) {
	t.Parallel()
	w := newWorld("self", "liar", "c", "d")
	liar := w.node("liar")
	for second := range 30 {
		liar.Symptoms, liar.Paces, liar.Engine = nil, nil, nil
		if second%2 == 0 {
			liar.Engine = &cluster.Engine{}
		}
		for i := range 1000 {
			class := append(selfReportedClasses, "no_class", cluster.NodeDead, cluster.QuorumAtRisk, cluster.Slow)[i%(len(selfReportedClasses)+4)]
			text := strings.Repeat("x`\n\x1b\xff", 1<<10) + fmt.Sprint(second, i)
			liar.Symptoms = append(liar.Symptoms, cluster.Symptom{Class: class, Model: fmt.Sprint("`; rm -rf $HOME", i), Text: fmt.Sprint(second, i, text), Since: noon.AddDate(1000, 0, 0)})
			liar.Paces = append(liar.Paces, cluster.Pace{Model: "shared", Now: []float64{math.NaN(), math.Inf(1), -1, 0, 1e-300}[i%5], Usual: []float64{math.NaN(), 0, math.Inf(1), -1}[i%4]})
		}
		w.pass(time.Second)
	}
	if n, size := len(w.book.list()), w.size(t); n > len(selfReportedClasses) || size > 100<<10 {
		t.Errorf("%d incidents of %d bytes", n, size)
	}
	for _, i := range w.book.list() {
		text := fmt.Sprint(i)
		if strings.Contains(text, "rm -rf") || strings.ContainsAny(text, "\n\x1b") || i.Since.After(w.now) || i.Class == cluster.NodeDead {
			t.Errorf("%+v", i)
		}
	}
}

func TestAPeerThatInventsModelsHidesNoOtherFault(t *testing.T) {
	t.Parallel()
	w := newWorld("self", "liar", "c", "d")
	symptom(w.node("c"), cluster.DiskFull, "")
	w.pass(time.Minute)
	w.node("c").Symptoms = nil
	for second := range 300 {
		w.node("liar").Symptoms = nil
		for i := range maxSymptoms {
			symptom(w.node("liar"), cluster.ModelFails, fmt.Sprint("m", second/3, "-", i))
		}
		w.pass(time.Second)
	}
	all := w.book.list()
	if !slices.ContainsFunc(all, func(i cluster.Incident) bool { return i.Class == cluster.DiskFull }) || len(all) > 1+maxModelFailures {
		t.Errorf("%d incidents, and the real one may be forgotten", len(all))
	}
}

func TestTenThousandIncidentsInAMinuteAreBounded(t *testing.T) {
	testenv.Tier(t, "long")
	t.Parallel()
	names := make([]string, 20)
	for i := range names {
		names[i] = fmt.Sprint("n", i)
	}
	w := newWorld(names...)
	began, slowest := 0, time.Duration(0)
	for second := range 60 {
		for i, n := range w.nodes {
			n.Symptoms = nil
			for j := range maxSymptoms {
				symptom(n, cluster.ModelFails, fmt.Sprint("m", second/3, "-", i, "-", j))
			}
		}
		facts, at := w.facts(), time.Now()
		alarms, _, _ := w.book.update(w.now, find(facts))
		slowest = max(slowest, time.Since(at))
		began += len(alarms)
		w.now = w.now.Add(time.Second)
	}
	t.Logf("%d incidents began, and the slowest look took %v", began, slowest)
	if n, size := len(w.book.list()), w.size(t); n > maxOpen+maxClosed || size > 2<<20 || len(w.book.pending) > maxOpen || began > 10*maxOpen {
		t.Errorf("%d incidents of %d bytes, %d began, %d are pending", n, size, began, len(w.book.pending))
	}
}

func TestNamesOfModelsAreNoOptionsAndNoLinks(t *testing.T) {
	for name, want := range map[string]string{"hf.co/a/B-c:Q4": cluster.CanonicalModel("hf.co/a/B-c:Q4"), "--force": "", "http://evil.example/fix": "", "m; reboot": ""} {
		if got := cleanModel(name); got != want {
			t.Errorf("%s becomes %q", name, got)
		}
	}
}

// watch runs a Watcher for a while, with the facts of a world.
func watch(t *testing.T, w *world, path string, d time.Duration) *Watcher {
	t.Helper()
	watcher := New(Deps{
		Log: slog.New(slog.DiscardHandler), File: path, VersionsFile: path + ".versions",
		Facts: func() Facts { w.now = time.Now(); return w.facts() }, Notify: func(_ time.Time, _, _ []cluster.Incident) {},
	})
	ctx, stop := context.WithTimeout(t.Context(), d)
	defer stop()
	watcher.Run(ctx)
	return watcher
}

func TestIncidentsSurviveARestart(t *testing.T) {
	path := filepath.Join(t.TempDir(), "faults.json")
	w := newWorld("self", "b", "c")
	symptom(w.node("b"), cluster.DiskFull, "")
	var before []cluster.Incident
	synctest.Test(t, func(t *testing.T) {
		watch(t, w, path, time.Minute)
		w.node("b").Symptoms = nil
		symptom(w.node("c"), cluster.Overheating, "")
		before = watch(t, w, path, time.Minute).Incidents()
	})
	if len(before) != 2 || before[0].Class != cluster.Overheating || before[0].Ended != nil || before[1].Ended == nil {
		t.Fatalf("%+v", before)
	}
	synctest.Test(t, func(t *testing.T) {
		after := watch(t, w, path, time.Minute).Incidents()
		if len(after) != 2 || !after[0].Since.Equal(before[0].Since) || !after[1].Ended.Equal(*before[1].Ended) {
			t.Errorf("%+v, want %+v", after, before)
		}
	})
}

func TestAFaultIsToldOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, path, told := newWorld("self", "b"), filepath.Join(t.TempDir(), "faults.json"), ""
		run := func() { // a restart in between tells nothing again
			watcher := New(Deps{
				Log: slog.New(slog.DiscardHandler), File: path, VersionsFile: path + ".versions",
				Facts: func() Facts { w.now = time.Now(); return w.facts() }, Notify: func(_ time.Time, alarms, _ []cluster.Incident) {
					for _, i := range alarms {
						told += fmt.Sprint(i.Class, "; ")
					}
				},
			})
			ctx, stop := context.WithTimeout(t.Context(), time.Minute)
			defer stop()
			watcher.Run(ctx)
		}
		symptom(w.node("b"), cluster.DiskFull, "")
		run()
		run()
		w.node("b").Symptoms = nil
		run()
		if want := "disk_full; "; told != want {
			t.Errorf("told %s", told)
		}
	})
}

func TestADamagedFilePreventsNothing(t *testing.T) {
	for name, content := range map[string]string{
		"half": `[{"id":`, "foreign": "\x00\x01", "another format": `{"format":2}`, "empty": "",
	} {
		path := filepath.Join(t.TempDir(), "faults.json")
		if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
		synctest.Test(t, func(t *testing.T) {
			w := newWorld("self")
			symptom(w.nodes[0], cluster.DiskFull, "")
			if got := watch(t, w, path, time.Minute).Incidents(); len(got) != 1 {
				t.Errorf("%s: %+v", name, got)
			}
		})
	}
}

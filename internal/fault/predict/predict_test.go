package predict

import (
	"fmt"
	"log/slog"
	"math"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

const gb = 1 << 30

var start = time.Date(2026, 12, 21, 12, 0, 0, 0, time.UTC)

// watch returns a Watch with its results in a file, and a function that gives it a signal for some time. The signal is a function of the
// hours.
func watch(t *testing.T, file string) (*Watch, func(hours float64, read func(hour float64, r *Reading))) {
	w := New(Deps{Log: slog.New(slog.DiscardHandler), File: file, Prevented: func(time.Time) bool { return false }, Changed: func() {}})
	at := 0
	return w, func(hours float64, read func(float64, *Reading)) {
		t.Helper()
		for end := at + int(hours*float64(hour)); at < end; at++ {
			r := Reading{Memory: 32 * gb, MemoryFree: 16 * gb, DiskFree: 200 * gb, ModelsFree: math.NaN(), Cooler: 40, Speed: 1}
			read(float64(at)/float64(hour), &r)
			w.sample(start.Add(time.Duration(at)*sampleEvery), r)
		}
	}
}

func TestNothingIsPredictedInAnHourOfOrdinaryDays(t *testing.T) {
	for seed := range uint64(20) {
		random := rand.New(rand.NewPCG(seed, 3))
		memory, disk, heat, speed := memory(random, 1, healthy), disk(random, 1, healthy), heat(random, 1, healthy), speed(random, 1, healthy)
		w, pass := watch(t, filepath.Join(t.TempDir(), "f"))
		i := 0
		pass(1, func(_ float64, r *Reading) {
			r.Memory, r.MemoryFree, r.DiskFree, r.Cooler, r.Speed = 128*gb, (memory[i]+4)*gb, (disk[i]+1)*gb, heat[i]+2, speed[i]+0.5
			i++
		})
		if got := w.Forecasts(); len(got) != 0 {
			t.Errorf("seed %d: %+v", seed, got)
		}
	}
}

func TestASignalThatGetsUnusuallyBadIsAClueForAWhile(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	w, pass := watch(t, filepath.Join(t.TempDir(), "f"))
	free := 16. * gb
	signal := func(_ float64, r *Reading) { r.MemoryFree = free + random.NormFloat64()*gb/10 }
	pass(3, signal)
	if got := w.Unusual(); len(got) != 0 {
		t.Errorf("on an ordinary day: %q", got)
	}
	free = 2 * gb
	pass(0.1, signal)
	if got := w.Unusual(); len(got) != 1 || !strings.HasSuffix(got[0], "GiB of RAM is free, which is unusual") {
		t.Errorf("memory that is suddenly gone: %q", got)
	}
	pass(0.5, signal)
	free = 16 * gb // a program has ended: good news is no clue
	pass(0.1, signal)
	if got := w.Unusual(); len(got) != 0 {
		t.Errorf("later: %q", got)
	}
}

func TestWhatEndsByItselfIsNoTrend(t *testing.T) {
	for name, signal := range map[string]func(hour float64, r *Reading){
		"a model is loaded in two minutes":    func(h float64, r *Reading) { r.MemoryFree = 16*gb - 14*gb*min(1, max(0, h-1)*30) },
		"a download takes half of the disk":   func(h float64, r *Reading) { r.DiskFree = 200*gb - 100*gb*min(1, max(0, h-1)*2) },
		"a laptop warms up, and stays warm":   func(h float64, r *Reading) { r.Cooler = 50 - 40*(1-math.Exp(-max(0, h-1)*6)) },
		"another program slows the engine":    func(h float64, r *Reading) { r.Speed = 1 - 0.4*min(1, max(0, math.Floor(h))) },
		"no sensor, no answers, another disk": func(_ float64, r *Reading) { r.Cooler, r.Speed, r.DiskFree = math.Inf(1), math.NaN(), math.NaN() },
		"a disk that is full":                 func(_ float64, r *Reading) { r.DiskFree = 1 },
		"a signal that jumps": func(h float64, r *Reading) {
			r.MemoryFree = []float64{math.NaN(), 1e300, -1e300, math.Inf(-1), 0, 16 * gb}[int(h*500)%6]
		},
	} {
		w, pass := watch(t, filepath.Join(t.TempDir(), "f"))
		if pass(5, signal); len(w.Forecasts()) != 0 {
			t.Errorf("%s: %+v", name, w.Forecasts())
		}
	}
}

func TestADiskThatFillsUpIsPredictedAndScored(t *testing.T) {
	file := filepath.Join(t.TempDir(), "f")
	w, pass := watch(t, file)
	fills := func(h float64, r *Reading) { r.DiskFree = 31*gb - 1.5*gb*h } // full after 20 hours
	pass(19, fills)
	got := w.Forecasts()
	if len(got) != 1 || got[0].Class != cluster.DiskFull || got[0].Likely.Sub(start.Add(20*time.Hour)).Abs() > 10*time.Minute || !strings.HasSuffix(got[0].Text, "GB of disk space is free, falling by 1.6 GB per hour") {
		t.Fatalf("%+v", got)
	}
	t.Log(got[0].Text, got[0].Since, got[0].Earliest, got[0].Likely, got[0].Latest)
	pass(2, fills)
	if got := w.Forecasts(); len(got) != 1 || !got[0].CameTrue || got[0].Ended.Sub(start.Add(20*time.Hour)).Abs() > time.Minute {
		t.Errorf("%+v", got)
	}
	if again, _ := watch(t, file); len(again.Forecasts()) != 1 || !again.Forecasts()[0].CameTrue {
		t.Errorf("after a restart: %+v", again.Forecasts())
	}
	if err := os.WriteFile(file, []byte("{"), 0o600); err != nil {
		t.Fatal(err)
	}
	if again, _ := watch(t, file); len(again.Forecasts()) != 0 {
		t.Errorf("a damaged file: %+v", again.Forecasts())
	}
}

func TestAForecastThatDoesNotComeTrueCountsToo(t *testing.T) {
	w, pass := watch(t, filepath.Join(t.TempDir(), "f"))
	pass(1.8, func(h float64, r *Reading) { r.MemoryFree = 16 * gb * (1 - h/2) })
	if got := w.Forecasts(); len(got) != 1 || got[0].Class != cluster.OutOfMemory || !got[0].Ended.IsZero() {
		t.Fatalf("%+v", got)
	}
	if twoDigits(120.4) != "120" || twoDigits(1.52) != "1.5" || twoDigits(0.04) != "0.04" {
		t.Error("numbers are not short")
	}
	if got := w.Imminent(start.Add(108 * time.Minute)); len(got) != 1 || got[0].Class != cluster.Failing {
		t.Errorf("%+v", got)
	}
	pass(3, func(h float64, r *Reading) {}) // somebody ended the program
	if got := w.Forecasts(); len(got) != 1 || got[0].Ended.IsZero() || got[0].CameTrue {
		t.Errorf("%+v", got)
	}
}

func TestPredictionsAreSortedScoredAndBounded(t *testing.T) {
	coming := func(class cluster.FaultClass, in time.Duration) cluster.Forecast {
		return cluster.Forecast{Class: class, Since: start, Earliest: start.Add(in / 2), Likely: start.Add(in), Latest: start.Add(2 * in), Text: "12 GB\n`are` free"}
	}
	a, b, liar := &cluster.Node{ID: "a", Name: "attic"}, &cluster.Node{ID: "b", Name: "desk"}, &cluster.Node{ID: "c", Name: "liar"}
	a.Forecasts = []cluster.Forecast{coming(cluster.DiskFull, 9*time.Hour), coming(cluster.DiskFull, -time.Hour), coming("nonsense", time.Hour)}
	b.Forecasts = []cluster.Forecast{coming(cluster.Overheating, time.Hour)}
	for i := range 1000 {
		liar.Forecasts = append(liar.Forecasts, cluster.Forecast{Class: cluster.Slow, Ended: start.Add(time.Duration(i)), CameTrue: i%2 == 0})
	}
	yesterday := start.Add(-24 * time.Hour)
	failed := []cluster.Incident{
		{Class: cluster.NodeDead, Severity: cluster.Critical, What: "liar stopped answering", Machines: []cluster.Affected{{ID: "c"}}, Ended: &yesterday},
		{Class: cluster.DiskFull, Severity: cluster.Warning, Machines: []cluster.Affected{{ID: "a"}}, Ended: &yesterday},
	}
	failed = slices.Repeat(failed, manyFailures)
	all, scored, came := List(start, cluster.NewView("a", start, []*cluster.Node{a, b, liar}), failed)
	var what []string
	for _, p := range all {
		what = append(what, p.What)
	}
	if got := fmt.Sprint(what); got != "[desk will overheat A disk on attic will fill up liar may fail again]" || scored != maxScored || came != maxScored/2 || all[0].Evidence != "12 GB are free" {
		t.Errorf("%s, %d of %d, %q", got, came, scored, all[0].Evidence)
	}
	if ra, rb, rc, none := Risk(start, a, failed), Risk(start, b, failed), Risk(start, liar, failed), Risk(start, &cluster.Node{}, failed); !(none == 0 && ra > 0 && ra < rc && rc < rb && rb < 1) {
		t.Errorf("risks %v %v %v %v", ra, rb, rc, none)
	}
	if risk := Risk(start, &cluster.Node{ID: "c", Intermittent: true}, failed); risk != 0 {
		t.Errorf("the nights of an intermittent node give a risk of %v", risk)
	}
}

func TestOnlyRepeatedFailuresPredictAnother(t *testing.T) {
	const day = 24 * time.Hour
	mini := &cluster.Node{ID: "m", Name: "mini"}
	view := cluster.NewView("m", start, []*cluster.Node{mini})
	var failures []cluster.Incident
	fail := func(ago time.Duration) []cluster.Prediction {
		failures = append(failures, cluster.Incident{
			Class: cluster.NodeDead, Severity: cluster.Critical, Machines: []cluster.Affected{{ID: "m"}}, Ended: new(start.Add(-ago)),
		})
		all, _, _ := List(start, view, failures)
		return all
	}
	for _, ago := range []time.Duration{8 * day, 5 * day, time.Hour} {
		if all := fail(ago); len(all) > 0 || Risk(start, mini, failures) > 0 {
			t.Errorf("with a failure %v ago: %+v", ago, all)
		}
	}
	all := fail(day)
	if len(all) != 1 || all[0].Evidence != "It has failed 3 times in the last 7 days" || !all[0].Latest.Equal(start.Add(2*day)) {
		t.Errorf("after three failures in a week: %+v", all)
	}
	if Risk(start, mini, failures) == 0 || Risk(start.Add(2*day), mini, failures) > 0 {
		t.Error("the risk does not last as long as the prediction")
	}
}

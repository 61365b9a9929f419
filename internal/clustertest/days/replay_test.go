package days_test

import (
	"flag"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"text/tabwriter"
	"time"
)

var (
	firstReplayed = flag.Uint64("replay-first", 1, "the first seed that is replayed against a real Ollama")
	replayedSeeds = flag.Uint64("replay-seeds", 0, "how many seeds are replayed against a real Ollama")
	replayTraces  = flag.String("replay-traces", os.TempDir(), "the folder for the requests and loads of each replayed day")
)

// loadCounts are the loads of the fake engine and of a real Ollama on the same days.
type loadCounts struct{ fake, real int64 }

// agree reports whether the counts differ by at most two loads, or else by at most a share of the real ones. They cannot be equal,
// because Ollama asks a random runner for the free VRAM, and overlapping requests race.
func (c loadCounts) agree(share float64) bool {
	return float64(max(c.fake-c.real, c.real-c.fake)) <= max(2, share*float64(c.real))
}

const (
	dayTolerance   = 0.25
	totalTolerance = 0.10
)

// replay is the first day of a basic household on one side.
type replay struct {
	name      string
	household *household
	hasNode   bool
	loadCounts
}

func TestTheFakeLoadsAsOftenAsARealOllama(t *testing.T) {
	if *replayedSeeds == 0 {
		t.Skip("`make real-days` runs it")
	}

	var alone, throughNode []*replay
	for i := range *replayedSeeds {
		h := drawHousehold(*firstReplayed+i, basic)
		h.hasLaptop = false
		h.cutIdleTime()
		h.limitWork(t)
		alone = append(alone, &replay{name: fmt.Sprint(h.seed, "-alone"), household: h})
		throughNode = append(throughNode, &replay{name: fmt.Sprint(h.seed, "-node"), household: h, hasNode: true})
	}
	playAll(t, append(alone, throughNode...))

	w := tabwriter.NewWriter(os.Stdout, 0, 0, 2, ' ', 0)
	fmt.Fprintln(w, "seed\tGiB\thabits\talone, fake : real\tthrough a node, fake : real")
	for i, r := range alone {
		h := r.household
		fmt.Fprintf(w, "%d\t%d\t%q\t%d : %d\t%d : %d\n", h.seed, h.vramGiB, h.firstHabits(), r.fake, r.real, throughNode[i].fake, throughNode[i].real)
	}
	w.Flush()

	checkLoads(t, "alone", alone)
	checkLoads(t, "through a node", throughNode)
}

// playAll plays each day on the fake engine, and then on a real Ollama. The real days mostly wait, so many run at once.
func playAll(t *testing.T, all []*replay) {
	for _, r := range all {
		t.Run(r.name+"-fake", func(t *testing.T) { r.fake = r.playFake(t, traceFile(t)) })
	}

	const atOnce = 20
	installed := installReal(t)
	running := make(chan struct{}, atOnce)
	var replays sync.WaitGroup
	for i, r := range all {
		replays.Go(func() {
			running <- struct{}{}
			defer func() { <-running }()
			t.Run(r.name+"-real", func(t *testing.T) {
				pc := startRealPC(t, installed, i, r.household, r.hasNode)
				r.real = newPlayer(t, r.household, pc, traceFile(t)).playDay(r.household.days[0]).Loads
			})
		})
	}
	replays.Wait()
}

func (r *replay) playFake(t *testing.T, trace io.Writer) (loads int64) {
	if r.hasNode {
		return playThroughNode(t, r.household, trace)[0].Loads
	}
	return playAlone(t, r.household, trace)[0].Loads
}

func traceFile(t *testing.T) io.Writer {
	file, err := os.Create(filepath.Join(*replayTraces, filepath.Base(t.Name())+".log"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { file.Close() })
	return file
}

func checkLoads(t *testing.T, side string, all []*replay) {
	var total loadCounts
	for _, r := range all {
		if !r.agree(dayTolerance) {
			t.Errorf("seed %d, %s: the fake has %d loads, want about the real %d; %s has the traces",
				r.household.seed, side, r.fake, r.real, *replayTraces)
		}
		total.fake += r.fake
		total.real += r.real
	}

	fmt.Printf("in all, %s: %d : %d\n", side, total.fake, total.real)
	if !total.agree(totalTolerance) {
		t.Errorf("all days, %s: the fake has %d loads, want about the real %d", side, total.fake, total.real)
	}
}

// cutIdleTime keeps only the first day, and shortens its breaks and pauses. A break in which the models would expire unloads them instead.
func (h *household) cutIdleTime() {
	const keepAlive = 5 * time.Minute
	// Ollama may take 5 s for each unload.
	const longestBreak = 15 * time.Second
	const longestPause = 3 * time.Second

	h.days = [days][]activity{h.days[0]}
	for i := range h.days[0] {
		a := &h.days[0][i]
		a.unloads = a.after > keepAlive
		a.after = min(a.after, longestBreak)
	}
	for _, s := range h.sessions() {
		for i, r := range s.requests {
			s.requests[i].pause = min(r.pause, longestPause)
		}
	}
}

// limitWork halves every session until the household waits at most ten minutes for the fake engine. A few days would take an hour.
func (h *household) limitWork(t *testing.T) {
	const mostHalvings = 5
	for range mostHalvings {
		if playAlone(t, h, io.Discard)[0].Wait <= 10*time.Minute {
			return
		}

		t.Logf("seed %d: every session is halved", h.seed)
		for _, a := range h.days[0] {
			for i, s := range a.sessions {
				a.sessions[i].requests = s.requests[:(len(s.requests)+1)/2]
			}
		}
	}
}

func (h *household) firstHabits() (all []habit) {
	for _, a := range h.days[0] {
		all = append(all, a.habit)
	}
	return all
}

package incident

import (
	"fmt"
	"math"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// engine simulates the speed of an engine that serves one prompt after the other.
type engine struct {
	random *rand.Rand
	base   float64 // tokens a second of a usual response
	factor float64 // 0.5: it has become twice as slow

	until  time.Time // the current response, or the pause after it, ends
	speed  float64   // of the current response; 0 in a pause
	drift  float64   // slow changes: the room's temperature, other programs
	hog    time.Time // another program takes a part until then
	takes  float64
	spoken [60]float64 // tokens in each of the last seconds
	busy   [60]bool
}

// pass lets a second pass. Common is what all engines feel, such as long questions.
func (e *engine) pass(now time.Time, common float64) {
	e.drift = 0.98*e.drift + 0.01*e.random.NormFloat64() // 5 % in the long run
	if e.random.IntN(600) == 0 {                         // every ten minutes, a backup or a browser
		e.hog, e.takes = now.Add(time.Duration(20+e.random.IntN(70))*time.Second), 0.7+0.25*e.random.Float64()
	}
	if !now.Before(e.until) {
		if e.speed > 0 && e.random.IntN(3) > 0 {
			e.speed, e.until = 0, now.Add(time.Duration(1+e.random.ExpFloat64()*8)*time.Second)
		} else {
			e.speed = e.base * math.Exp(0.08*e.random.NormFloat64()) * (0.85 + 0.15*e.random.Float64()) // a long context is slower
			e.until = now.Add(time.Duration(3+e.random.IntN(20)) * time.Second)
		}
	}
	i := int(now.Unix()) % len(e.spoken)
	e.spoken[i], e.busy[i] = e.speed*common*e.factor*math.Exp(e.drift), e.speed > 0
	if now.Before(e.hog) {
		e.spoken[i] *= e.takes
	}
}

// pace returns what the engine's node would tell.
func (e *engine) pace(usual float64) []cluster.Pace {
	tokens, seconds := 0.0, 0.0
	for i, busy := range e.busy {
		if busy {
			tokens += e.spoken[i]
			seconds++
		}
	}
	if seconds < 5 {
		return nil
	}
	step := func(v float64) float64 { return math.Pow(1.1, math.Round(math.Log(v)/math.Log(1.1))) }
	return []cluster.Pace{{Model: "shared:latest", Now: step(tokens / seconds), Usual: step(usual)}}
}

// TestOneEngineOfEightThatIsTwiceAsSlowIsFound runs clusters of unequal machines for ten minutes each. In every second cluster, one engine
// becomes twice as slow.
func TestOneEngineOfEightThatIsTwiceAsSlowIsFound(t *testing.T) {
	testenv.Tier(t, "long")
	t.Parallel()
	const clusters = 120
	random := rand.New(rand.NewPCG(14, 5))
	found, inTime, wrong, injected := 0, 0, 0, 0
	var took time.Duration
	for run := range clusters {
		names := make([]string, 8)
		engines := make([]*engine, len(names))
		for i := range names {
			names[i] = fmt.Sprint("n", i)
			engines[i] = &engine{random: random, base: 8 + 72*random.Float64(), factor: 1}
		}
		w := newWorld(names...)
		victim, at := random.IntN(len(names)), w.now.Add(time.Duration(2+random.IntN(6))*time.Minute)
		if run%2 == 0 {
			injected++
		}
		view := cluster.NewView(w.nodes[0].ID, w.now, w.nodes)
		common, seen := 1.0, map[string]bool{}
		for end := w.now.Add(10 * time.Minute); w.now.Before(end); {
			if random.IntN(600) == 0 {
				common = 0.55 + 0.45*random.Float64() // all get longer questions, or a new Ollama
			}
			if run%2 == 0 && w.now.Equal(at) {
				engines[victim].factor = 0.5
			}
			for i, e := range engines {
				e.pass(w.now, common)
				view.Node(cluster.NodeID("id-" + names[i])).Paces = e.pace(e.base * 0.92)
			}
			w.book.update(w.now, Facts{View: view, Open: w.book.openByID()}.slow())
			w.now = w.now.Add(time.Second)
			for id, e := range w.book.open {
				if seen[id] {
					continue
				}
				seen[id] = true
				if run%2 != 0 || e.Machines[0].Name != names[victim] || e.Noticed.Before(at) {
					wrong++
					continue
				}
				found++
				took += e.Noticed.Sub(at)
				if e.Noticed.Sub(at) <= time.Minute {
					inTime++
				}
			}
		}
	}
	precision, recall := float64(found)/float64(found+wrong), float64(inTime)/float64(injected)
	t.Logf("precision %.3f, recall within a minute %.3f (%d of %d; %d later), found after %v on average", precision, recall, inTime, injected, found-inTime, (took / time.Duration(max(1, found))).Round(time.Second))
	if precision < 0.95 || recall < 0.90 {
		t.Error("that is not enough")
	}
}

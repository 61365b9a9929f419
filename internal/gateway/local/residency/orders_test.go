package residency

import (
	"fmt"
	"hash/maphash"
	"runtime/debug"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// These tests try every order of a few calls on two models, against the model of Ollama's scheduler. world_test.go has the moves,
// driver_test.go stands in for package local, rules_test.go says what must hold, and identity_test.go says which states are the same.

func TestEveryOrderOfTwoCallsKeepsTheRules(t *testing.T) {
	checkOrders(t, scope{kinds: allKinds, calls: 2})
}

func TestEveryOrderOfThreeCallsKeepsTheRules(t *testing.T) {
	testenv.Tier(t, "heavy")
	checkOrders(t, scope{kinds: allKinds, calls: 3})
	if !testing.Short() {
		checkOrders(t, scope{kinds: allKinds, calls: 2, upsets: 2})
	}
}

// Each call multiplies the states by about twenty. So the longest orders draw on groups of kinds that affect each other.
func TestEveryOrderOfFourCallsKeepsTheRules(t *testing.T) {
	testenv.Tier(t, "heavy")
	if testing.Short() {
		t.Skip("the search takes too long for -short")
	}

	t.Run("upsets", func(t *testing.T) { checkOrders(t, scope{kinds: []*kind{pinning, detour}, calls: 4, upsets: 1}) })
	for name, kinds := range map[string][]*kind{
		"keep-alives": {forAnHour, pinning, unloading, stop},
		"windows":     {forAnHour, ownWindow, longPrompt},
		"restores":    {plain, stop, longPrompt, detour},
		"pins":        {pinning, longPrompt, detour},
	} {
		t.Run(name, func(t *testing.T) {
			checkOrders(t, scope{kinds: kinds, calls: 4})
			checkOrders(t, scope{kinds: kinds, calls: 3, upsets: 1})
		})
	}
}

func TestTheSearchFindsTheHangOfOllamaAlone(t *testing.T) {
	found := search(scope{kinds: []*kind{plain, forAnHour}, calls: 3, withoutNode: true})
	if found.faults[hangs] == nil {
		t.Fatalf("got no hang in %d states, want one", found.states)
	}
	t.Logf("%d states; %s:%v", found.states, hangs, found.faults[hangs])
}

func checkOrders(t *testing.T, sc scope) {
	t.Helper()
	defer debug.SetGCPercent(debug.SetGCPercent(200))

	found := search(sc)
	t.Logf("%d calls, %d upsets: %d states, %d moves, %d states at rest", sc.calls, sc.upsets, found.states, found.moves, found.atRest)
	for fault, order := range found.faults {
		t.Errorf("%s:%v", fault, order)
	}
}

// scope says how much may still happen in an order.
type scope struct {
	calls       int
	upsets      int // cancellations, slow loads and responses, late releases, late lists, restarts and reversed retries
	kinds       []*kind
	withoutNode bool
}

// covers returns a bit for each scope that is no larger than this one. A state that comes again with such a scope shows nothing new.
func (sc scope) covers() (bits uint32) {
	for upsets := range sc.upsets + 1 {
		bits |= (1<<(sc.calls+1) - 1) << (8 * upsets)
	}
	return bits
}

// Only the differences between context windows matter.
const (
	defaultWindow = iota + 1
	otherWindow
	largeWindow
)

// kind is what a client asks for.
type kind struct {
	name            string
	window          int
	keepAlive       time.Duration
	stops, isDetour bool
}

var (
	plain      = &kind{name: "plain", window: defaultWindow}
	forAnHour  = &kind{name: "keep_alive 1h", window: defaultWindow, keepAlive: time.Hour}
	pinning    = &kind{name: "keep_alive -1", window: defaultWindow, keepAlive: Forever}
	unloading  = &kind{name: "keep_alive 0", window: defaultWindow, keepAlive: AtOnce}
	stop       = &kind{name: "stop", keepAlive: AtOnce, stops: true}
	ownWindow  = &kind{name: "own num_ctx", window: otherWindow}
	longPrompt = &kind{name: "long prompt", window: largeWindow}
	detour     = &kind{name: "detour", window: defaultWindow, isDetour: true}

	allKinds = []*kind{plain, forAnHour, pinning, unloading, stop, ownWindow, longPrompt, detour}
)

// order is a list of moves, linked from the last to the first.
type order struct {
	before *order
	last   move
}

func (o *order) String() string {
	if o == nil {
		return ""
	}
	return fmt.Sprintf("%v\n\t%v", o.before, o.last)
}

type findings struct {
	states, moves, atRest int
	faults                map[string]*order // the first order that shows each fault
}

// search visits every state, breadth first, so that it finds the shortest order for each fault.
func search(sc scope) findings {
	found := findings{faults: map[string]*order{}}
	seen := map[uint64]uint32{}
	seed := maphash.MakeSeed()
	var id identity

	for open := beginnings(sc); len(open) > 0; {
		w := open[0]
		open[0] = nil
		open = open[1:]

		moves, before := w.moves(), w.hash
		for i, m := range moves {
			next := w
			if i < len(moves)-1 {
				next = w.clone()
			}
			next.play(m)
			next.hash = maphash.Bytes(seed, id.of(next))
			found.moves++

			if m.verb == timePasses && next.hash == before && !next.isWorking() {
				found.atRest++
				next.checkRest()
			}
			if next.fault != "" && found.faults[next.fault] == nil {
				found.faults[next.fault] = next.order
			}
			if next.fault == "" && next.covers()&^seen[next.hash] != 0 {
				seen[next.hash] |= next.covers()
				open = append(open, next)
			}
		}
	}
	found.states = len(seen)
	return found
}

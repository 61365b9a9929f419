package schedule

import (
	"slices"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// An eviction shows only that two models did not fit together. Their sum may be far more than the GPU has.
func TestALearnedLimitDoesNotHideThatTheVRAMIsTooSmall(t *testing.T) {
	machine := &cluster.Machine{Room: &cluster.Room{Fast: cluster.Memory{Total: 12e9}}}
	for size, want := range map[int64]int{1e9: 0, 5e9: 1} {
		n := scheduler(t, Default()).engineState(cluster.EngineID{})
		n.memoryLimit = 19e9
		node := &cluster.Node{Loaded: []cluster.Loaded{{Name: "job:latest", VRAM: 9e9}}}
		n.applyView(node.Main(), time.Now())

		asked := n.statsOf("question:latest")
		asked.size = size
		if victims, _ := n.victims(asked, machine, time.Now()); len(victims) != want {
			t.Errorf("%d bytes beside 9 GB on a GPU of 12 GB: got %d victims, want %d", size, len(victims), want)
		}
	}
}

func TestASecondModelNeedsTheReserveOfEachGPU(t *testing.T) {
	for gpus, want := range map[int64]int{1: 0, 2: 1} {
		gpu := cluster.Accelerator{Memory: cluster.Memory{Total: 24e9 / gpus}}
		machine := &cluster.Machine{Room: &cluster.Room{Fast: cluster.Memory{Total: 24e9}}}
		machine.Accelerators = slices.Repeat([]cluster.Accelerator{gpu}, int(gpus))
		n := scheduler(t, Default()).engineState(cluster.EngineID{})
		node := &cluster.Node{Loaded: []cluster.Loaded{{Name: "job:latest", VRAM: 21e9}}}
		n.applyView(node.Main(), time.Now())

		asked := n.statsOf("question:latest")
		asked.size = 1e9
		if victims, _ := n.victims(asked, machine, time.Now()); len(victims) != want {
			t.Errorf("1 GB beside 21 GB on %d GPUs with 24 GB in all: got %d victims, want %d", gpus, len(victims), want)
		}
	}
}

// watchedEngine is an engine with two models of 5 GB, whose requests and Views a test makes up.
type watchedEngine struct {
	*engineState
	now time.Time
}

func (e *watchedEngine) show(loaded ...cluster.Loaded) {
	node := &cluster.Node{Loaded: loaded}
	e.applyView(node.Main(), e.now)
}

func (e *watchedEngine) send(model string, r cluster.Request) *attempt {
	a := &attempt{r: &cluster.Claim{Request: r}, engine: e.engineState, stats: e.statsOf(model)}
	a.stats.size = 5e9
	a.start(e.now)
	return a
}

// serveAlone serves a request, and lets its model expire after the given keep-alive.
func (e *watchedEngine) serveAlone(keptFor time.Duration) {
	a := e.send("first:latest", cluster.Request{})
	e.show(cluster.Loaded{Name: "first:latest", VRAM: 5e9, ExpiresAt: e.now.Add(keptFor)})
	a.returnSlot(e.now)
	e.now = e.now.Add(time.Hour)
	e.show()
}

// swap serves r, whose model is listed as expired and leaves after the given time, while a request for another model waits.
func (e *watchedEngine) swap(r cluster.Request, leavesAfter time.Duration) {
	served := e.send("first:latest", r)
	waiting := e.send("second:latest", cluster.Request{})
	e.show(cluster.Loaded{Name: "first:latest", VRAM: 5e9, ExpiresAt: e.now})
	served.returnSlot(e.now)
	e.now = e.now.Add(leavesAfter)
	e.show()
	waiting.returnSlot(e.now)
}

// Ollama lists a model that it will evict after its response as expired, and so it does every model with a keep-alive of 0.
func TestAnEvictionShowsAlthoughItsVictimWasListedAsExpired(t *testing.T) {
	swap := func(e *watchedEngine) { e.swap(cluster.Request{}, time.Second) }
	for name, row := range map[string]struct {
		play func(*watchedEngine)
		want int64
	}{
		"as the first thing that the engine does": {swap, 10e9 - 1},
		"after a model was busy for its whole keep-alive": {
			func(e *watchedEngine) { e.serveAlone(keepAlive); e.serveAlone(0); swap(e) }, 10e9 - 1,
		},
		"with OLLAMA_KEEP_ALIVE=0":                {func(e *watchedEngine) { e.serveAlone(0); swap(e) }, 0},
		"with OLLAMA_KEEP_ALIVE=0, noticed later": {func(e *watchedEngine) { swap(e); e.serveAlone(0) }, 0},
		"with the client's keep_alive":            {func(e *watchedEngine) { e.swap(cluster.Request{HasKeepAlive: true}, time.Second) }, 0},
		"long after the response":                 {func(e *watchedEngine) { e.swap(cluster.Request{}, time.Minute) }, 0},
	} {
		e := &watchedEngine{engineState: scheduler(t, Default()).engineState(cluster.EngineID{}), now: time.Now()}
		row.play(e)
		if e.memoryLimit != row.want {
			t.Errorf("%s: got a memory limit of %d bytes, want %d", name, e.memoryLimit, row.want)
		}
	}
}

// Ollama evicts the small model for the grown one. No View shows the grown size yet, so the old size counts.
func TestAGrownWindowTeachesNoLimitBelowWhatHasFitted(t *testing.T) {
	e := &watchedEngine{engineState: scheduler(t, Default()).engineState(cluster.EngineID{}), now: time.Now()}
	chat := cluster.Loaded{Name: "first:latest", VRAM: 5e9, ExpiresAt: e.now.Add(keepAlive)}
	embedder := cluster.Loaded{Name: "second:latest", VRAM: 1e9, ExpiresAt: e.now.Add(keepAlive)}
	e.show(chat, embedder)

	e.send("first:latest", cluster.Request{})
	e.show(embedder)
	e.show()
	if e.memoryLimit > 0 && e.memoryLimit < 6e9 {
		t.Errorf("got a limit of %d bytes, although 6 GB were loaded together a moment ago", e.memoryLimit)
	}
}

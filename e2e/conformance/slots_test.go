package conformance

import (
	"net/http"
	"testing"
)

var slotFacts = []fact{
	{"a model that is wholly on the GPU has four slots", since041, machine{vramMiB: 8192}, hasSlots(large, 4)},
	{"a fixed window has four slots too", since041, machine{vramMiB: 8192, contextLength: 8192}, hasSlots(large, 4)},
	{"a model that spills has one slot", since041, machine{vramMiB: 8192, contextLength: 24576}, hasSlots(large, 1)},
	{"a model with less than 2 GiB to spare has one slot", since041, machine{vramMiB: 6400}, hasSlots(large, 1)},
	{"a model on a CPU has one slot", since041, machine{}, hasSlots(limited, 1)},
	{"OLLAMA_NUM_PARALLEL sets the slots", since041, machine{vramMiB: 8192, numParallel: 2}, hasSlots(tiny, 2)},
	{"a runner that must make room takes no new request", since041, machine{vramMiB: 8192}, checkOrder},
	{"a cancelled reload leaves the runner to later requests", since041, machine{vramMiB: 8192}, checkCancelledReload},
	{"the status of a model says whether it is busy", since041, machine{vramMiB: 8192}, checkStatus},
	{"there are no metrics", before041, machine{}, func(t *testing.T, o *ollama) {
		if got := o.call(t.Context(), http.MethodGet, "/metrics", nil); got.status != http.StatusNotFound {
			t.Errorf("got %v, want status 404", got)
		}
	}},
}

// hasSlots returns a check that so many of six requests run, from the first load on.
func hasSlots(model string, slots int) func(*testing.T, *ollama) {
	return func(t *testing.T, o *ollama) {
		const requests = 6
		for range requests {
			o.occupy(model)
		}
		o.awaitGauges(slots, requests-slots)
	}
}

// checkOrder sends the later request with a keep_alive, with which Ollama 0.40 would never reload.
func checkOrder(t *testing.T, o *ollama) {
	endJob := o.occupy(tiny)
	o.awaitGauges(1, 0)
	reload, _ := o.begin(chat(tiny, "x").with(withWindow(2048)))
	o.awaitGauges(1, 1)
	later, _ := o.begin(chat(tiny, "x").with(object{"keep_alive": "1h"}))
	o.awaitGauges(1, 2)

	endJob()
	if first, second := <-reload, <-later; first.status != http.StatusOK || second.status != http.StatusOK {
		t.Errorf("got %v and %v, want status 200 for both", first, second)
	}
	o.wantLoads("after both requests", 3)
}

func checkCancelledReload(t *testing.T, o *ollama) {
	o.occupy(tiny)
	o.awaitGauges(1, 0)
	_, cancelReload := o.begin(chat(tiny, "x").with(withWindow(2048)))
	o.awaitGauges(1, 1)

	cancelReload()
	o.succeed("/api/chat", chat(tiny, "x"))
	o.wantLoads("beside the running request", 1)
}

func checkStatus(t *testing.T, o *ollama) {
	hasStatus := func(want string) func() bool {
		return func() bool { return o.loaded(tiny).Get("status").Str == want }
	}
	endJob := o.occupy(tiny)
	o.await("the status running", hasStatus("running"))
	endJob()
	o.await("the status idle", hasStatus("idle"))
}

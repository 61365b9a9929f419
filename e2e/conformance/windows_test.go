package conformance

import (
	"math"
	"testing"
)

var windowFacts = []fact{
	{"a load takes the largest window that fits", since041, machine{vramMiB: 12288}, func(t *testing.T, o *ollama) {
		o.succeed("/api/chat", chat(large, "x"))
		o.wantWindowNear(large, 51000)
		o.wantSpill(large, false)
	}},
	{"a window is no longer than the model's own", since041, machine{vramMiB: 12288}, func(t *testing.T, o *ollama) {
		o.succeed("/api/chat", chat(medium, "x"))
		o.wantWindow(medium, trainedContext)
	}},
	{"a load on a CPU is fitted too", since041, machine{}, func(t *testing.T, o *ollama) {
		o.succeed("/api/chat", chat(tiny, "x"))
		if got := o.window(tiny); got <= 4096 {
			t.Errorf("got a window of %d, want more than 4096", got)
		}
	}},
	{"a window from during a game stays until the next load", since041, machine{vramMiB: 12288}, checkWindowAfterGame},
	{"a model spills for 4096 tokens, and for 16384 with tools", since041, machine{vramMiB: 5120}, checkLeastWindows},
	{"a request with another num_ctx or without one reloads", since041, machine{vramMiB: 8192}, checkReloads},
	{"a model takes a smaller window rather than evict another", since041, machine{vramMiB: 12288}, checkNeighbors},
	{"a model evicts another for its least window", since041, machine{vramMiB: 8192}, func(t *testing.T, o *ollama) {
		o.succeed("/api/chat", chat(medium, "x"))
		o.succeed("/api/chat", chat(large, "x"))
		o.wantWindow(medium, 0)
		o.wantSpill(large, false)
	}},
	{"OLLAMA_CONTEXT_LENGTH fixes the window", allReleases, machine{vramMiB: 8192, contextLength: 2048}, func(t *testing.T, o *ollama) {
		o.succeed("/api/chat", chat(tiny, "x").with(withTools))
		o.wantWindow(tiny, 2048)
	}},
	{"a Modelfile's num_ctx fixes the window", allReleases, machine{vramMiB: 8192, contextLength: 2048}, func(t *testing.T, o *ollama) {
		o.succeed("/api/chat", chat(limited, "x").with(withTools))
		o.wantWindow(limited, limitedContext)
	}},
	{"/api/show tells a window that is fixed", since041, machine{vramMiB: 8192, contextLength: 2048}, func(t *testing.T, o *ollama) {
		o.wantShownWindow(tiny, 2048)
	}},
	{"/api/show tells no window that is fitted", since041, machine{vramMiB: 8192}, func(t *testing.T, o *ollama) {
		o.succeed("/api/chat", chat(tiny, "x"))
		o.wantShownWindow(tiny, 0)
		o.wantShownWindow(limited, limitedContext)
	}},
	{"/api/show has no serving length for a fitted window", since041, machine{}, servesWith(tiny, 0)},
	{"/api/show has the length of OLLAMA_CONTEXT_LENGTH", since041, machine{contextLength: 2048}, servesWith(tiny, 2048)},
	{"/api/show has the length of a Modelfile", since041, machine{contextLength: 2048}, servesWith(limited, limitedContext)},
	{"the default window is 4096", before041, machine{vramMiB: 12288}, func(t *testing.T, o *ollama) {
		o.succeed("/api/chat", chat(large, "x").with(withTools))
		o.wantWindow(large, 4096)
	}},
}

// servesWith returns a check of the window that /api/show says a model's owner has set.
func servesWith(model string, want int64) func(*testing.T, *ollama) {
	return func(t *testing.T, o *ollama) {
		if got := o.succeed("/api/show", object{"model": model}).get("serving_context_length").Int(); got != want {
			t.Errorf("got a serving_context_length of %d, want %d", got, want)
		}
	}
}

func checkWindowAfterGame(t *testing.T, o *ollama) {
	o.TakeVRAM(5 << 30)
	o.succeed("/api/chat", chat(large, "x"))
	o.wantWindowNear(large, 10750)

	o.TakeVRAM(0)
	o.succeed("/api/chat", chat(large, words(13000)))
	o.wantLoads("after a prompt that is too long", 1)

	o.unload(large)
	o.succeed("/api/chat", chat(large, "x"))
	o.wantWindowNear(large, 51000)
}

func checkLeastWindows(t *testing.T, o *ollama) {
	o.succeed("/api/chat", chat(large, "x"))
	o.wantWindow(large, 4096)
	o.wantSpill(large, true)

	o.succeed("/api/chat", chat(large, "x").with(withTools))
	o.succeed("/api/chat", chat(large, "x"))
	o.wantWindow(large, 16384)
	o.wantLoads("after requests with and without tools", 2)
}

func checkReloads(t *testing.T, o *ollama) {
	o.succeed("/api/chat", chat(large, "x"))
	fitted := o.window(large)
	o.succeed("/api/chat", chat(large, "x").with(withWindow(fitted)))
	o.succeed("/api/chat", chat(large, "x").with(withTools))
	o.wantLoads("after requests that the fitted window serves", 1)

	o.succeed("/api/chat", chat(large, "x").with(withWindow(8192)))
	o.wantWindow(large, 8192)

	o.succeed("/api/chat", chat(large, "x"))
	o.wantWindow(large, fitted)
	o.wantLoads("after a request without num_ctx", 3)
}

// checkNeighbors also checks the rescue of a window: a neighbor with a small num_ctx leaves more.
func checkNeighbors(t *testing.T, o *ollama) {
	o.succeed("/api/chat", chat(medium, "x"))
	o.succeed("/api/chat", chat(large, "x"))
	o.wantWindow(medium, trainedContext)
	o.wantWindowNear(large, 12500)

	o.unload(large)
	o.succeed("/api/chat", chat(medium, "x").with(withWindow(16384)))
	o.succeed("/api/chat", chat(large, "x"))
	o.wantWindow(medium, 16384)
	o.wantWindowNear(large, 38500)
}

// wantWindow takes 0 for a model that is not loaded.
func (o *ollama) wantWindow(model string, want int) {
	o.t.Helper()
	if got := o.window(model); got != want {
		o.t.Errorf("%s has a window of %d, want %d", model, got, want)
	}
}

// wantWindowNear allows for the compute buffers, whose sizes the fake only approximates.
func (o *ollama) wantWindowNear(model string, want int) {
	o.t.Helper()
	const tolerance = 2500
	if got := o.window(model); math.Abs(float64(got-want)) > tolerance {
		o.t.Errorf("%s has a window of %d, want %d ± %d", model, got, want, tolerance)
	}
}

func (o *ollama) wantSpill(model string, want bool) {
	o.t.Helper()
	entry := o.loaded(model)
	if got := entry.Get("size_vram").Int() < entry.Get("size").Int(); got != want || !entry.Exists() {
		o.t.Errorf("got %s, want a model that spills: %t", entry, want)
	}
}

func (o *ollama) wantLoads(when string, want int) {
	o.t.Helper()
	if got := o.loads(); got != want {
		o.t.Errorf("%s: got %d loads, want %d", when, got, want)
	}
}

func (o *ollama) wantShownWindow(model string, want int64) {
	o.t.Helper()
	if got := o.succeed("/api/show", object{"model": model}).get("serving_context_length").Int(); got != want {
		o.t.Errorf("/api/show gives %s the window %d, want %d", model, got, want)
	}
}

package enginetest

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ollamamax/ollamamax/internal/engine/runner"
)

// startTimed starts an Ollama with two slots and 12 GiB of VRAM. Its models take 4 GiB, and load in a second.
func startTimed(t *testing.T, unified bool) (*rig, func()) {
	cfg := Config{Slots: 2, GPU: &GPU{VRAM: 12 << 30, RAM: 28 << 30, Timed: true, Unified: unified}}
	for _, m := range []Model{{Name: "a"}, {Name: "b"}, {Name: "sliding", SlidingWindow: 1024}} {
		m.Size = 4 << 30
		m.Pace = Pace{Load: time.Second}
		cfg.Models = append(cfg.Models, m)
	}
	return start(t, cfg)
}

func (r *rig) loadWith(model string, context int) {
	r.t.Helper()
	r.post("/api/generate", fmt.Sprintf(`{"model":%q,"options":{"num_ctx":%d}}`, model, context))
}

// Ollama asks a loaded runner for the free VRAM, and that one knows only the time of its own load.
func TestOllamaEvictsForAGameThatHasEnded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, stop := startTimed(t, false)
		defer stop()

		r.TakeVRAM(5 << 30)
		r.loadWith("a", 2048)
		r.TakeVRAM(0)
		r.post("/api/generate", `{"model":"b"}`)
		if loaded := len(r.memory.list()); loaded != 1 {
			t.Errorf("got %d models, want one", loaded)
		}
	})
}

func TestAnEvictionWaitsForTheVRAMExceptOnAMac(t *testing.T) {
	for unified, want := range map[bool]time.Duration{false: 3625 * time.Millisecond, true: time.Second} {
		synctest.Test(t, func(t *testing.T) {
			r, stop := startTimed(t, unified)
			defer stop()

			r.loadWith("a", 2048)
			r.loadWith("b", 2048)
			if got := took(func() { r.loadWith("sliding", 2048) }); got != want {
				t.Errorf("unified memory %v: the load took %v, want %v", unified, got, want)
			}
		})
	}
}

func TestASlidingWindowSavesVRAM(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, stop := startTimed(t, false)
		defer stop()

		r.loadWith("sliding", 16384)
		if got := r.memory.list()[0].Size; got > 5<<30+100<<20 {
			t.Errorf("got %d MiB, want about 5 GiB", got>>20)
		}
	})
}

func TestARunnersCommandLineTellsItsOptionsWhileItLoads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, stop := startTimed(t, false)
		defer stop()

		go r.loadWith("a", 2048)
		time.Sleep(time.Second / 2)
		a := r.models.list()[0]
		got, _ := r.Commands().Options(a.file, a.Digest)
		if want := (runner.Options{Slots: 2}); got != want {
			t.Errorf("got %+v, want %+v", got, want)
		}
		time.Sleep(time.Second)
	})
}

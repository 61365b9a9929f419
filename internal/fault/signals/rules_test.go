package signals

import (
	"fmt"
	"math"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/cluster/abilitytest"
)

// story feeds one sample a second to the rules.
type story struct {
	*rules
	now time.Time
}

func newStory() *story {
	return &story{newRules(&models{known: map[string]*model{}}), time.Date(2026, 12, 1, 0, 0, 0, 0, time.UTC)}
}

// healthy is a sample of a machine whose engine is idle.
func healthy() sample {
	return sample{
		engine:  Engine{Engine: cluster.Engine{Kind: cluster.Ollama, Abilities: abilitytest.Of(cluster.Ollama), Condition: cluster.EngineReady}},
		machine: cluster.Machine{Memory: cluster.Memory{Total: 32 << 30, Free: 16 << 30}, DiskFree: 200 << 30},
		memory:  memory{stalled: 0},
	}
}

// last lets so much time pass with healthy samples that change has changed, and returns the symptoms. seen gets each class that
// showed up in between.
func (s *story) last(long time.Duration, seen map[cluster.FaultClass]bool, change func(at time.Duration, s *sample)) (now []cluster.Symptom) {
	for at := time.Duration(0); at < long; at += time.Second {
		s.now = s.now.Add(time.Second)
		next := healthy()
		next.now, next.step = s.now, time.Second
		if change != nil {
			change(at, &next)
		}
		now = s.judge(next)
		for _, symptom := range now {
			seen[symptom.Class] = true
		}
	}
	return now
}

func onGPU(name string, size, vram int64) cluster.Loaded {
	return cluster.Loaded{Name: name, Digest: "d", ContextLength: 4096, VRAM: vram, Size: size}
}

// gpuWith returns a GPU of 12 GB with so many free bytes.
func gpuWith(free int64) []cluster.Accelerator {
	return []cluster.Accelerator{{Maker: cluster.NVIDIA, Use: cluster.Used, Memory: cluster.Memory{Total: 12e9, Free: free}}}
}

func TestASlowMachineIsNotAFaultyOne(t *testing.T) {
	for name, change := range map[string]func(at time.Duration, s *sample){
		"an engine that is busy for an hour": func(_ time.Duration, s *sample) { s.engine.Busy = true },
		"memory that is full of cache":       func(_ time.Duration, s *sample) { s.machine.Memory.Free = 1 << 30; s.memory.stalled = 0.02 },
		"a disk that is 85 % full":           func(_ time.Duration, s *sample) { s.machine.DiskFree = 30 << 30 },
		"a disk whose room is not known":     func(_ time.Duration, s *sample) { s.machine.DiskFree = 0 },
		"idle programs that are swapped out while a model loads": func(at time.Duration, s *sample) {
			if at < 2*time.Minute {
				s.memory = memory{swapOut: 50_000, stalled: 0.3}
			}
		},
		"swapping between two programs for some seconds every minute": func(at time.Duration, s *sample) {
			if at%time.Minute < 10*time.Second {
				s.memory = memory{swapIn: 5000, swapOut: 5000, stalled: 0.4}
			}
		},
		"swapping into compressed memory, which costs no time": func(_ time.Duration, s *sample) { s.memory = memory{swapIn: 5000, swapOut: 5000, stalled: 0.01} },
		"an engine that is silent for half a minute while it loads a model": func(at time.Duration, s *sample) {
			s.engine.Busy = true
			if at%(2*time.Minute) < 30*time.Second {
				s.engine.Condition = cluster.EngineSilent
			}
		},
		"an engine that reads a prompt for two minutes on a machine that hardly reacts": func(at time.Duration, s *sample) {
			if at < 2*time.Minute {
				s.engine.Busy, s.engine.Condition = true, cluster.EngineSilent
			}
		},
		"a person who restarts the engine": func(at time.Duration, s *sample) {
			if at > time.Minute && at < 68*time.Second {
				s.engine.Condition, s.engine.Cause = cluster.EngineDown, cluster.CauseRefused
			}
		},
		"an engine that never ran": func(_ time.Duration, s *sample) {
			s.engine.Condition, s.engine.Cause = cluster.EngineDown, cluster.CauseRefused
		},
		"an engine that wants another key": func(at time.Duration, s *sample) {
			if at > time.Minute {
				s.engine.Condition, s.engine.Why = cluster.EngineDown, "status 401"
			}
		},
		"a model that has no room on the card beside another one": func(at time.Duration, s *sample) {
			s.engine.Loaded = []cluster.Loaded{onGPU("big", 8e9, 8e9)}
			if at > time.Minute {
				s.engine.Loaded = []cluster.Loaded{onGPU("other", 6e9, 6e9), onGPU("big", 8e9, 2e9)}
			}
		},
		"a model that has no room beside a game": func(at time.Duration, s *sample) {
			s.engine.Loaded, s.machine.Accelerators = []cluster.Loaded{onGPU("big", 8e9, 8e9)}, gpuWith(1e9)
			if at > time.Minute {
				s.engine.Loaded = []cluster.Loaded{onGPU("big", 8e9, 0)}
			}
		},
		"a model that has no room beside a game, on a system that does not tell what is free": func(at time.Duration, s *sample) {
			s.engine.Loaded = []cluster.Loaded{onGPU("big", 8e9, 8e9)}
			if at > time.Minute {
				s.engine.Loaded = []cluster.Loaded{onGPU("big", 8e9, 4e8)}
			}
		},
		"a model whose experts lie on the processor, sometimes more of them": func(at time.Duration, s *sample) {
			s.engine.Loaded, s.machine.Accelerators = []cluster.Loaded{onGPU("big", 40e9, 11e9)}, gpuWith(9e9)
			if at > time.Minute {
				s.engine.Loaded = []cluster.Loaded{onGPU("big", 40e9, 3e9)}
			}
		},
		"a model whose Modelfile keeps it on the processor": func(at time.Duration, s *sample) {
			s.engine.Loaded, s.machine.Accelerators = []cluster.Loaded{onGPU("big", 8e9, 8e9)}, gpuWith(11e9)
			if at > time.Minute {
				s.engine.Loaded = []cluster.Loaded{onGPU("small", 1e9, 0)}
			}
		},
		"trouble with graphics that the engine does not use": func(_ time.Duration, s *sample) {
			s.machine.Accelerators = []cluster.Accelerator{{BuiltIn: true, Use: cluster.Unused, Cause: cluster.CauseGPUGone}}
		},
		"cards without a driver, with a new one, and with one that prints nonsense": func(_ time.Duration, s *sample) {
			for _, cause := range []cluster.Cause{cluster.CauseNoDriver, cluster.CauseDriverUpdated, cluster.CauseUnreadable} {
				s.machine.Accelerators = append(s.machine.Accelerators, cluster.Accelerator{Use: cluster.Expected, Cause: cause})
			}
		},
		"a model that gets a longer context": func(at time.Duration, s *sample) {
			l := onGPU("big", 8e9, 8e9)
			if at > time.Minute {
				l = onGPU("big", 20e9, 8e9)
				l.ContextLength = 1 << 17
			}
			s.engine.Loaded = []cluster.Loaded{l}
		},
		"a model on a machine without a graphics card": func(_ time.Duration, s *sample) { s.engine.Loaded = []cluster.Loaded{onGPU("m", 0, 0)} },
		"figures that are nonsense": func(at time.Duration, s *sample) {
			s.step = []time.Duration{0, -time.Hour, time.Hour}[int(at.Seconds())%3]
			s.memory = memory{swapIn: math.Inf(1), swapOut: math.NaN(), stalled: math.NaN()}
			s.machine = cluster.Machine{DiskFree: -5}
			s.engine = Engine{}
		},
	} {
		t.Run(name, func(t *testing.T) {
			seen := map[cluster.FaultClass]bool{}
			newStory().last(time.Hour, seen, change)
			if len(seen) > 0 {
				t.Errorf("symptoms: %v", seen)
			}
		})
	}
}

func TestEachFaultIsNoticedAndIsOverAgain(t *testing.T) {
	gpu := func(s *sample) { s.engine.Loaded = []cluster.Loaded{onGPU("M", 8e9, 8e9)} }
	for name, tc := range map[string]struct {
		class        cluster.FaultClass
		model        string
		well, ill    func(s *sample)
		within, ends time.Duration
	}{
		"hard swapping": {class: cluster.OutOfMemory, ill: func(s *sample) { s.memory = memory{swapIn: 900, swapOut: 700, stalled: 0.5} }, within: time.Minute, ends: 5 * time.Minute},
		"hard swapping, on a system that does not tell how long programs wait": {
			class: cluster.OutOfMemory,
			ill:   func(s *sample) { s.memory = memory{swapIn: 900, swapOut: 700, stalled: math.NaN()} }, within: time.Minute, ends: 5 * time.Minute,
		},
		"a program that the system ended": {class: cluster.OutOfMemory, ill: func(s *sample) { s.memory.killed = true }, within: time.Second, ends: 5 * time.Minute},
		"a full disk":                     {class: cluster.DiskFull, ill: func(s *sample) { s.machine.DiskFree = 1 }, within: 2 * time.Minute, ends: time.Minute},
		"a full disk with models":         {class: cluster.DiskFull, ill: func(s *sample) { s.machine.ModelsDiskFree = 500 << 20 }, within: 2 * time.Minute, ends: time.Minute},
		"a disk that gives errors":        {class: cluster.DiskFailing, ill: func(s *sample) { s.diskError = new("x") }, within: time.Second, ends: 15 * time.Minute},
		"a hot processor":                 {class: cluster.Overheating, ill: func(s *sample) { s.heat.text = "x" }, within: 3 * time.Minute, ends: 3 * time.Minute},
		"a lost graphics card": {class: cluster.GPULost, ill: func(s *sample) {
			s.machine.Accelerators = []cluster.Accelerator{{Use: cluster.Used, Cause: cluster.CauseGPUGone}}
		}, within: time.Minute, ends: time.Minute},
		"a crash of an engine that somebody else started": {class: cluster.EngineCrashed, ill: func(s *sample) {
			s.engine.Condition, s.engine.Cause = cluster.EngineDown, cluster.CauseRefused
		}, within: 10 * time.Second, ends: 5 * time.Second},
		"a crash of the node's own engine": {class: cluster.EngineCrashed, ill: func(s *sample) { s.engine.Crashes, s.engine.Condition = 1, cluster.EngineStarting }, within: time.Second, ends: time.Minute},
		"a frozen engine":                  {class: cluster.EngineFrozen, ill: func(s *sample) { s.engine.Condition = cluster.EngineSilent }, within: time.Minute, ends: 5 * time.Second},
		"a frozen engine with a request":   {class: cluster.EngineFrozen, ill: func(s *sample) { s.engine.Condition, s.engine.Busy = cluster.EngineSilent, true }, within: 3 * time.Minute, ends: 5 * time.Second},
		"a model that left the card": {class: cluster.OffGPU, model: "m:latest", well: gpu, ill: func(s *sample) {
			s.engine.Loaded, s.machine.Accelerators = []cluster.Loaded{onGPU("M", 8e9, 1e9)}, gpuWith(9e9)
		}, within: time.Minute, ends: 5 * time.Second},
		"an Ollama that lost all cards": {class: cluster.OffGPU, model: "m:latest", well: gpu, ill: func(s *sample) {
			s.engine.Loaded = []cluster.Loaded{onGPU("M", 0, 0)}
		}, within: time.Minute, ends: 5 * time.Second},
		"a model that left a card of unknown size": {class: cluster.OffGPU, model: "m:latest", well: gpu, ill: func(s *sample) {
			s.engine.Loaded = []cluster.Loaded{onGPU("M", 8e9, 0)}
		}, within: time.Minute, ends: 5 * time.Second},
		"a model that lay partly on the card, and left it": {class: cluster.OffGPU, model: "m:latest", well: func(s *sample) {
			s.engine.Loaded = []cluster.Loaded{onGPU("M", 40e9, 11e9)}
		}, ill: func(s *sample) {
			s.engine.Loaded, s.machine.Accelerators = []cluster.Loaded{onGPU("M", 40e9, 0)}, gpuWith(11.5e9)
		}, within: time.Minute, ends: 5 * time.Second},
		"another model finds no card after an update of the driver": {class: cluster.OffGPU, model: "new:latest", well: gpu, ill: func(s *sample) {
			s.engine.Loaded = []cluster.Loaded{onGPU("new", 8e9, 0)}
			s.machine.Accelerators = []cluster.Accelerator{{Use: cluster.Used, Cause: cluster.CauseDriverUpdated}}
		}, within: time.Minute, ends: 10 * time.Minute},
	} {
		t.Run(name, func(t *testing.T) {
			crashes := int64(0)
			change := func(to func(*sample)) func(time.Duration, *sample) {
				return func(_ time.Duration, s *sample) {
					s.engine.Crashes = crashes // a counter does not go back
					if to != nil {
						to(s)
					}
					crashes = s.engine.Crashes
				}
			}
			s, seen := newStory(), map[cluster.FaultClass]bool{}
			s.last(time.Minute, seen, change(tc.well))
			if len(seen) > 0 {
				t.Fatalf("before the fault: %v", seen)
			}
			began := s.now.Add(time.Second)
			got := s.last(tc.within+2*time.Second, seen, change(tc.ill))
			if len(got) != 1 || got[0].Class != tc.class || got[0].Model != tc.model || !got[0].Since.Equal(began) || got[0].Text == "" {
				t.Fatalf("after %v: %+v", tc.within, got)
			}
			if again := s.last(10*time.Minute, seen, change(tc.ill)); len(again) != 1 || again[0] != got[0] {
				t.Errorf("it changed: %+v, then %+v", got, again)
			}
			if left := s.last(tc.ends+2*time.Second, seen, change(tc.well)); len(left) != 0 {
				t.Errorf("%v after the fault: %+v", tc.ends, left)
			}
			if len(seen) != 1 {
				t.Errorf("also seen: %v", seen)
			}
			if s.last(time.Hour, seen, change(tc.well)); len(s.conditions) > 0 {
				t.Errorf("%d conditions are left", len(s.conditions))
			}
		})
	}
}

func TestAFaultThatComesAndGoesIsToldOnce(t *testing.T) {
	s, changes, before := newStory(), 0, 0
	s.last(time.Hour, map[cluster.FaultClass]bool{}, func(at time.Duration, next *sample) {
		if now := len(s.symptoms()); now != before {
			changes, before = changes+1, now
		}
		if at%time.Minute < 50*time.Second {
			next.memory = memory{swapIn: 900, swapOut: 700, stalled: 0.5}
		}
	})
	if changes != 1 {
		t.Errorf("%d changes in an hour", changes)
	}
}

func TestAnEngineThatFreezesAfterACrashIsOnlyFrozen(t *testing.T) {
	s, seen := newStory(), map[cluster.FaultClass]bool{}
	s.last(2*time.Second, seen, func(_ time.Duration, next *sample) {
		next.engine.Crashes, next.engine.Condition = 1, cluster.EngineStarting
	})
	got := s.last(3*time.Minute, seen, func(_ time.Duration, next *sample) {
		next.engine.Crashes, next.engine.Condition = 1, cluster.EngineSilent
	})
	if len(got) != 1 || got[0].Class != cluster.EngineFrozen {
		t.Errorf("%+v", got)
	}
}

func TestASymptomOfAForgottenModelEnds(t *testing.T) {
	s, seen := newStory(), map[cluster.FaultClass]bool{}
	for i := range manyFailures {
		s.models.noteResponse(Response{Model: "m", Error: "llama runner process has terminated"}, s.now.Add(time.Duration(i)*time.Second))
	}
	if got := s.last(time.Second, seen, nil); len(got) != 1 {
		t.Fatalf("%+v", got)
	}
	for i := range maxModels {
		s.models.noteResponse(Response{Model: fmt.Sprint(i)}, s.now.Add(time.Minute))
	}
	if got := s.last(time.Second, seen, nil); len(got) != 0 || len(s.models.known) != maxModels {
		t.Errorf("%+v, %d models", got, len(s.models.known))
	}
}

func TestARestartDoesNotEmptyAFullDisk(t *testing.T) {
	s := newStory()
	full := func(_ time.Duration, s *sample) { s.machine.DiskFree = 1 }
	if now := s.last(time.Second, map[cluster.FaultClass]bool{}, full); len(now) != 1 || now[0].Class != cluster.DiskFull {
		t.Errorf("after the start: %+v", now)
	}
}

func TestADiskThatStaysFullIsDescribedTruthfully(t *testing.T) {
	s := newStory()
	for _, gigabytes := range []int64{1, 2} {
		justBelow := func(_ time.Duration, s *sample) { s.machine.DiskFree = gigabytes<<30 - 1 }
		got := s.last(2*textEvery, map[cluster.FaultClass]bool{}, justBelow)
		want := fmt.Sprintf("less than %d GB is free on the disk with OllamaMax's data directory", gigabytes)
		if len(got) != 1 || got[0].Text != want {
			t.Errorf("got %+v, want %q", got, want)
		}
	}
}

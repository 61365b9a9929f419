package gpufit

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

const mib = 1 << 20

var (
	dense   = cluster.Footprint{Weights: 4417 * mib, InRAM: 72 * mib, PerToken: 128 << 10}
	sliding = cluster.Footprint{Weights: 7351 * mib, PerToken: 384 << 10, PerLaterToken: 64 << 10, SlidingWindow: 1024}
	drafted = cluster.Footprint{
		Weights: 7446 * mib, PerToken: 336 << 10, PerLaterToken: 16 << 10, SlidingWindow: 1024, Draft: cluster.DraftModel,
	}
)

// pc imitates a GPU, llama.cpp's fit and Ollama's /api/ps.
type pc struct {
	total, others int64
	pages         bool  // as on Windows
	fitTarget     int64 // LLAMA_ARG_FIT_TARGET; 0 means its default
	second        int64 // the free VRAM of a second GPU, which Ollama does not use; 0 if there is none

	account Account
	loads   []Load
	demands []int64 // the VRAM that each load has asked the driver for
	reading cluster.VRAMReading
}

func (p *pc) free() int64 {
	const keptByWindows = 200 * mib
	free := p.total - p.others
	for _, demand := range p.demands {
		free -= demand
	}
	if p.pages {
		return max(free, keptByWindows)
	}
	return max(free, 0)
}

func (p *pc) read() {
	p.reading = cluster.VRAMReading{Number: p.reading.Number + 1, GPUs: []cluster.Memory{{Total: p.total, Free: p.free()}}}
	if p.second > 0 {
		p.reading.GPUs = append(p.reading.GPUs, cluster.Memory{Total: p.total, Free: p.second})
	}
	for _, l := range p.loads {
		p.reading.Loaded = append(p.reading.Loaded, l.Loaded)
	}
}

func (p *pc) state() State {
	return State{Loads: p.loads, Reading: p.reading, VRAM: p.total, MayPage: p.pages}
}

// announce is what the node does before a load of its own, which replaces the loaded model.
func (p *pc) announce() {
	p.read()
	p.account.BeforeLoad(p.state(), "")
	p.loads, p.demands = nil, nil
}

// look reads the VRAM, and returns the verdicts.
func (p *pc) look() []cluster.Loaded {
	p.read()
	return p.account.Judge(p.state())
}

func (p *pc) unload() {
	p.loads, p.demands = nil, nil
	p.account.Judge(p.state())
}

// load loads a model whose estimate is off by so many bytes. It returns the bytes that were to spare, which are negative after a spill.
func (p *pc) load(shape cluster.Footprint, tokens int, estimateError int64) (spare int64) {
	const layer = 160 * mib
	reserve := cmp.Or(p.fitTarget, 1024*mib)

	options := cluster.LoadOptions{Tokens: tokens}
	size := shape.Estimate(options).GPU() + estimateError
	spare = p.free() - cluster.DriverShare - size
	onGPU := size
	if !p.pages {
		spare -= reserve
		onGPU -= (max(-spare, 0) + layer - 1) / layer * layer
	}

	l := cluster.Loaded{Blob: fmt.Sprint(shape), ContextLength: tokens, Size: size, VRAM: onGPU}
	if shape.Draft != "" {
		l.Size, l.VRAM = 977*mib, 977*mib
	} else if shape.SlidingWindow > 0 {
		l.Size -= int64(tokens) * shape.PerLaterToken
		l.VRAM = int64(float64(l.Size) * float64(onGPU) / float64(size))
	}
	p.loads = append(p.loads, Load{Loaded: l, Key: l.Blob, Shape: shape, Options: options})
	p.demands = append(p.demands, onGPU+cluster.DriverShare)
	return spare
}

func TestDrawnDaysGetTheRightVerdicts(t *testing.T) {
	t.Parallel()
	verdicts := map[cluster.GPUFit]int{}
	for seed := range uint64(500) {
		r := rand.New(rand.NewPCG(seed, 0))
		p := &pc{total: (12 + r.Int64N(5)) << 30, pages: seed%2 == 0}
		p.look()

		for step := range 10 {
			p.unload()
			p.others = r.Int64N(4096) * mib
			isDirect := r.IntN(3) == 0
			if !isDirect {
				p.read()
				p.account.BeforeLoad(p.state(), "")
			}

			shape := []cluster.Footprint{dense, sliding, drafted}[r.IntN(3)]
			spare := p.load(shape, 4096<<r.IntN(5), (r.Int64N(200)-100)*mib)
			got := p.look()[0]
			verdicts[got.Fit]++

			want := cluster.Fitted
			if spare < 0 {
				want = cluster.Spilled
			}
			// Without a reading from before the load, a game that has ended can make a narrow fit look like a spill, and the reverse.
			isDoubtful := max(spare, -spare) <= 256*mib || isDirect
			hidesSmallSpill := shape.Draft != "" && spare < 0 && spare > -640*mib && got.Fit == cluster.FitUnknown
			if got.Fit != want && !isDoubtful && !hidesSmallSpill {
				t.Fatalf("seed %d, step %d: got %+v with %d MiB to spare, want %q", seed, step, got, spare/mib, want)
			}
			if p.free() >= 2048*mib && got.Fit != cluster.Fitted {
				t.Fatalf("seed %d, step %d: got %+v with %d MiB to spare, want a fit", seed, step, got, spare/mib)
			}
			if got.VRAM <= 0 || (got.Fit == cluster.Spilled) != (got.VRAM < got.Size) {
				t.Fatalf("seed %d, step %d: the sizes of %+v do not match its verdict", seed, step, got)
			}

			// The model stays where it is, whatever other programs do afterwards.
			p.others = r.Int64N(4096) * mib
			if later := p.look()[0]; later.Fit != got.Fit || later.VRAM != got.VRAM {
				t.Fatalf("seed %d, step %d: %+v has become %+v", seed, step, got, later)
			}
		}
	}
	if verdicts[cluster.Spilled] < 500 || verdicts[cluster.Fitted] < 500 {
		t.Errorf("the draws are one-sided: %v", verdicts)
	}
}

func TestAVerdictInDoubt(t *testing.T) {
	t.Parallel()
	onlyLoad := func(shape cluster.Footprint) func(*pc) []cluster.Loaded {
		return func(p *pc) []cluster.Loaded {
			p.load(shape, 4096, 0)
			return p.account.Judge(p.state())
		}
	}

	for _, tc := range []struct {
		name  string
		pages bool
		story func(*pc) []cluster.Loaded
		want  cluster.GPUFit
	}{
		{"no driver", false, onlyLoad(dense), cluster.Fitted},
		{"no driver, and a sliding window", false, onlyLoad(sliding), cluster.Fitted},
		{"no driver, and a draft model", false, onlyLoad(drafted), cluster.FitUnknown},
		{"no driver on Windows", true, onlyLoad(dense), cluster.FitUnknown},
		{"a reading from before the load", false, func(p *pc) []cluster.Loaded {
			p.read()
			return onlyLoad(drafted)(p)
		}, cluster.FitUnknown},
		{"a spill from before the node's start", false, func(p *pc) []cluster.Loaded {
			p.others = 4096 * mib
			p.load(drafted, 65536, 0)
			return p.look()
		}, cluster.FitUnknown},
		{"a game that begins during the load", false, func(p *pc) []cluster.Loaded {
			p.look()
			p.others = 6144 * mib
			p.load(drafted, 4096, 0)
			return p.look()
		}, cluster.FitUnknown},
		{"a game that ends during the load", false, func(p *pc) []cluster.Loaded {
			p.others = 6144 * mib
			p.look()
			p.load(drafted, 4096, 0)
			p.others = 0
			return p.look()
		}, cluster.FitUnknown},
		{"a reading in the middle of another program's load", false, func(p *pc) []cluster.Loaded {
			p.others = 2560 * mib
			p.look()
			p.others += drafted.Weights
			p.look()
			p.others -= drafted.Weights
			p.load(drafted, 4096, 0)
			return p.look()
		}, cluster.FitUnknown},
		{"another program's load, soon after a small game has begun", false, func(p *pc) []cluster.Loaded {
			p.others = 2560 * mib
			p.look()
			p.others += 1200 * mib
			p.load(drafted, 4096, 0)
			return p.look()
		}, cluster.FitUnknown},
		{"a narrow fit, while a browser frees a little", false, func(p *pc) []cluster.Loaded {
			p.others = 2860 * mib
			p.read()
			p.account.BeforeLoad(p.state(), "")
			p.others -= 300 * mib
			p.load(drafted, 4096, 0)
			return p.look()
		}, cluster.FitUnknown},
		{"a reload after a game, between two lists", false, func(p *pc) []cluster.Loaded {
			p.others = 4096 * mib
			p.look()
			p.load(drafted, 4096, 0)
			p.look()

			p.others = 2560 * mib
			p.read()
			p.account.BeforeLoad(p.state(), p.loads[0].Blob)
			p.loads, p.demands = nil, nil
			p.load(drafted, 4096, 0)
			return p.look()
		}, cluster.Fitted},
		{"a full GPU beside another", false, func(p *pc) []cluster.Loaded {
			p.others = 2560 * mib
			p.look()
			p.load(drafted, 4096, 0)
			p.read()
			p.reading.GPUs = append(p.reading.GPUs, cluster.Memory{Total: 8192 * mib, Free: 7000 * mib})
			return p.account.Judge(p.state())
		}, cluster.FitUnknown},
		{"a raised fit target", false, func(p *pc) []cluster.Loaded {
			p.others, p.fitTarget = 1500*mib, 4096*mib
			p.announce()
			p.load(drafted, 4096, 0)
			return p.look()
		}, cluster.FitUnknown},
		{"the same after a reload", false, func(p *pc) []cluster.Loaded {
			p.others, p.fitTarget = 1500*mib, 4096*mib
			p.announce()
			p.load(drafted, 4096, 0)
			p.look()
			p.look()
			p.announce()
			p.load(drafted, 8192, 0)
			return p.look()
		}, cluster.FitUnknown},
		{"a raised fit target that leaves room", false, func(p *pc) []cluster.Loaded {
			p.others, p.fitTarget = 500*mib, 2048*mib
			p.announce()
			p.load(drafted, 4096, 0)
			return p.look()
		}, cluster.Fitted},
		{"a second GPU that another program has filled", false, func(p *pc) []cluster.Loaded {
			p.second = 400 * mib
			p.announce()
			p.load(dense, 4096, 0)
			p.look()
			p.announce()
			p.load(dense, 2048, 0)
			return p.look()
		}, cluster.Fitted},
		{"a full second GPU, which may have paged a part", true, func(p *pc) []cluster.Loaded {
			p.second = 200 * mib
			p.announce()
			p.load(dense, 4096, 0)
			p.demands[0] /= 2
			return p.look()
		}, cluster.FitUnknown},
		{"a second model that is paged", true, func(p *pc) []cluster.Loaded {
			p.others = 1024 * mib
			p.look()
			p.load(dense, 4096, 0)
			p.look()
			p.load(sliding, 4096, 0)
			return p.look()
		}, cluster.Spilled},
	} {
		loaded := tc.story(&pc{total: 12288 * mib, pages: tc.pages})
		if got := loaded[len(loaded)-1]; got.Fit != tc.want || got.VRAM == 0 {
			t.Errorf("%s: got %+v, want the verdict %q and some VRAM", tc.name, got, tc.want)
		}
	}
}

func TestOllamasSizeGetsOnlyWhatItLeavesOut(t *testing.T) {
	t.Parallel()
	withProjector := dense
	withProjector.Weights += 1105 * mib
	withProjector.Projector = 1105 * mib
	absurd := cluster.Footprint{Weights: 1 << 62, PerToken: 1 << 62}

	for _, tc := range []struct {
		name             string
		shape            cluster.Footprint
		reported, wanted int64 // MiB
	}{
		{"a dense model", dense, 4900, 4900},
		{"an unknown shape", cluster.Footprint{}, 4900, 4900},
		{"an absurd shape", absurd, 4900, 4900},
		{"a projector", withProjector, 5349, 6454},
		{"a sliding window", sliding, 7956, 8219},
		{"a later Ollama that counts the model beside its draft", drafted, 8200, 8200},
	} {
		l := cluster.Loaded{Size: tc.reported * mib, VRAM: tc.reported * mib}
		got := new(Account).Judge(State{Loads: []Load{{Loaded: l, Shape: tc.shape, Options: cluster.LoadOptions{Tokens: 4096}}}})
		want := []int64{tc.wanted, tc.wanted}
		if sizes := []int64{got[0].Size / mib, got[0].VRAM / mib}; !slices.Equal(sizes, want) || got[0].Fit != cluster.Fitted {
			t.Errorf("%s: got the sizes %v and %q, want %v and a fit", tc.name, sizes, got[0].Fit, want)
		}
	}
}

func TestTheSizeOfASpillIsWhatTheGPUWouldHaveToHold(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name                 string
		shape                cluster.Footprint
		size, vram, wantSize int64 // MiB
	}{
		{"experts in RAM", cluster.Footprint{Weights: 18528 * mib, PerToken: 96 << 10}, 15400, 15000, 19044},
		{"a tiny dense model", cluster.Footprint{Weights: 20 * mib, PerToken: 1 << 10}, 30, 19, 30},
		{"embeddings in RAM", cluster.Footprint{Weights: 8246 * mib, InRAM: 5376 * mib, PerToken: 16 << 10}, 8329, 2882, 3066},
		{"embeddings in RAM and on the GPU", cluster.Footprint{Weights: 7000 * mib, Tied: 800 * mib, PerToken: 16 << 10}, 7900, 6500, 7196},
		{"buffers that the estimate lacks", cluster.Footprint{Weights: 8238 * mib, InRAM: 90 * mib, PerToken: 160 << 10}, 12000, 8500, 11910},
	} {
		l := cluster.Loaded{Size: tc.size * mib, VRAM: tc.vram * mib}
		load := Load{Loaded: l, Shape: tc.shape, Options: cluster.LoadOptions{Tokens: 4096}, IsComplete: true}
		got := new(Account).Judge(State{Loads: []Load{load}})[0]
		if got.Size/mib != tc.wantSize || got.VRAM != l.VRAM || got.Fit != cluster.Spilled {
			t.Errorf("%s: got %d of %d MiB and %q, want a spill with %d of %d", tc.name, got.VRAM/mib, got.Size/mib, got.Fit, tc.vram, tc.wantSize)
		}
	}
}

func TestNoMoreIsInVRAMThanTheGPUHas(t *testing.T) {
	t.Parallel()
	shape := drafted
	shape.Weights = 16500 * mib
	draft := cluster.Loaded{Size: 1000 * mib, VRAM: 950 * mib}
	load := Load{Loaded: draft, Shape: shape, Options: cluster.LoadOptions{Tokens: 4096}, IsComplete: true}

	got := new(Account).Judge(State{Loads: []Load{load}, VRAM: 12288 * mib})[0]
	if got.Fit != cluster.Spilled || got.VRAM != 11008*mib || got.Size < shape.Weights {
		t.Errorf("got %d of %d MiB and %q, want a spill with 11008 MiB of at least the weights", got.VRAM/mib, got.Size/mib, got.Fit)
	}
}

func TestAModelThatIsSmallerThanItsWeightsIsNotCalledAFit(t *testing.T) {
	t.Parallel()
	experts := cluster.Footprint{Weights: 18528 * mib, Read: 2000 * mib, PerToken: 96 << 10}
	unread := cluster.Footprint{Weights: 18528 * mib, PerToken: 96 << 10}
	embeddings := cluster.Footprint{Weights: 9163 * mib, Read: 3000 * mib, InRAM: 5376 * mib, PerToken: 16 << 10}

	for _, tc := range []struct {
		name           string
		shape          cluster.Footprint
		reported, vram int64 // MiB
		want           cluster.GPUFit
	}{
		{"experts that are pinned to the RAM", experts, 8600, 24576, cluster.FitUnknown},
		{"the same in a container", unread, 8600, 12288, cluster.FitUnknown},
		{"all experts", experts, 19100, 24576, cluster.Fitted},
		{"embeddings in RAM", embeddings, 3209, 8192, cluster.Fitted},
		{"a file with a part that is not loaded", unread, 15000, 24576, cluster.Fitted},
	} {
		l := cluster.Loaded{Size: tc.reported * mib, VRAM: tc.reported * mib}
		load := Load{Loaded: l, Shape: tc.shape, Options: cluster.LoadOptions{Tokens: 4096}}
		got := new(Account).Judge(State{Loads: []Load{load}, VRAM: tc.vram * mib})[0]
		if got.Fit != tc.want || got.VRAM != l.VRAM {
			t.Errorf("%s: got %d MiB in VRAM and %q, want %d and %q", tc.name, got.VRAM/mib, got.Fit, tc.reported, tc.want)
		}
	}
}

func TestASpillIsNoSmallerThanItsWeightsAlthoughItsFilesCannotBeRead(t *testing.T) {
	t.Parallel()
	unread := cluster.Footprint{Weights: 18564 * mib, PerToken: 96 << 10}
	reported := cluster.Loaded{Size: 10547 * mib, VRAM: 10168 * mib}

	for name, tc := range map[string]struct {
		hasExperts bool
		vram       int64 // MiB
	}{
		"too large for the GPU": {false, 12288},
		"beside a game":         {true, 24576},
	} {
		load := Load{Loaded: reported, Shape: unread, Options: cluster.LoadOptions{Tokens: 4096}, HasExperts: tc.hasExperts}
		got := new(Account).Judge(State{Loads: []Load{load}, VRAM: tc.vram * mib})[0]
		if got.Size < unread.Weights || got.VRAM != reported.VRAM {
			t.Errorf("%s: got %d of %d MiB in VRAM, want 10168 of at least the weights", name, got.VRAM/mib, got.Size/mib)
		}
	}
}

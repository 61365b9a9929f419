package window

import (
	"math/rand/v2"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

const (
	gib        = 1 << 30
	oneReserve = 1280 << 20 // of a machine with one GPU
)

var now = time.Date(2026, 1, 1, 12, 0, 0, 0, time.UTC)

// dense takes 5 GiB, and 1 GiB for each 8,192 tokens.
var dense = Cost{Fixed: 5 * gib, PerToken: 128 << 10}

type change func(*Facts)

// factsWith returns a dense model that is loaded with its default of 4,096 tokens on a GPU of 24 GiB.
func factsWith(changes ...change) Facts {
	f := Facts{
		Setting: 65536, Trained: 131072, Default: 4096, LastDefault: 4096, Cost: dense,
		Memory: Memory{GPU: true, VRAM: 24 * gib, Reserve: oneReserve, All: cluster.Memory{Total: 56 * gib, Free: 48 * gib}},
	}
	loaded(4096, Fitted)(&f)
	for _, c := range changes {
		c(&f)
	}
	return f
}

func loaded(tokens int, result Result) change {
	return func(f *Facts) {
		s := Sample{Tokens: tokens, Result: result, At: now}
		f.Loaded = 0
		if result == Fitted || result == Spilled {
			s.Size, f.Loaded = int64(dense.bytesFor(tokens)), tokens
			s.VRAM = s.Size
		}
		if result == Spilled {
			s.VRAM -= gib
		}
		f.Samples = Record(f.Samples, s)
	}
}

func vram(size int64) change          { return func(f *Facts) { f.Memory.VRAM = size * gib } }
func pinned(size int64) change        { return func(f *Facts) { f.Memory.Pinned = size * gib } }
func busy(size int64) change          { return func(f *Facts) { f.Memory.Busy = size * gib } }
func needed(ago time.Duration) change { return func(f *Facts) { f.NeededAt = now.Add(-ago) } }
func dedicated(f *Facts)              { f.Memory.IsDedicated = true }
func restarted(f *Facts)              { f.Loaded, f.Default, f.Samples = 0, 0, nil }
func beside(size int64) change {
	return func(f *Facts) { f.Memory.Others, f.Memory.Busy = size*gib, size*gib }
}
func noMax(f *Facts)     { f.MayExceedSetting = true }
func sliding(f *Facts)   { f.Cost.Unproven = 5 * f.Cost.PerToken }
func promised(f *Facts)  { f.Promised = 65536 }
func afterGame(f *Facts) { f.Age(f.Memory.VRAM, now) }
func cameBack(f *Facts)  { f.GaveUpAt = now.Add(-10 * time.Minute) }
func unloaded(f *Facts)  { f.Loaded = 0 }
func used(f *Facts)      { f.WasUsed = true }
func unseen(f *Facts)    { f.Loaded, f.Default, f.LastDefault, f.Samples = 0, 0, 0, nil }

// lastSpill is a spill of 32,768 tokens at a time when Ollama had so many GiB of VRAM.
func lastSpill(ago time.Duration, available int64) change {
	return func(f *Facts) {
		f.FollowSpills(Sample{Tokens: 32768, Result: Spilled, Size: 9 * gib, VRAM: 8 * gib, At: now.Add(-ago), Available: available * gib})
		f.Age(f.Memory.VRAM, now)
	}
}

// fittedBeforeGame is a window of 32,768 tokens that has fitted into 12 GiB, of which a game has now taken 3.
func fittedBeforeGame(f *Facts) {
	loaded(32768, Fitted)(f)
	for i := range f.Samples {
		f.Samples[i].Available = 12 * gib
	}
	f.Loaded, f.Memory.VRAM = 0, 9*gib
	f.Age(f.Memory.VRAM, now)
}

func prompt(tokens int) Need { return Need{Freedom: MayGrow, Prompt: tokens, Counted: true} }
func afterMiss(tokens int) Need {
	return Need{Freedom: MayGrow, Prompt: tokens, HasGrown: true, Misses: 1}
}
func withTools(tokens int) Need { return Need{Freedom: MayGrow, Prompt: tokens, HasTools: true} }
func numCtx(tokens int) Need    { return Need{Freedom: MayShare, NumCtx: tokens, Prompt: 100} }

func TestDecide(t *testing.T) {
	const sends, loads, refuses = "sends", "loads", "refuses"
	full := []change{vram(8), loaded(16384, Fitted), loaded(17408, Spilled), loaded(16384, Fitted)}
	slow := []change{vram(4), loaded(4096, Spilled), loaded(32768, Spilled)}
	type facts = []change
	for _, tc := range []struct {
		name   string
		facts  facts
		need   Need
		tokens int
		does   string
		why    Reason
	}{
		{"a short prompt", nil, prompt(100), 4096, sends, Shared},
		{"a short prompt for a new model", facts{unseen}, prompt(100), 0, sends, AsAsked},
		{"a short prompt with a huge limit", nil, Need{Freedom: MayGrow, Prompt: 500, Output: 32000}, 4096, sends, Shared},
		{"a long prompt for a new model", facts{unseen}, prompt(9000), 0, loads, ShowsDefault},
		{"a long prompt", nil, prompt(9000), 16384, loads, Grows},
		{"a long response", nil, Need{Freedom: MayGrow, Prompt: 2800, Output: 2000}, 8192, loads, Grows},
		{"a larger default", facts{unloaded, func(f *Facts) { f.Default = 131072 }}, prompt(90000), 131072, sends, AsAsked},
		{"an engine that keeps no model", facts{unloaded, func(f *Facts) { f.Unlisted = true }}, prompt(9000), 16384, sends, Grows},

		{"a long prompt after a restart", facts{restarted}, prompt(9000), 0, loads, ShowsDefault},
		{"a short one with tools", facts{dedicated, restarted}, withTools(100), 0, sends, AsAsked},

		{"a second growth", facts{dedicated, loaded(8192, Fitted)}, prompt(9000), 37888, loads, Grows},
		{"the same on a Mac", facts{loaded(8192, Fitted)}, prompt(9000), 16384, loads, Grows},
		{"the same beside another model", facts{dedicated, vram(12), loaded(8192, Fitted), beside(2)}, prompt(9000), 17408, loads, Grows},
		{"a busy model leaves no room", facts{dedicated, vram(12), beside(4)}, prompt(20000), 32768, loads, Grows},
		{"a larger one leaves none", facts{dedicated, vram(16), beside(8)}, prompt(20000), 21504, loads, Grows},
		{"it is evicted anyway", facts{dedicated, vram(12), unloaded, beside(8)}, prompt(20000), 32768, loads, Grows},
		{"one request grows it once", facts{loaded(21504, Fitted)}, Need{Freedom: MayGrow, Prompt: 20000, HasGrown: true}, 21504, sends, Shared},
		{"a game has begun since it fitted", facts{fittedBeforeGame}, prompt(17000), 22528, loads, Grows},

		{"a first prompt with tools", facts{dedicated, unloaded}, withTools(6000), 35840, loads, Grows},
		{"a short one", facts{dedicated, unloaded}, withTools(100), 16384, loads, Grows},
		{"one for a sliding window", facts{dedicated, unloaded, sliding}, withTools(6000), 11264, loads, Grows},
		{"one on a Mac", facts{unloaded}, withTools(100), 4096, sends, AsAsked},
		{"one for a loaded model", facts{dedicated}, withTools(100), 4096, sends, Shared},
		{"one for a new model", facts{dedicated, unseen}, withTools(100), 0, sends, AsAsked},
		{"one for a model that always spills", facts{dedicated, vram(4), restarted}, withTools(100), 0, sends, AsAsked},
		{"a second growth that pins", facts{dedicated, loaded(8192, Fitted)}, Need{Freedom: MayGrow, Prompt: 9000, Pins: true}, 16384, loads, Grows},

		{"beyond the default maximum", facts{dedicated, noMax}, prompt(68000), 93184, loads, Grows},
		{"the same if a token may cost more", facts{dedicated, noMax, sliding}, prompt(68000), 65536, loads, TooLong},
		{"the same beside a model", facts{dedicated, noMax, beside(4)}, prompt(68000), 90112, loads, Grows},
		{"one that leaves no room", facts{dedicated, noMax, beside(8)}, prompt(68000), 65536, loads, TooLong},
		{"the same on a Mac", facts{noMax}, prompt(68000), 65536, loads, TooLong},
		{"no window holds it", facts{dedicated, noMax}, prompt(140000), 65536, loads, TooLong},
		{"its window has spilled", facts{dedicated, noMax, loaded(69632, Spilled), unloaded}, prompt(68000), 60416, loads, TooLong},
		{"an agent that does not need more", facts{dedicated, noMax, unloaded}, withTools(50000), 65536, loads, Grows},

		{"the estimate chooses the first try", facts{vram(8)}, prompt(9000), 14336, loads, Grows},
		{"the estimate forbids no try", facts{vram(8)}, prompt(19000), 20480, loads, Grows},
		{"such a try needs the exact length", facts{vram(8)}, Need{Freedom: MayGrow, Prompt: 19000}, 4096, sends, Counts},
		{"after a spill", facts{loaded(32768, Spilled)}, afterMiss(17000), 18432, loads, Smallest},
		{"after a failed load", facts{loaded(32768, Failed)}, afterMiss(17000), 18432, loads, Smallest},
		{"after a crash", facts{loaded(32768, Crashed)}, prompt(17000), 16384, loads, TooLong},
		{"beside a pinned model", facts{vram(12), pinned(4)}, prompt(20000), 11264, loads, TooLong},
		{"evicted by a busy one", facts{vram(12), loaded(32768, Fitted), unloaded, busy(4)}, prompt(20000), 32768, loads, Grows},
		{"beside one in unknown VRAM", facts{vram(0), pinned(4)}, prompt(9000), 10240, loads, Smallest},
		{"after it was evicted", facts{vram(0), pinned(4), loaded(10240, Evicted)}, prompt(9000), 5120, loads, TooLong},
		{"little free RAM", facts{vram(0), func(f *Facts) { f.Memory.GPU, f.Memory.All.Free = false, 8*gib }}, prompt(9000), 8192, loads, TooLong},
		{"a model that always spills", slow[:2], prompt(20000), 32768, loads, Grows},
		{"one that fits only with less than the default", facts{vram(4), loaded(4096, Spilled), loaded(1024, Fitted)}, prompt(20000), 32768, loads, Grows},
		{"its spill is no miss", slow, afterMiss(13000), 32768, sends, Shared},
		{"an impossible size", facts{func(f *Facts) { f.Samples[0].Size = 90 * gib }}, prompt(9000), 16384, loads, Grows},
		{"another program reloads it", facts{func(f *Facts) { f.Contested = true }}, prompt(9000), 4096, sends, TooLong},

		{"beyond the setting", facts{unloaded}, prompt(68000), 65536, loads, TooLong},
		{"beyond the GPU", full, prompt(30000), 16384, sends, TooLong},
		{"another node may hold it", full, Need{Freedom: MayGrow, Prompt: 30000, Counted: true, MayRefuse: true}, 16384, refuses, TooLong},
		{"an estimate refuses nothing", full, Need{Freedom: MayGrow, Prompt: 30000, MayRefuse: true}, 16384, sends, TooLong},
		{"within the advertised length", append(full[:4:4], promised), prompt(20000), 27648, loads, Promised},
		{"the same, with the try still loaded", facts{vram(8), loaded(21504, Spilled), promised}, afterMiss(20000), 21504, sends, Promised},

		{"a short prompt shares", facts{loaded(32768, Fitted)}, prompt(100), 32768, sends, Shared},
		{"a slow window that is needed", append(slow[:3:3], needed(time.Second)), prompt(100), 32768, sends, Shared},
		{"a slow window that is not", append(slow[:3:3], needed(time.Minute)), prompt(100), 4096, loads, GoesBack},
		{"one that has come back", append(slow[:3:3], cameBack, needed(time.Minute)), prompt(100), 32768, sends, Shared},
		{"the same, later", append(slow[:3:3], cameBack, needed(5*time.Minute)), prompt(100), 4096, loads, GoesBack},
		{"a long prompt after a game", facts{loaded(27648, Spilled), afterGame, needed(0)}, prompt(20000), 32768, loads, Grows},
		{"a short one after a game", facts{loaded(27648, Spilled), afterGame}, prompt(100), 4096, loads, GoesBack},
		{"a preload", slow, Need{Freedom: Any}, 32768, sends, Shared},

		{"a prompt that exceeds its num_ctx", facts{loaded(8192, Fitted)}, Need{Freedom: MayShare, NumCtx: 2048, Prompt: 2048}, 2048, sends, AsAsked},
		{"the same, rising", facts{loaded(10000, Fitted)}, Need{Freedom: MayShare, NumCtx: 10250, Prompt: 11000}, 10250, sends, AsAsked},
		{"a smaller num_ctx", facts{loaded(8192, Fitted)}, numCtx(2048), 8192, sends, Shared},
		{"a larger num_ctx", nil, numCtx(10000), 10000, sends, AsAsked},
		{"a rising num_ctx", facts{loaded(10000, Fitted)}, numCtx(10250), 16384, loads, Rising},
		{"after even the default has failed", facts{unloaded}, Need{Misses: 2}, 4096, sends, AsAsked},
		{"a request that must not change", facts{loaded(8192, Fitted)}, Need{}, 4096, sends, AsAsked},
	} {
		p := Decide(factsWith(tc.facts...), tc.need, now)
		does := sends
		if p.Load {
			does = loads
		} else if p.Refuse {
			does = refuses
		}
		if p.Tokens != tc.tokens || does != tc.does || p.Why != tc.why {
			t.Errorf("%s: %s %d, because %s; want: %s %d, because %s", tc.name, does, p.Tokens, p.Why, tc.does, tc.tokens, tc.why)
		}
	}
}

func TestTheAdvertisedWindow(t *testing.T) {
	for name, tc := range map[string]struct {
		facts []change
		want  int
	}{
		"much VRAM":              {nil, 65536},
		"little VRAM":            {[]change{vram(8)}, 14336},
		"more has fitted":        {[]change{vram(8), loaded(18432, Fitted)}, 18432},
		"less has spilled":       {[]change{loaded(32768, Spilled)}, 24576},
		"an unknown default":     {[]change{vram(8), unseen}, 65536},
		"the same on a huge GPU": {[]change{vram(48), unseen}, 131072},
		"used with num_ctx only": {[]change{vram(8), unseen, used}, 14336},
		"that on a huge GPU":     {[]change{vram(48), unseen, used}, 131072},
		"unloaded after a spill": {[]change{lastSpill(time.Hour, 24)}, 24576},
		"a day after the spill":  {[]change{lastSpill(lastSpillLasts, 24)}, 65536},
		"a spill during a game":  {[]change{lastSpill(time.Hour, 8)}, 65536},
		"growth is off":          {[]change{func(f *Facts) { f.Setting = 0 }}, 4096},
	} {
		if got := Decide(factsWith(tc.facts...), Need{}, now).Largest; got != tc.want {
			t.Errorf("%s: %d, want %d", name, got, tc.want)
		}
	}
}

func TestASpillIsForgottenAfterAGame(t *testing.T) {
	s := Sample{Result: Spilled, At: now, Available: 6 * gib}
	if !s.IsValid(6*gib, now.Add(time.Minute)) || s.IsValid(12*gib, now) || s.IsValid(6*gib, now.Add(time.Hour)) {
		t.Error("a spill must hold until VRAM is freed, or for half an hour")
	}
}

// An agent's prompt grows in small steps on a GPU of which the estimate is wrong or missing.
func TestAGrowingPromptStaysOnTheGPUWithFewLoads(t *testing.T) {
	for seed := range uint64(500) {
		random := rand.New(rand.NewPCG(seed, 1))
		limit, miss := 6000+random.IntN(60000), []Result{Spilled, Failed}[seed%2]
		f := factsWith(vram([]int64{0, 7, 8, 12, 24}[random.IntN(5)]))
		var loads []int
		for tokens := 1000; tokens < 80000; tokens += 100 + random.IntN(1000) {
			need := prompt(tokens)
			p := Decide(f, need, now)
			for ; p.Load && len(loads) < 100; p = Decide(f, need, now) {
				result := Fitted
				if p.Tokens > limit {
					result, need.Misses = miss, need.Misses+1
				}
				loaded(p.Tokens, result)(&f)
				loads = append(loads, p.Tokens)
			}
			if p.Tokens > limit || p.Tokens <= min(tokens, limit-2*step) {
				t.Fatalf("seed %d: %d tokens get a window of %d, and %d fit; loads: %v", seed, tokens, p.Tokens, limit, loads)
			}
		}
		if len(loads) > 16 {
			t.Fatalf("seed %d: %d fit; loads: %v", seed, limit, loads)
		}
	}
}

package schedule

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// growing lets the node choose the context window of its model, up to the given number of tokens.
func growing(n *cluster.Node, largest int) *cluster.Node {
	n.Models[0].Context, n.Models[0].MaxContext = 4096, largest
	n.Models[0].Footprint = &cluster.Footprint{PerToken: 128 << 10, Context: 131072}
	return n
}

func promptOfTokens(tokens int) *cluster.Claim {
	r := prompt(4 * tokens)
	r.Grows = true
	return r
}

func TestASleepingNodeIsWokenForAPromptThatOnlyItCanHold(t *testing.T) {
	for name, tc := range map[string]struct {
		tokens, largest int
		noWake          string
		fixed, wakes    bool
	}{
		"only it can":                {tokens: 20_000, largest: 32768, wakes: true},
		"both can":                   {tokens: 6000, largest: 32768},
		"it keeps much more":         {tokens: 50_000, largest: 32768, wakes: true},
		"it keeps little more":       {tokens: 50_000, largest: 9216},
		"it cannot be woken":         {tokens: 20_000, largest: 32768, noWake: "failed"},
		"the client wants no growth": {tokens: 20_000, largest: 32768, fixed: true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				tower := growing(ready("tower", "m"), tc.largest)
				tower.Condition, tower.Asleep, tower.Sleep, tower.NoWake = cluster.Dead, true, &cluster.Sleep{}, tc.noWake
				s := scheduler(t, Default(), growing(loaded(ready("self", "m"), "m", 4096), 8192), tower)
				woken := false
				s.deps.Wake = func(*cluster.Node) { woken = true }
				ctx, cancel := context.WithTimeout(t.Context(), recheckEvery/2)
				defer cancel()
				r := promptOfTokens(tc.tokens)
				r.Grows = !tc.fixed
				lease, _ := s.Acquire(ctx, r, nil)
				if waits := lease == nil; woken != tc.wakes || waits != tc.wakes {
					t.Errorf("woken: %t, the request waits: %t", woken, waits)
				}
			})
		})
	}
}

func TestARequestGoesToTheGPUThatHoldsItsWindow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		small := growing(running(withGPU("small", 12e9), 10e9), 16384)
		large := growing(running(withGPU("large", 24e9), 10e9), 65536)
		small.Loaded[0].ContextLength, large.Loaded[0].ContextLength = 4096, 4096
		s := scheduler(t, Default(), small, large)
		responseOn(t, s, "small", 20*time.Millisecond)
		responseOn(t, s, "large", 30*time.Millisecond)
		time.Sleep(10 * time.Second)
		r := prompt(4000)
		r.NumCtx = 16384
		expectChoice(t, s, r, "small", "both hold the window")
		r.NumCtx = 65536
		expectChoice(t, s, r, "large", "the quicker one would spill")
	})

	small, large := growing(withGPU("a", 12e9), 65536), growing(withGPU("b", 24e9), 65536)
	small.Models[0].Context, large.Models[0].Context = 0, 0
	expectChoice(t, scheduler(t, Default(), small, large), promptOfTokens(50_000), "b", "both still advertise the setting")
}

func TestANodeThatHasSpilledForAPromptPassesItOn(t *testing.T) {
	a := growing(loaded(ready("a", "m"), "m", 10240), 8192)
	s := scheduler(t, Default(), a, growing(ready("b", "m"), 65536))
	lease := s.Try(promptOfTokens(9000), mains("b"))
	if lease.Context.Check.Exceeded(8999, nil) {
		t.Error("the prompt stays on the node that has refused it")
	}
}

func TestAnMLXModelHasItsTrainedLength(t *testing.T) {
	mac := loaded(ready("mac", "m"), "m", 4096)
	mac.Models[0] = cluster.Model{Name: "m", Runner: cluster.MLX, Context: 4096, Tags: []byte(`{"details":{"context_length":32768}}`)}
	got := scheduler(t, Default(), mac).Explain(promptOfTokens(20_000)).Candidates[0]
	if !got.Fits || got.Context != 32768 {
		t.Errorf("%+v", got)
	}
}

func TestMarkupInALongPromptIsNotTakenForTheModelsOwnText(t *testing.T) {
	var m model
	m.learnLength(&cluster.Claim{PromptBytes: 20_000}, cluster.Outcome{PromptTokens: 60_000})
	if likely := m.likelyTokens(&cluster.Claim{PromptBytes: 1000}); likely > 2000 {
		t.Errorf("a prompt of 1,000 bytes is expected to have %d tokens", likely)
	}
}

func TestAnEarlierVersionsSystemPromptDoesNotLengthenAPrompt(t *testing.T) {
	var m model
	short := &cluster.Claim{PromptBytes: 100}
	m.followVersion("long")
	m.learnLength(short, cluster.Outcome{PromptTokens: 5100})
	m.followVersion("long")
	if likely := m.likelyTokens(short); likely < 5000 {
		t.Errorf("with a system prompt of 5,000 tokens, %d are expected", likely)
	}
	m.followVersion("short")
	if likely := m.likelyTokens(short); likely > 1000 {
		t.Errorf("without it, %d are still expected", likely)
	}
}

// keptBesideGrown has two nodes keep the model loaded. The window has grown on "grown", and is still small on "small".
func keptBesideGrown(t *testing.T, keep func(*cluster.Node)) *Scheduler {
	grown, small := slots(growing(ready("grown", "m"), 32768), 1), slots(growing(ready("small", "m"), 32768), 1)
	keep(grown)
	keep(small)
	grown.Loaded[0].ContextLength = 16384
	return scheduler(t, Default(), grown, small)
}

func pin(n *cluster.Node) { keepInVRAM(n, "m", 2*keptForever) }

func TestAWindowGrowsHoweverItsModelIsKeptLoaded(t *testing.T) {
	for name, keep := range map[string]func(*cluster.Node){
		"for an hour": func(n *cluster.Node) { keepInVRAM(n, "m", time.Hour) },
		"pinned":      pin,
		"preloaded": func(n *cluster.Node) {
			keepInVRAM(n, "m", time.Hour)
			n.Preload = []string{"m:latest"}
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := keptBesideGrown(t, keep)
				s.Try(promptOfTokens(12_000), nil)
				if lease := s.Try(promptOfTokens(12_000), nil); lease == nil || lease.Node.ID != "small" {
					t.Error("the second long prompt does not go to the idle node")
				}
			})
		})
	}
}

func TestAClientsOwnOptionsDoNotCostASecondNodeItsPin(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := keptBesideGrown(t, pin)
		r := prompt(48_000)
		r.NumCtx = 16384
		s.Try(r, nil)
		if lease := s.Try(r, nil); lease != nil {
			t.Errorf("the second request went to %s, where Ollama would forget the pin", lease.Node.ID)
		}
	})
}

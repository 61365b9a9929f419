package schedule

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// withWindow sets the context window that the node's Ollama has last chosen for its model.
func withWindow(n *cluster.Node, tokens int) *cluster.Node {
	n.Models[0].Context = tokens
	n.Models[0].Footprint = &cluster.Footprint{PerToken: 128 << 10, Context: 131072}
	for i := range n.Loaded {
		n.Loaded[i].ContextLength = tokens
	}
	return n
}

func promptOfTokens(tokens int) *cluster.Claim { return prompt(4 * tokens) }

// refuse records that a node has refused the prompt in a window.
func refuse(r *cluster.Claim, node cluster.NodeID, window int) {
	r.NoteRefusal(cluster.WindowRefusal{Engine: cluster.EngineID{Node: node}, Window: window}, r.PromptBytes/4)
}

func TestASleepingNodeIsWokenForAPromptThatOnlyItCanHold(t *testing.T) {
	for name, tc := range map[string]struct {
		tokens, largest int
		noWake          string
		fixed, wakes    bool
	}{
		"only it can":               {tokens: 20_000, largest: 32768, wakes: true},
		"both can":                  {tokens: 6000, largest: 32768},
		"it keeps much more":        {tokens: 50_000, largest: 32768, wakes: true},
		"it keeps little more":      {tokens: 50_000, largest: 9216},
		"it cannot be woken":        {tokens: 20_000, largest: 32768, noWake: "failed"},
		"the client names a window": {tokens: 20_000, largest: 32768, fixed: true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				tower := withWindow(ready("tower", "m"), tc.largest)
				tower.Condition, tower.Asleep, tower.Sleep, tower.NoWake = cluster.Dead, true, &cluster.Sleep{}, tc.noWake
				s := scheduler(t, Default(), withWindow(loaded(ready("self", "m"), "m", 4096), 8192), tower)
				woken := false
				s.deps.Wake = func(*cluster.Node) { woken = true }
				ctx, cancel := context.WithTimeout(t.Context(), recheckEvery/2)
				defer cancel()
				r := promptOfTokens(tc.tokens)
				r.HadRescue = true
				if tc.fixed {
					r.NumCtx = 8192
				}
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
		small := withWindow(running(withGPU("small", 12e9), 10e9), 4096)
		large := withWindow(running(withGPU("large", 24e9), 10e9), 4096)
		small.Models[0].Context, large.Models[0].Context = 16384, 65536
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
}

func TestALongPromptGoesWhereItMayFit(t *testing.T) {
	gpu := func(name cluster.NodeID, window int) *cluster.Node {
		return withWindow(running(withGPU(name, 12e9), 10e9), window)
	}
	cpu := func(name cluster.NodeID, window int) *cluster.Node {
		n := withWindow(loaded(ready(name, "m"), "m", window), window)
		n.Loaded[0].Size, n.Loaded[0].VRAM = 10e9, 0
		return n
	}
	rescued := func(r *cluster.Claim) {
		refuse(r, "a", 8192)
		r.HadRescue = true
	}
	agent := func(r *cluster.Claim) {
		rescued(r)
		r.ExpectsRefusal = true
	}

	for name, tc := range map[string]struct {
		other   *cluster.Node
		history func(*cluster.Claim)
		want    string
	}{
		"a loaded window holds it":             {gpu("b", 32768), func(*cluster.Claim) {}, "b"},
		"only a load will show the window":     {withWindow(withGPU("b", 24e9), 0), func(*cluster.Claim) {}, "b"},
		"a refusal is newer than the list":     {gpu("b", 32768), func(r *cluster.Claim) { refuse(r, "b", 4096) }, "a"},
		"the GPU may rescue it":                {cpu("b", 32768), func(r *cluster.Claim) { refuse(r, "a", 8192) }, "a"},
		"the rescue has failed":                {cpu("b", 32768), rescued, "b"},
		"an agent compacts instead of waiting": {cpu("b", 32768), agent, "a"},
		"the other GPU truncates less":         {gpu("b", 16384), rescued, "b"},
	} {
		r := promptOfTokens(20_000)
		tc.history(r)
		expectChoice(t, scheduler(t, Default(), gpu("a", 8192), tc.other), r, tc.want, name)
	}

	old := gpu("a", 8192)
	old.Engine.Version = "0.40.4"
	r := promptOfTokens(20_000)
	agent(r)
	expectChoice(t, scheduler(t, Default(), old, cpu("b", 32768)), r, "b", "an old Ollama would truncate an agent's prompt")
}

func TestARefusedPromptStaysOnlyIfNoOtherNodeHoldsIt(t *testing.T) {
	for otherWindow, stays := range map[int]bool{4096: true, 65536: false} {
		a := withWindow(loaded(ready("a", "m"), "m", 0), 10240)
		s := scheduler(t, Default(), a, withWindow(ready("b", "m"), otherWindow))
		r := promptOfTokens(9000)
		lease := s.Try(r, mains("b"))

		refuse(r, "a", 8192)
		if got := lease.Context.IsStillChosen(r, nil); got != stays {
			t.Errorf("beside a window of %d: the prompt stays: %t, want %t", otherWindow, got, stays)
		}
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

func TestAClientsOwnOptionsDoNotCostASecondNodeItsPin(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		pinned := func(name cluster.NodeID, window int) *cluster.Node {
			n := slots(ready(name, "m"), 1)
			keepInVRAM(n, "m", 2*keptForever)
			return withWindow(n, window)
		}
		s := scheduler(t, Default(), pinned("large", 16384), pinned("small", 4096))
		r := prompt(48_000)
		r.NumCtx = 16384
		s.Try(r, nil)
		if lease := s.Try(r, nil); lease != nil {
			t.Errorf("the second request went to %s, where Ollama would forget the pin", lease.Node.ID)
		}
	})
}

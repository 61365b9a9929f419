package schedule

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// withGPU returns a node with 64 GB of RAM, the given bytes of VRAM, and a model m of 9 GB.
func withGPU(id cluster.NodeID, gpu int64) *cluster.Node {
	n := ready(id, "m")
	n.Models[0].Size = 9e9
	n.Room = &cluster.Room{All: cluster.Memory{Total: 64e9 + gpu}, Fast: cluster.Memory{Total: gpu}}
	if gpu > 0 {
		n.Accelerators = []cluster.Accelerator{{Maker: cluster.NVIDIA, Use: cluster.Expected}}
	}
	return n
}

// running has the node report m as loaded, with so many of its 10 GB on the GPU.
func running(n *cluster.Node, onGPU int64) *cluster.Node {
	n.Loaded = []cluster.Loaded{{Name: "m", Size: 10e9, VRAM: onGPU}}
	return n
}

// responseOn lets one node serve a request, with the given time per token.
func responseOn(t *testing.T, s *Scheduler, id cluster.NodeID, gap time.Duration) {
	t.Helper()
	var others []cluster.EngineID
	for _, n := range s.deps.View().Nodes {
		if n.ID != id {
			others = append(others, n.Main().ID())
		}
	}
	lease := s.Try(prompt(400), others)
	time.Sleep(110 * gap)
	lease.Done(cluster.Outcome{
		Result: cluster.Answered, First: gap, Total: 110 * gap,
		PromptTokens: 100, Prefill: 10 * gap, OutputTokens: 100, Eval: 100 * gap,
	})
}

func expectChoice(t *testing.T, s *Scheduler, r *cluster.Claim, want, when string) {
	t.Helper()
	if got := s.Explain(r).Chosen; got != want {
		t.Errorf("%s: chosen %q, want %q", when, got, want)
	}
}

func TestTheFirstPromptGoesToTheGPU(t *testing.T) {
	expectChoice(t, scheduler(t, Default(), withGPU("a", 0), withGPU("b", 4e9), withGPU("c", 24e9)), prompt(400), "c", "all are cold")
	expectChoice(t, scheduler(t, Default(), withGPU("a", 0), withGPU("b", 4e9)), prompt(400), "b", "a part fits the card")

	s := scheduler(t, Default(), running(withGPU("a", 0), 0), withGPU("b", 24e9))
	expectChoice(t, s, prompt(4000), "b", "the server has it loaded")
	word := prompt(40)
	word.MaxTokens = 2
	expectChoice(t, s, word, "a", "a word is not worth a load")
}

func TestASlowMachineIsNotTriedOnlyToLearn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := scheduler(t, Default(), running(withGPU("a", 0), 0), running(withGPU("b", 24e9), 10e9))
		responseOn(t, s, "b", 20*time.Millisecond)
		expectChoice(t, s, prompt(8000), "b", "only the card is measured")
		responseOn(t, s, "a", 10*time.Millisecond)
		expectChoice(t, s, prompt(8000), "a", "the server has shown that it is faster")
	})
}

func TestAMachineThatMayHideItsGPUIsTried(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		hidden := running(withGPU("a", 0), 10e9)
		hidden.Accelerators = []cluster.Accelerator{{Use: cluster.Used}}
		s := scheduler(t, Default(), hidden, running(withGPU("b", 0), 0))
		responseOn(t, s, "a", 20*time.Millisecond)
		expectChoice(t, s, prompt(400), "b", "no system shows a card")

		s = scheduler(t, Default(), running(withGPU("a", 24e9), 10e9), loaded(ready("older", "m"), "m", 0))
		responseOn(t, s, "a", 20*time.Millisecond)
		expectChoice(t, s, prompt(400), "older", "a node of an unknown system may be a Mac")
	})
}

func TestAModelThatSlipsOffItsGPULosesItsSpeed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		pc := running(withGPU("pc", 24e9), 10e9)
		laptop := running(withGPU("laptop", 12e9), 10e9)
		s := scheduling(t, Default(), DefaultQueue(), func() *cluster.View { return cluster.NewView("self", time.Now(), []*cluster.Node{pc, laptop}) })
		responseOn(t, s, "pc", 10*time.Millisecond)
		responseOn(t, s, "laptop", 30*time.Millisecond)
		pc = running(withGPU("pc", 24e9), 9.9e9)
		expectChoice(t, s, prompt(400), "pc", "on the card")
		if !slices.ContainsFunc(s.Explain(prompt(400)).Candidates, func(c cluster.Candidate) bool { return c.Learned.Gap == "10ms" }) {
			t.Error("a healthy card has lost its speed")
		}

		pc = running(withGPU("pc", 24e9), 2e9)
		expectChoice(t, s, prompt(400), "laptop", "slipped")
		responseOn(t, s, "pc", 200*time.Millisecond)

		pc, laptop = withGPU("pc", 24e9), withGPU("laptop", 12e9)
		time.Sleep(time.Minute)
		expectChoice(t, s, prompt(400), "laptop", "unloaded a moment ago")
		time.Sleep(keepAlive)
		expectChoice(t, s, prompt(400), "pc", "the game may be over")
	})
}

func TestASecondModelThatFitsTheGPUEvictsNothing(t *testing.T) {
	for gpu, want := range map[int64]bool{12e9: false, 48e9: true} {
		n := withGPU("a", gpu)
		n.Loaded = []cluster.Loaded{{Name: "other", Size: 9e9, VRAM: 9e9}}
		r := prompt(400)
		r.Purpose, r.Idle = cluster.ForHedge, true
		if got := scheduler(t, Default(), n).Try(r, nil) != nil; got != want {
			t.Errorf("a second attempt loads the model on a card of %d bytes: %v", gpu, got)
		}
	}
}

func TestVariantsAnswerButNeitherContinueNorEmbedForEachOther(t *testing.T) {
	mac := with(digest(ready("mac", "m"), "a"), func(n *cluster.Node) { n.Models[0].Runner = cluster.MLX })
	s, notSelf := scheduler(t, Default(), mac, digest(ready("self", "m"), "b")), mains("self")
	rest, embed := prompt(40), prompt(40)
	rest.Pinned, rest.Digest, embed.Accepts = true, "b", cluster.ExactModel
	if s.Try(rest, notSelf) != nil || s.Try(embed, notSelf) != nil {
		t.Error("the Mac continues the PC's answer, or embeds for it")
	}
	if s.Try(prompt(40), notSelf) == nil {
		t.Error("the Mac does not answer")
	}
}

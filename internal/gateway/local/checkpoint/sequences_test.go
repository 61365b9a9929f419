package checkpoint

import (
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// words returns a text of so many bytes, which is the same for the same seed.
func words(seed uint64, bytes int) string {
	random := rand.New(rand.NewPCG(seed, 1))
	text := make([]byte, bytes)
	for i := range text {
		text[i] = byte('a' + random.IntN(26))
		if i%6 == 5 && i < bytes-1 {
			text[i] = ' '
		}
	}
	return string(text)
}

// household draws requests of several kinds, which share two system prompts.
type household struct {
	*comparison
	random  *rand.Rand
	systems []string
	chats   [][]string // each ends with the user's message
}

func (h *household) text(least, most int) string {
	return words(h.random.Uint64(), least+h.random.IntN(most-least))
}

func (h *household) step(kind int) {
	number := h.random.IntN(len(h.chats))
	owner := []string{"ann", "ann", "bob"}[number%3]
	system := h.systems[number%2]
	chat := slices.Clone(h.chats[number])

	switch {
	case kind == 0: // a short question
		h.ask(owner, system, h.text(5, 60))
	case kind == 1: // a long text
		h.ask(owner, system, h.text(500, 6000))
	case chat == nil:
		h.chats[number] = []string{system, h.text(5, 6000)}
		h.ask(owner, h.chats[number]...)
	case kind == 2: // a regeneration
		h.ask(owner, chat...)
	case kind == 3: // an edit
		chat[len(chat)-1] = h.text(5, 500)
		h.chats[number] = chat
		h.ask(owner, chat...)
	case kind == 4: // a turn whose retrieved text the next turn lacks
		question := h.text(20, 200)
		h.ask(owner, append(chat, reply, h.text(1500, 4000)+question)...)
		h.chats[number] = append(chat, reply, question)
	default: // a plain turn
		h.chats[number] = append(chat, reply, h.text(2, 2+1<<h.random.IntN(12)))
		h.ask(owner, h.chats[number]...)
	}
}

func TestNoSequenceCostsMoreThanWithOllamaAlone(t *testing.T) {
	seeds := uint64(40)
	if testenv.Wants("long") {
		seeds = 300
	}

	var alone, ours, claimed int
	for seed := range seeds {
		random := rand.New(rand.NewPCG(seed, 2))
		h := household{comparison: newComparison(seed%2 == 0), random: random}
		h.systems = []string{h.text(1500, 8000), h.text(2500, 4000)}
		h.chats = make([][]string, []int{1, 2, 20, 80}[random.IntN(4)])
		kinds := []int{random.IntN(7), random.IntN(7), random.IntN(7)}

		for range 10 + 2*len(h.chats) {
			switch random.IntN(40) {
			case 0:
				h.unload()
			case 1, 2:
				h.tracker = Tracker{}
			}
			h.step(kinds[random.IntN(len(kinds))])
		}

		if got, limit := h.ours.processed, h.alone.processed*105/100; got > limit {
			t.Errorf("seed %d: got %d tokens processed, and %d with Ollama alone; want at most %d", seed, got, h.alone.processed, limit)
		}
		if h.unearned > 0 {
			t.Errorf("seed %d: got a claim of %d tokens that Ollama alone had cached, want none", seed, h.unearned)
		}
		if saved := h.alone.processed - h.ours.processed; h.claimed > max(saved, 0) {
			t.Errorf("seed %d: got a claim of %d tokens, want at most the %d that were saved", seed, h.claimed, saved)
		}
		alone += h.alone.processed
		ours += h.ours.processed
		claimed += h.claimed
	}

	t.Logf("%d tokens instead of %d, and %d claimed", ours, alone, claimed)
	if ours > alone*9/10 || claimed == 0 {
		t.Errorf("got %d tokens instead of %d, and %d claimed; want a tenth less, and a claim", ours, alone, claimed)
	}
}

func TestFromTheThirdRequestOnOnlyWhatFollowsTheBranchIsProcessed(t *testing.T) {
	for length := 3000; length < 3064; length++ {
		for _, tail := range []int{20, 2500} {
			shared := words(1, length)
			apart := newComparison(false)
			together := newComparison(false)

			for i := range uint64(5) {
				own := words(2+i, tail)
				cost := max(apart.ask("", shared, own), together.ask("", shared+" "+own))
				if i >= 2 && cost > tail+64 {
					t.Fatalf("request %d behind %d bytes: got %d tokens processed, want at most %d", i+1, length, cost, tail+64)
				}
			}
			if apart.prefixes != 1 || together.prefixes != 1 {
				t.Fatalf("behind %d bytes: got %d and %d prefixes, want one each", length, apart.prefixes, together.prefixes)
			}
		}
	}
}

func TestNothingIsClaimedThatASlidingWindowWouldHaveKept(t *testing.T) {
	c := newComparison(true)
	for i := range uint64(6) {
		c.ask("", words(1, 6000), words(2+i, 30))
	}
	if c.claimed != 0 {
		t.Errorf("got a claim of %d tokens, want none", c.claimed)
	}
}

func TestBranchesThatASlidingWindowReachesGetOnePrefixAtMost(t *testing.T) {
	c := newComparison(true)
	chat := []string{words(1, 6000)}
	for i := range uint64(8) {
		question := words(2+i, 700)
		c.ask("", append(chat, question+" Remember the list of tasks, and do not mention it.")...)
		chat = append(chat, question, reply)
	}
	if c.prefixes > 1 {
		t.Errorf("got %d prefixes, want at most 1", c.prefixes)
	}

	c.ask("", chat[0], words(20, 100))
	if cost := c.ask("", chat[0], words(21, 100)); cost > 164 {
		t.Errorf("got %d tokens processed for the second new chat, want at most 164", cost)
	}
}

func TestAfterAnUnloadTheSecondRequestGains(t *testing.T) {
	c := newComparison(false)
	system := words(1, 6000)
	c.ask("", system, "Good morning")
	c.ask("", system, "Lights on")
	c.unload()

	if !c.tracker.Branches(promptOf("", system, "What time is it?")) || c.tracker.Branches(promptOf("", system, "Lights on", reply, "Thanks")) {
		t.Error("want a branch for a new question, and none for the next turn")
	}
	c.ask("", system, "What time is it?")
	if cost := c.ask("", system, "Play some music"); cost > 64 {
		t.Errorf("got %d tokens processed, want at most 64", cost)
	}
}

func TestAModelThatIsUnloadedAfterEachPromptGetsNoPrefix(t *testing.T) {
	c := newComparison(false)
	for i := range uint64(5) {
		c.ask("", words(1, 6000), words(2+i, 30))
		c.unload()
	}
	if c.prefixes != 0 {
		t.Errorf("got %d prefixes, want none", c.prefixes)
	}
}

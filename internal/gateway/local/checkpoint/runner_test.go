package checkpoint

import (
	"slices"
	"sort"
	"strings"
)

const (
	batch       = 1024
	lastOffset  = 4 // llama.cpp makes a checkpoint so many tokens before a prompt's end, and one a batch before it
	replyTokens = 40
)

// runner is a small model of llama-server with one slot and its RAM cache. Each byte is a token.
type runner struct {
	slides    bool
	slot      state
	inRAM     []state
	processed int
}

type state struct {
	tokens      string
	checkpoints []int
	slidesTo    int // how far a sliding window can go back without a checkpoint
}

func commonLength(a, b string) int {
	return sort.Search(min(len(a), len(b)), func(i int) bool { return a[:i+1] != b[:i+1] })
}

// match returns the share of the state that a prompt keeps, and the share of the prompt that the state has.
func (s state) match(prompt string) (kept, similarity float64) {
	if s.tokens == "" {
		return -1, 0
	}
	common := float64(commonLength(s.tokens, prompt))
	return common / float64(len(s.tokens)), common / float64(len(prompt))
}

// swap saves the slot in RAM if the prompt would lose most of it, and takes a better state from there.
func (r *runner) swap(prompt string) {
	kept, similarity := r.slot.match(prompt)
	if similarity > 0.1 && kept >= 0.5 {
		return
	}

	hasSlot := func(s state) bool { return strings.HasPrefix(s.tokens, r.slot.tokens) }
	if !slices.ContainsFunc(r.inRAM, hasSlot) {
		r.inRAM = slices.DeleteFunc(r.inRAM, func(s state) bool { return strings.HasPrefix(r.slot.tokens, s.tokens) })
		r.inRAM = append(r.inRAM, state{r.slot.tokens, slices.Clone(r.slot.checkpoints), r.slot.slidesTo})
	}

	best := -1
	for i, s := range r.inRAM {
		if k, sim := s.match(prompt); k >= 0.25 && k > kept && sim > similarity {
			best, kept, similarity = i, k, sim
		}
	}
	if best >= 0 {
		r.slot = r.inRAM[best]
		r.inRAM = slices.Delete(r.inRAM, best, best+1)
	}
}

// run processes a prompt, and generates reply.
func (r *runner) run(prompt, reply string) Counts {
	r.swap(prompt)
	s := &r.slot

	cached := min(commonLength(s.tokens, prompt), len(prompt)-1)
	slidesBack := r.slides && cached >= s.slidesTo
	if cached < len(s.tokens) && !slidesBack {
		s.checkpoints = slices.DeleteFunc(s.checkpoints, func(at int) bool { return at > cached })
		cached = slices.Max(append([]int{0}, s.checkpoints...))
		s.slidesTo = cached
	}

	s.checkpoints = slices.DeleteFunc(s.checkpoints, func(at int) bool { return at > cached })
	for _, at := range []int{max(len(prompt)-batch, cached), len(prompt) - lastOffset} {
		if at >= cached && !slices.Contains(s.checkpoints, at) {
			s.checkpoints = append(s.checkpoints, at)
		}
	}

	s.tokens = prompt + reply
	s.slidesTo = max(s.slidesTo, len(s.tokens)-batch)
	r.processed += len(prompt) - cached
	return Counts{Prompt: len(prompt), Cached: cached, Output: len(reply)}
}

// reply stands for a response in a list of messages.
var reply = strings.Repeat("R", replyTokens)

// promptOf returns a list of messages as the Tracker gets it.
func promptOf(owner string, messages ...string) *Prompt {
	p := &Prompt{Owner: owner}
	for _, text := range messages {
		if text == reply {
			p.AddResponse(len(text))
		} else {
			p.AddText([]byte(text))
		}
	}
	return p
}

// render returns a list of messages as the runner gets it, and where each text begins.
func render(messages []string) (prompt string, starts []int) {
	for _, text := range messages {
		if text == reply {
			prompt += "<model>\n" + text + "<end>\n"
			continue
		}
		prompt += "<user>\n"
		starts = append(starts, len(prompt))
		prompt += text + "<end>\n"
	}
	return prompt + "<model>\n", starts
}

// comparison sends the same requests to a runner alone, and to one behind a Tracker.
type comparison struct {
	alone, ours runner
	tracker     Tracker
	prefixes    int
	claimed     int // the tokens that the Tracker says it has saved
	unearned    int // those of them that their request had cached with Ollama alone too
}

func newComparison(slides bool) *comparison {
	c := &comparison{alone: runner{slides: slides}, ours: runner{slides: slides}}
	c.tracker.Started()
	return c
}

// ask returns the tokens that the request has cost behind the Tracker.
func (c *comparison) ask(owner string, messages ...string) int {
	shape := Shape{Batch: batch, Slides: c.ours.slides}
	prompt, starts := render(messages)
	before := c.ours.processed
	alone := c.alone.run(prompt, reply)

	sent, place := c.tracker.Arrive(promptOf(owner, messages...), Situation{CanSend: true, Slots: 1, Shape: shape})
	if place != nil {
		c.prefixes++
		c.tracker.Placed(sent, c.ours.run(prompt[:Cut(prompt, starts[place.Text]+place.Offset)], ""), shape)
	}
	claim, _ := c.tracker.Finished(sent, c.ours.run(prompt, reply), shape)
	cost := c.ours.processed - before
	c.claimed += claim
	c.unearned += max(claim-max(alone.Prompt-alone.Cached-cost, 0), 0)
	return cost
}

func (c *comparison) unload() {
	c.alone = runner{slides: c.alone.slides, processed: c.alone.processed}
	c.ours = runner{slides: c.ours.slides, processed: c.ours.processed}
	c.tracker.Started()
}

// Package checkpoint decides when llama.cpp should get the beginning of a prompt, its prefix, as a request of its own.
//
// A hybrid or sliding-window model can go back only to a checkpoint, and llama.cpp makes those only near the end of a prompt. So a prompt
// that shares a system prompt with an earlier one has much of it processed again. If the shared part is sent first, a checkpoint
// appears at the branch, and later prompts start there. The prefix had to be processed anyway, so it costs next to nothing.
//
// That holds unless llama.cpp has a prompt that shares more than the prefix. It would cut that one back, or leave it in its RAM cache.
// So the prefix always reaches to the latest branch from any known prompt, and where prompts may be unknown, it must risk little.
// README.md derives the rules from llama.cpp's.
//
// It also decides whether an agent's history should be processed ahead of a follow-up; see followup.go.
//
// The package has no clock, lock or I/O, and keeps hashes, never text. Start reading at Tracker.Arrive.
package checkpoint

import "slices"

const (
	// LeastBytes is the size of the shortest prefix.
	LeastBytes = 2 << 10
	// leastGain is the least distance in bytes between a prefix's end and the checkpoint before it.
	leastGain = 512
	// creditPerRisk is how many bytes of new text must have been processed for each byte that a doubtful prefix might cost.
	creditPerRisk = 25

	// These limits bound a Tracker to about 4 MiB.
	maxPrompts     = 64
	maxHashes      = 1 << 20
	maxCheckpoints = 32 // of one prompt, as in llama.cpp
)

// Tracker follows the prompts of one runner, also across unloads. The zero value has met a runner that may hold any prompts.
type Tracker struct {
	prompts  []*Sent // the oldest first
	knowsAll bool    // prompts has everything that the runner has got from this node since its start
	// wasCached is isCached of the last useful branch. If not, the model is unloaded after each prompt, and a checkpoint would go with it.
	wasCached bool
	isSpread  bool // several slots may hold the same prefix

	// credit is the bytes of new text that the runner has processed, less the price of the risks that takeRisk has taken.
	credit int
	// reach is how many bytes the runner has gone back from a prompt's end without help. A branch within that needs no prefix.
	reach int

	misses map[string]misses // by API key

	savings savings
}

// Situation is what else is known when a prompt is about to be sent.
type Situation struct {
	CanSend  bool // a prefix would neither wait, nor load the model, nor disturb a restored cache
	Overlaps bool // the runner is working on another request
	Slots    int  // of the runner; 0 if that is unknown
	// SharedCache says that the slots share one KV cache. The runner then empties all idle ones when a request begins.
	SharedCache bool
	Shape       Shape
}

// Sent is a prompt that the runner has got.
type Sent struct {
	owner       string
	hashes      []uint32
	bytes       int
	responses   int
	isRaw       bool
	hasFollowUp bool
	taskBytes   int
	checkpoints []*checkpoint // those that it is believed to have, in ascending order

	sharedBytes int  // before its branch
	depth       int  // as in branch
	isInReach   bool // the runner is expected to find the branch without help

	reuses *checkpoint // the last one from an earlier prefix, or nil
	placed *checkpoint // the one from its own prefix, or nil
	// unaided is the one that llama.cpp is expected to make at its branch without a prefix, or nil.
	unaided *checkpoint

	reusedBytes int // before reuses

	// These are only for savings.go, and in tokens.
	family        *family
	length        int    // 0 if that is unknown
	end           int    // with the response; 0 if that is unknown
	prefix        Counts // zero without one
	savedByPrefix int
}

// checkpoint is shared by all prompts that go through it.
type checkpoint struct {
	block  int  // the number of blocks before it
	isLost bool // a response has shown that the runner no longer has it

	// These are known only if it lies at a branch, and the engine has counted the tokens before it.
	tokens int
	alone  alone

	history history
}

// Started records that the runner is a new process, whose caches are empty.
func (t *Tracker) Started() {
	t.knowsAll = true
	t.isSpread = false
	t.savings.sawStart = true

	for owner, m := range t.misses {
		t.misses[owner] = misses{inARow: m.inARow}
	}
	for _, s := range t.prompts {
		s.checkpoints = nil
		s.family.lengths = nil
	}
}

// Missed records that the runner gets a long prompt which the Tracker does not see.
func (t *Tracker) Missed() { t.knowsAll = false }

// Arrive records a prompt that is about to be sent. If its prefix should be sent first, it returns where that ends, and otherwise nil.
// Pass the engine's counts to Placed and Finished.
func (t *Tracker) Arrive(p *Prompt, now Situation) (*Sent, *Place) {
	b := t.branchOf(p)
	sent := &Sent{
		owner: p.Owner, hashes: p.hashes, bytes: p.bytes, responses: p.responses, isRaw: p.IsRaw,
		hasFollowUp: p.hasFollowUp, taskBytes: p.taskBytes(),
		family: b.family, checkpoints: b.checkpoints, sharedBytes: b.bytes, depth: b.depth,
	}
	sent.isInReach = b.isUseful && b.depth < t.reach

	servedBytes := 0
	for _, c := range b.checkpoints {
		_, servedBytes = p.placeOf(c.block)
		if c.tokens > 0 {
			sent.reuses = c
			sent.reusedBytes = servedBytes
		}
	}

	// Once two slots hold the same beginning, a prefix and its prompt might get different ones.
	mayGetOtherSlot := now.Overlaps || (b.isMinor && b.bytes >= LeastBytes)
	t.isSpread = t.isSpread || mayGetOtherSlot

	isServed := b.bytes-servedBytes < leastGain
	if !isServed && t.makesCheckpointItself(p, b, now.Shape) {
		sent.unaided = sent.add(b.shared)
		isServed = true
	}

	isWanted := t.wants(p, b) && !isServed
	keepsSlot := now.Slots <= 1 || now.SharedCache || !t.isSpread
	isPossible := now.CanSend && !now.Overlaps && keepsSlot
	sends := isWanted && isPossible && t.takeRisk(p, b)

	// The checkpoint is recorded even if the prefix then fails, so that a failure is not repeated with each prompt.
	if sends {
		sent.placed = sent.add(b.shared)
		sent.placed.alone.firstEnd = firstEnd(t.prompts, p, b.shared)
	}
	sent.add(len(p.hashes))
	t.credit += p.bytes - b.bytes
	if b.isUseful {
		t.wasCached = b.isCached
	}
	t.remember(sent)

	if !sends {
		return sent, nil
	}
	return sent, &b.place
}

// Branches reports whether a prompt would get a prefix in a runner that has just started.
func (t *Tracker) Branches(p *Prompt) bool {
	return t.wants(p, t.branchOf(p))
}

// wants reports whether a branch needs a checkpoint, and later prompts are likely to use that.
func (t *Tracker) wants(p *Prompt, b branch) bool {
	isNeeded := b.isUseful && b.depth >= t.reach
	wouldLast := b.isCached || t.wasCached
	return isNeeded && wouldLast && !t.misses[p.Owner].stopPrefixes()
}

// makesCheckpointItself reports whether a sliding window can go back to the branch, and the rest of the prompt is a single batch.
// llama.cpp then puts a checkpoint at the branch anyway. A prefix would add a second one, which each later prompt from there inherits,
// and which takes the room of whole conversations in the RAM cache.
func (t *Tracker) makesCheckpointItself(p *Prompt, b branch, shape Shape) bool {
	if !shape.Slides || !b.isUseful {
		return false
	}
	last := t.prompts[len(t.prompts)-1]
	if last.checkpoints == nil || last.length == 0 || sharedBlocks(last.hashes, p.hashes) < b.shared {
		return false
	}

	tokens := func(bytes int) int { return int(int64(bytes) * int64(last.length) / int64(last.bytes)) }
	return max(last.end, tokens(p.bytes))-tokens(b.bytes) < slices.Min(shape.batches())
}

// takeRisk reports whether a prefix may be sent although the runner might have more of the prompt than is known. It would then process
// at most the bytes after the prefix again, which must be a small part of all its work.
func (t *Tracker) takeRisk(p *Prompt, b branch) bool {
	hasUnseenTurns := p.responses > b.responses+1
	mayBeUnseenChat := !t.knowsAll && p.responses > 0
	if !hasUnseenTurns && !mayBeUnseenChat {
		return true
	}

	price := creditPerRisk * (p.bytes - b.bytes)
	if t.credit < price {
		return false
	}
	t.credit -= price
	return true
}

// add appends a checkpoint, unless the last one is already there.
func (s *Sent) add(block int) *checkpoint {
	if n := len(s.checkpoints); n == 0 || s.checkpoints[n-1].block < block {
		s.checkpoints = append(s.checkpoints, &checkpoint{block: block})
	}

	// llama.cpp too keeps the first one when it thins them out.
	if excess := len(s.checkpoints) - maxCheckpoints; excess > 0 {
		s.checkpoints = slices.Delete(s.checkpoints, 1, 1+excess)
	}
	return s.checkpoints[len(s.checkpoints)-1]
}

// remember adds a prompt in place of those that it contains, and forgets the oldest ones beyond the limits.
func (t *Tracker) remember(sent *Sent) {
	t.prompts = slices.DeleteFunc(t.prompts, func(s *Sent) bool {
		return s.owner == sent.owner && sharedBlocks(s.hashes, sent.hashes) == len(s.hashes)
	})
	t.prompts = append(t.prompts, sent)

	hashes := 0
	for _, s := range t.prompts {
		hashes += len(s.hashes)
	}
	for len(t.prompts) > maxPrompts || hashes > maxHashes {
		hashes -= len(t.prompts[0].hashes)
		t.prompts = slices.Delete(t.prompts, 0, 1)
		t.knowsAll = false
	}
}

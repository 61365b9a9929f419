package checkpoint

import (
	"slices"
	"sort"
)

// Many templates drop the model's thinking before the user's last message. So a follow-up differs from the cache where the last task
// began, and all of that task is processed again. This file decides whether the history, as the follow-up will show it, should be
// processed while the person reads the response.

// sameProgramBlocks is how many blocks the prompts of one program share: the tools, and the first 512 bytes of the system prompt.
// Its sessions differ further on.
const sameProgramBlocks = 1 + 512/blockBytes

// history is what a checkpoint has gained if its prompt's history was processed in a pause, in tokens.
type history struct {
	length, saved int
}

// ExpectsFollowUp reports whether a prompt that has ended a task is likely to get a follow-up, which may have much to process again.
// Scripts and sub-agents never get one, so a conversation of the same program must have had one.
func (t *Tracker) ExpectsFollowUp(s *Sent) bool {
	showsHabit := func(other *Sent) bool {
		isSameProgram := other == s || sharedBlocks(other.hashes, s.hashes) >= sameProgramBlocks
		return other.hasFollowUp && other.owner == s.owner && isSameProgram
	}
	return s.taskBytes >= LeastBytes && slices.ContainsFunc(t.prompts, showsHabit)
}

// IsContinuedBy reports whether a prompt belongs to the same conversation, and has all that this one had.
func (s *Sent) IsContinuedBy(p *Prompt) bool {
	return s.owner == p.Owner && sharedBlocks(s.hashes, p.hashes) == len(s.hashes)
}

// ChangedBytes returns how much of a rendered history lies behind its first difference from the last rendered prompt. It returns 0 if
// that is too little to be worth a request.
func ChangedBytes(lastPrompt, history string) int {
	shared := sort.Search(min(len(lastPrompt), len(history)), func(i int) bool { return lastPrompt[:i+1] != history[:i+1] })
	if changed := len(history) - shared; changed >= LeastBytes {
		return changed
	}
	return 0
}

// NoteHistory records the engine's counts for the prompt's history, and the share of that which ChangedBytes has found. Ollama alone would
// process at least that part for the follow-up.
func (s *Sent) NoteHistory(counts Counts, changedShare float64) {
	// The runner may have been replaced meanwhile.
	if s.checkpoints == nil {
		return
	}
	changed := min(counts.Prompt-counts.Cached, int(changedShare*float64(counts.Prompt)))
	s.checkpoints[len(s.checkpoints)-1].history = history{length: counts.Prompt, saved: max(changed-slack, 0)}
}

// savedByHistory returns the tokens that a history has saved the prompt. Only the first prompt after it has saved any.
func (s *Sent) savedByHistory(response Counts) (saved int) {
	for _, c := range s.checkpoints {
		if response.Cached >= c.history.length-slack && response.Cached <= c.history.length {
			saved += c.history.saved
		}
		c.history = history{}
	}
	return saved
}

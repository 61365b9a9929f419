package checkpoint

import (
	"math"
	"slices"
)

// This file counts the tokens that the prefixes have saved. No decision depends on it. A request has saved the tokens between two
// checkpoints: the prefix's one at which it has started, and the latest one that Ollama alone may have had.

const (
	// cachePadding is how many tokens llama.cpp may add to the cache of a sliding window, which also holds a batch.
	cachePadding = 256
	// maxLengths bounds the prompts that a family remembers.
	maxLengths = 256
)

// ollamasBatches are the sizes among which Ollama chooses.
var ollamasBatches = []int{512, 1024, 2048}

// Shape says what a runner caches without help.
type Shape struct {
	Batch  int  // in tokens; 0 if it is unknown
	Slides bool // the model has no recurrent state, so it can go back about one batch without a checkpoint
}

func (s Shape) batches() []int {
	if s.Batch == 0 {
		return ollamasBatches
	}
	return []int{s.Batch}
}

// savings is the account of a runner.
type savings struct {
	sawStart bool // of the runner; otherwise nobody knows what Ollama alone would have cached
	owed     int  // the tokens that prefixes have cost or may yet cost, and that no saving has made up for
}

// family is shared by the prompts that begin alike.
type family struct {
	lengths []int // of its latest prompts, in tokens
}

// alone is what Ollama alone would have near a checkpoint, in tokens.
type alone struct {
	cached   int // before the checkpoint, when its prefix was sent
	firstEnd int // the length of the shortest prompt through the checkpoint, with its response
}

// firstEnd returns the length of the shortest prompt of any key that the runner has got, and that shares so many blocks with a new one.
func firstEnd(earlier []*Sent, p *Prompt, blocks int) int {
	end := math.MaxInt
	for _, s := range earlier {
		if s.checkpoints != nil && sharedBlocks(s.hashes, p.hashes) >= blocks {
			end = min(end, s.end)
		}
	}
	return end
}

// addPrefix records the counts of a prompt's prefix.
func (a *savings) addPrefix(s *Sent, prefix Counts, shape Shape) {
	a.owed += slack
	s.prefix = prefix
	s.savedByPrefix = s.savedBy(prefix, shape)

	s.placed.alone.cached = prefix.Cached
	if s.startsAtCheckpoint(prefix) {
		s.placed.alone.cached = s.reuses.alone.cached
	}
}

// addResponse records the counts of a prompt's response, and returns the tokens that it has saved.
func (a *savings) addResponse(s *Sent, response Counts, shape Shape) (saved int) {
	if !s.hadPrefix() {
		saved = s.savedBy(response, shape)
	} else if !s.placed.isMissedBy(response) {
		saved = s.savedByPrefix
	}

	saved += s.savedByHistory(response)

	// A later loss is booked in advance, because a saving cannot be taken back once it is reported.
	a.owed += s.displaced(response, shape)

	s.noteLength(response)
	if !a.sawStart {
		return 0
	}

	repaid := min(saved, a.owed)
	a.owed -= repaid
	return saved - repaid
}

// displaced returns the most tokens that a prompt's prefix may cost a later prompt. If the rest after the prefix is shorter than a batch,
// the checkpoint that would lie one batch before the prompt's end lies as far before the prefix's end, or where the prefix has started.
func (s *Sent) displaced(response Counts, shape Shape) (tokens int) {
	for _, batch := range shape.batches() {
		if alone := response.Prompt - batch; alone < s.prefix.Prompt {
			tokens = max(tokens, alone-max(s.prefix.Prompt-batch, s.prefix.Cached))
		}
	}
	return tokens
}

// startsAtCheckpoint reports whether a request has started at the checkpoint of an earlier prefix, and neither before nor after it.
func (s *Sent) startsAtCheckpoint(request Counts) bool {
	c := s.reuses
	if c == nil || request.Prompt == 0 {
		return false
	}
	return !c.isMissedBy(request) && request.Cached <= c.tokens
}

// savedBy returns the tokens that an earlier prefix has saved the prompt's first request.
func (s *Sent) savedBy(request Counts, shape Shape) int {
	if !s.startsAtCheckpoint(request) {
		return 0
	}

	c := s.reuses
	mayHaveSlidBack := shape.Slides && c.alone.firstEnd-c.tokens <= slices.Max(shape.batches())+cachePadding
	if mayHaveSlidBack {
		return 0
	}

	// The prompt may share more with an earlier one than what lies before the checkpoint. A token has at least one byte.
	branch := c.tokens + s.sharedBytes - s.reusedBytes
	if s.hadPrefix() {
		branch = s.placed.tokens
	}
	return max(c.tokens-slack-max(c.alone.cached, s.family.cachedAlone(branch, shape)), 0)
}

// cachedAlone returns the most tokens before a branch that Ollama alone may have cached. There, each prompt would have left a
// checkpoint one batch before its end.
func (f *family) cachedAlone(branch int, shape Shape) (cached int) {
	// The real branch may lie a block and a word later.
	latest := branch + blockBytes + maxWordBytes

	for _, length := range f.lengths {
		for _, batch := range shape.batches() {
			if at := length - batch; at <= latest {
				cached = max(cached, at)
			}
		}
	}
	return cached
}

// noteLength records how long a prompt and its response were. If the engine has not said that, the prompt's checkpoints prove no more savings.
func (s *Sent) noteLength(response Counts) {
	s.length = response.Prompt
	s.end = response.Prompt + response.Output
	for _, c := range s.checkpoints {
		c.alone.firstEnd = min(c.alone.firstEnd, s.end)
		if response.Prompt == 0 {
			c.alone.cached = c.tokens
		}
	}

	lengths := append(s.family.lengths, response.Prompt)
	s.family.lengths = lengths[max(len(lengths)-maxLengths, 0):]
}

package checkpoint

// This file learns from the engine's token counts which checkpoints exist, and where prefixes are of no use.

const (
	// slack is how many tokens before the end of a prefix its checkpoint may lie.
	slack = 8
	// reachSlack is how many tokens before its estimated branch a prompt's cached part may end, if the runner has found that branch.
	reachSlack = 128
	// maxMisses is the number of prefixes in a row that their prompts may miss. After that, their API key gets no more.
	maxMisses = 3
)

// Counts are the tokens that the engine has reported for a request. The zero value means that it has not reported the cached ones.
type Counts struct {
	Prompt, Cached, Output int
}

// misses are the prefixes of an API key that their prompts have not used.
type misses struct {
	inARow       int
	byThisRunner bool
}

func (m misses) stopPrefixes() bool { return m.byThisRunner || m.inARow >= maxMisses }

// Placed records the counts of the prefix that Arrive has asked for.
func (t *Tracker) Placed(s *Sent, prefix Counts, shape Shape) {
	s.placed.tokens = prefix.Prompt
	s.noteLoss(prefix)
	t.savings.addPrefix(s, prefix, shape)

	// A sliding window can go back a little, and a later Ollama may make such checkpoints itself.
	wasNeedless := prefix.Prompt > 0 && prefix.Prompt-prefix.Cached <= slack
	if wasNeedless {
		t.reach = max(t.reach, s.depth+leastGain)
	}
}

// CancelPrefix records that the prefix was given up, so that a later prompt gets one instead.
func (s *Sent) CancelPrefix() { s.placed.isLost = true }

// Finished records the counts of a prompt's response. It returns how many more of its tokens would at least have been processed with
// Ollama alone, and whether the prompt has missed its own prefix.
func (t *Tracker) Finished(s *Sent, response Counts, shape Shape) (saved int, hasMissed bool) {
	hasMissed = s.hadPrefix() && s.placed.isMissedBy(response)
	switch {
	case !s.hadPrefix():
		s.noteLoss(response)
	case hasMissed:
		t.noteMiss(s.owner)
	case response.Prompt > 0:
		delete(t.misses, s.owner)
	}

	sharedTokens := int(int64(response.Prompt) * int64(s.sharedBytes) / int64(max(s.bytes, 1)))
	hasFoundBranch := response.Cached >= sharedTokens-reachSlack
	if s.isInReach && !hasFoundBranch {
		t.reach = 0
	}

	// Ollama alone would have this checkpoint too, so it saves nothing.
	if c := s.unaided; c != nil {
		c.tokens = response.Cached
		c.alone.cached = response.Cached
		c.isLost = !hasFoundBranch || response.Prompt == 0
	}
	return t.savings.addResponse(s, response, shape), hasMissed
}

func (t *Tracker) noteMiss(owner string) {
	if t.misses == nil {
		t.misses = map[string]misses{}
	}
	t.misses[owner] = misses{inARow: t.misses[owner].inARow + 1, byThisRunner: true}
}

func (s *Sent) hadPrefix() bool { return s.placed != nil && s.placed.tokens > 0 }

// noteLoss records if the prompt's first request, which may be its prefix, has not found the checkpoint that it should have.
func (s *Sent) noteLoss(request Counts) {
	if s.reuses != nil && s.reuses.isMissedBy(request) {
		s.reuses.isLost = true
	}
}

func (c *checkpoint) isMissedBy(request Counts) bool {
	return request.Prompt > 0 && request.Cached < c.tokens-slack
}

package checkpoint

import "testing"

// agentPrompt returns the last prompt of some tasks, each of which has one tool result.
func agentPrompt(owner, instructions string, results ...string) *Prompt {
	p := &Prompt{Owner: owner}
	p.AddOpaque(1, 1000)
	p.AddText([]byte(instructions))
	for i, result := range results {
		if i > 0 {
			p.AddResponse(100)
		}
		p.BeginTask()
		p.AddText([]byte("Do it."))
		p.AddResponse(100)
		p.AddText([]byte(result))
	}
	return p
}

func TestOnlyAProgramThatHasHadAFollowUpExpectsOne(t *testing.T) {
	long := words(5, 3000)
	twoTasks := agentPrompt("", system, long, long)
	for name, tc := range map[string]struct {
		earlier []*Prompt
		prompt  *Prompt
		want    bool
	}{
		"a script":        {[]*Prompt{agentPrompt("", system, first)}, agentPrompt("", system, long), false},
		"a second task":   {nil, twoTasks, true},
		"a short task":    {nil, agentPrompt("", system, long, "Ok"), false},
		"another session": {[]*Prompt{twoTasks}, agentPrompt("", system[:1000]+first, long), true},
		"a sub-agent":     {[]*Prompt{twoTasks}, agentPrompt("", system[:100]+first, long), false},
		"another user":    {[]*Prompt{twoTasks}, agentPrompt("key", system, long), false},
	} {
		tracker := started(tc.earlier...)
		sent, _ := tracker.Arrive(tc.prompt, Situation{})
		if got := tracker.ExpectsFollowUp(sent); got != tc.want {
			t.Errorf("%s: got %t, want %t", name, got, tc.want)
		}
	}
}

func TestOnlyAFollowUpThatStartsAtItsHistoryHasSavedIt(t *testing.T) {
	long := words(5, 3000)
	for name, tc := range map[string]struct {
		owner        string
		cached, want int
	}{
		"the follow-up":     {cached: 4000, want: 1000 - slack},
		"an edited history": {cached: 2000},
		"a regeneration":    {cached: 4100},
		"another user":      {owner: "key", cached: 4000},
	} {
		tracker := started()
		sent, _ := tracker.Arrive(agentPrompt("", system, long), Situation{})
		sent.NoteHistory(Counts{Prompt: 4000, Cached: 2000}, 0.25)

		// The second request is a retry, which Ollama alone would have cached too.
		for _, want := range []int{tc.want, 0} {
			next, _ := tracker.Arrive(agentPrompt(tc.owner, system, long, "Ok"), Situation{})
			if got, _ := tracker.Finished(next, Counts{Prompt: 4200, Cached: tc.cached}, Shape{Batch: batch}); got != want {
				t.Errorf("%s: got %d saved tokens, want %d", name, got, want)
			}
		}
	}
}

// Sub-agents differ only in a short task. A prefix for them would leave a second checkpoint at the branch.
func TestNoPrefixIsSentWhereASlidingWindowMakesTheCheckpointItself(t *testing.T) {
	for name, tc := range map[string]struct {
		slides       bool
		first, other string
		wantsPrefix  bool
	}{
		"two short tasks":     {slides: true, first: first[:300], other: second[:300]},
		"a hybrid model":      {first: first[:300], other: second[:300], wantsPrefix: true},
		"a long earlier task": {slides: true, first: first, other: second[:300], wantsPrefix: true},
		"a long later task":   {slides: true, first: first[:300], other: second, wantsPrefix: true},
	} {
		c := newComparison(tc.slides)
		c.ask("", system, tc.first)
		c.ask("", system, tc.other)
		if got := c.prefixes > 0; got != tc.wantsPrefix {
			t.Errorf("%s: got a prefix: %t, want %t", name, got, tc.wantsPrefix)
		}
	}
}

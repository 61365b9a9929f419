package checkpoint

import (
	"strings"
	"testing"
	"unicode/utf8"
)

var (
	idle   = Situation{CanSend: true, Slots: 1}
	system = words(1, 3200)
	first  = words(2, 1600)
	second = words(3, 1600)
	third  = words(4, 1600)
)

func started(prompts ...*Prompt) *Tracker {
	t := new(Tracker)
	t.Started()
	for _, p := range prompts {
		t.Arrive(p, idle)
	}
	return t
}

func raw(text string) *Prompt {
	p := promptOf("", text)
	p.IsRaw = true
	return p
}

func TestAPrefixEndsAtTheLatestBranch(t *testing.T) {
	type chat = []string
	for name, tc := range map[string]struct {
		earlier []chat
		prompt  chat
		want    *Place
	}{
		"the first prompt":       {nil, chat{system, first}, nil},
		"another question":       {[]chat{{system, first}}, chat{system, second}, &Place{1, 0}},
		"a one-word question":    {[]chat{{system, "Hi"}}, chat{system, "Hello"}, &Place{1, 0}},
		"inside a message":       {[]chat{{system + first}}, chat{system + second}, &Place{0, 3200}},
		"a short system prompt":  {[]chat{{system[:1900], first}}, chat{system[:1900], second}, nil},
		"a minor system prompt":  {[]chat{{system, first}}, chat{system, words(5, 20_000)}, nil},
		"a served branch":        {[]chat{{system, first}, {system, second}}, chat{system, third}, nil},
		"a later branch":         {[]chat{{system, first, "Why?"}, {system, second}}, chat{system, first, "How?"}, &Place{2, 0}},
		"a regeneration":         {[]chat{{system, first}}, chat{system, first}, nil},
		"an earlier turn again":  {[]chat{{system, first, reply, second}}, chat{system, first}, nil},
		"a one-word turn":        {[]chat{{system, first}}, chat{system, first, reply, "Ok"}, nil},
		"two chats in turns":     {[]chat{{system, first}, {system, second}}, chat{system, first, reply, third}, nil},
		"an edit of a last turn": {[]chat{{system, first}, {system, first, reply, "Why?"}}, chat{system, first, reply, "How?"}, nil},
		"retrieved text is gone": {[]chat{{system, first + "Why?"}}, chat{system, "Why?", reply, second}, &Place{1, 0}},
		"turns that were unseen": {[]chat{{system, first}}, chat{system, second, reply, third, reply, "Ok"}, nil},
	} {
		tracker := started()
		for _, messages := range tc.earlier {
			tracker.Arrive(promptOf("", messages...), idle)
		}

		_, got := tracker.Arrive(promptOf("", tc.prompt...), idle)
		if (got == nil) != (tc.want == nil) || (got != nil && *got != *tc.want) {
			t.Errorf("%s: got the prefix %v, want %v", name, got, tc.want)
		}
	}
}

func TestInDoubtNoPrefixIsSent(t *testing.T) {
	one := promptOf("", system, first)
	two := promptOf("", system, second)
	chat := promptOf("", system, second, reply, third) // the runner may have its first turn

	restarted := new(Tracker)
	restarted.Arrive(one, idle)
	missed := started(one)
	missed.Missed()
	spread := started()
	spread.Arrive(one, Situation{Overlaps: true})
	forgetful := started(two)
	for i := range uint64(maxPrompts) {
		forgetful.Arrive(promptOf("", words(10+i, 100)), idle)
	}
	forgetful.Arrive(one, idle)

	for name, tc := range map[string]struct {
		tracker *Tracker
		now     Situation
		prompt  *Prompt
	}{
		"after the node's restart":    {restarted, idle, chat},
		"after a prompt was missed":   {missed, idle, chat},
		"after a prompt is forgotten": {forgetful, idle, chat},
		"beside another request":      {started(one), Situation{CanSend: true, Overlaps: true}, two},
		"with several slots in use":   {spread, Situation{CanSend: true, Slots: 2}, two},
		"if it cannot be sent":        {started(one), Situation{}, two},
		"for another key's text":      {started(one), idle, promptOf("bob", system, second)},
		"if another key has more":     {started(promptOf("bob", system, second), one), idle, two},
		"if a raw prompt goes on":     {started(raw(system + "abc")), idle, raw(system + "abc" + first)},
	} {
		if _, got := tc.tracker.Arrive(tc.prompt, tc.now); got != nil {
			t.Errorf("%s: got the prefix %v, want none", name, got)
		}
	}
}

func TestAfterARestartANewConversationAndAShortChatGetAPrefix(t *testing.T) {
	for _, messages := range [][]string{{system, second}, {system, "Lights off", reply, "Thanks"}} {
		var tracker Tracker
		tracker.Arrive(promptOf("", system, first), idle)
		if _, got := tracker.Arrive(promptOf("", messages...), idle); got == nil {
			t.Errorf("got no prefix for %d messages, want one", len(messages))
		}
	}
}

func TestTheCachedCountsDecideWhetherAPrefixIsSentAgain(t *testing.T) {
	const found, missed = 800, 0
	for name, tc := range map[string]struct {
		afterPrefix, next int // cached tokens
		unloads, want     bool
	}{
		"the checkpoint is used":   {found, found, false, false},
		"the checkpoint is lost":   {found, missed, false, true},
		"the model is unloaded":    {found, found, true, true},
		"the prefix was of no use": {missed, missed, false, false},
	} {
		tracker := started(promptOf("", system, "a"))
		sent, _ := tracker.Arrive(promptOf("", system, "b"), idle)
		tracker.Placed(sent, Counts{Prompt: found}, Shape{})
		tracker.Finished(sent, Counts{Prompt: 820, Cached: tc.afterPrefix}, Shape{})

		sent, _ = tracker.Arrive(promptOf("", system, "c"), idle)
		tracker.Finished(sent, Counts{Prompt: 820, Cached: tc.next}, Shape{})
		if tc.unloads {
			tracker.Started()
		}

		if _, place := tracker.Arrive(promptOf("", system, "d"), idle); (place != nil) != tc.want {
			t.Errorf("%s: got the prefix %v, want one: %t", name, place, tc.want)
		}
	}
}

func TestATrackerIsBounded(t *testing.T) {
	tracker := started()
	for i := range uint64(2 * maxPrompts) {
		tracker.Arrive(promptOf("", words(i, 20)+strings.Repeat(" a", int(i%2)<<19)), idle)

		hashes := 0
		for _, s := range tracker.prompts {
			hashes += len(s.hashes)
		}
		if len(tracker.prompts) > maxPrompts || hashes > maxHashes {
			t.Fatalf("got %d prompts and %d hashes, want at most %d and %d", len(tracker.prompts), hashes, maxPrompts, maxHashes)
		}
	}
}

func TestAPrefixEndsInsideNoCharacterAndNoSpecialToken(t *testing.T) {
	specials := []string{"<|im_start|>", "<start_of_turn>", "<｜begin▁of▁sentence｜>", "[INST]"}
	for _, filler := range []string{"word ", "请回答问题", "🙂", "x"} {
		for length := range 64 {
			for _, special := range specials {
				before := strings.Repeat(filler, 20) + strings.Repeat("y", length)
				text := before + special + strings.Repeat(filler, 20)

				for limit := range len(text) + 1 {
					end := Cut(text, limit)
					isInSpecial := end > len(before) && end < len(before)+len(special)
					isNear := end <= limit && end >= limit-maxWordBytes-len(special)-utf8.UTFMax
					if isInSpecial || !isNear || !utf8.ValidString(text[:end]) {
						t.Fatalf("got %q for the limit %d, want whole characters and tokens close to it", text[:end], limit)
					}
				}
			}
		}
	}

	if got := Cut("one two three", 10); got != len("one two") {
		t.Errorf("got a cut at %d, want it before the last space", got)
	}
}

func TestAKeyWhosePrefixesAreMissedGetsNoMoreButOthersDo(t *testing.T) {
	tracker := started()
	texts := uint64(10)
	getsPrefix := func(owner string) bool {
		texts++
		own := words(texts, 3200)
		tracker.Arrive(promptOf(owner, own, first), idle)
		sent, place := tracker.Arrive(promptOf(owner, own, second), idle)
		if place != nil {
			tracker.Placed(sent, Counts{Prompt: 800}, Shape{})
			tracker.Finished(sent, Counts{Prompt: 1200, Cached: 300}, Shape{})
		}
		return place != nil
	}

	for runner := range maxMisses + 1 {
		if got, want := getsPrefix("ann"), runner < maxMisses; got != want || getsPrefix("ann") {
			t.Errorf("runner %d: got a first prefix: %t, want %t, and no second one", runner+1, got, want)
		}
		tracker.Started()
	}
	if !getsPrefix("bob") {
		t.Error("got no prefix for another key, want one")
	}
}

func TestSlotsThatShareACacheGetPrefixesAfterRequestsHaveOverlapped(t *testing.T) {
	tracker := started()
	tracker.Arrive(promptOf("", system, first), Situation{Overlaps: true})
	if _, got := tracker.Arrive(promptOf("", system, second), Situation{CanSend: true, Slots: 4, SharedCache: true}); got == nil {
		t.Error("got no prefix, want one")
	}
}

func TestACancelledPrefixIsSentWithTheNextPrompt(t *testing.T) {
	tracker := started(promptOf("", system, first))
	sent, _ := tracker.Arrive(promptOf("", system, second), idle)
	sent.CancelPrefix()
	if _, place := tracker.Arrive(promptOf("", system, third), idle); place == nil {
		t.Error("got no prefix, want one")
	}
}

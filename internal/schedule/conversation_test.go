package schedule

import (
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// promptOf returns a prompt with a message of 4,000 bytes for each digest.
func promptOf(digests ...uint64) *cluster.Claim {
	r := prompt(4000 * len(digests))
	r.Prefix, r.Caller = prefixes(digests...), "ann"
	return r
}

// takeTurn responds to a prompt within a second, and waits another one.
func takeTurn(t *testing.T, s *Scheduler, r *cluster.Claim, cached int, not ...cluster.NodeID) *cluster.Lease {
	t.Helper()
	lease, err := s.Acquire(t.Context(), r, mains(not...))
	if err != nil {
		t.Fatal(err)
	}
	reading := time.Duration(r.PromptBytes/4-cached) * ms
	time.Sleep(reading)
	lease.Began()
	time.Sleep(time.Second)
	lease.Done(cluster.Outcome{
		Result: cluster.Answered, First: reading, MeanGap: 10 * ms,
		PromptTokens: r.PromptBytes / 4, CachedTokens: cached, OutputTokens: 100,
	})
	time.Sleep(time.Second)
	return lease
}

func twoHomes(t *testing.T) *Scheduler {
	return scheduler(t, Default(), slots(loaded(ready("a", "m"), "m", 1<<17), 1), slots(loaded(ready("b", "m"), "m", 1<<17), 1))
}

func TestWhichPromptContinuesAConversation(t *testing.T) {
	for name, tc := range map[string]struct {
		next []uint64
		same bool
	}{
		"it grows":                     {[]uint64{1, 2, 3, 4, 5, 6, 7}, true},
		"it comes again":               {[]uint64{1, 2, 3, 4, 5}, true},
		"its last two messages change": {[]uint64{1, 2, 3, 14, 15, 16, 17}, true},
		"it forks":                     {[]uint64{1, 2, 3, 4, 15}, false},
		"it shrinks":                   {[]uint64{1, 2, 13}, false},
		"its first lines change":       {[]uint64{11, 12, 13, 14, 15, 16, 17}, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			s, second, next := twoHomes(t), promptOf(1, 2, 3, 4, 5), promptOf(tc.next...)
			takeTurn(t, s, promptOf(1, 2, 3), 0)
			takeTurn(t, s, second, 3000)
			if takeTurn(t, s, next, 0); next.Conversation == 0 || next.Conversation == second.Conversation != tc.same {
				t.Errorf("%s: conversation %d after %d", name, next.Conversation, second.Conversation)
			}
		})
	}
}

func TestAnotherGatewayFindsTheHomeAndItsSpeed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		first, second := twoHomes(t), twoHomes(t)
		quiet := first.Slots()
		takeTurn(t, first, promptOf(1, 2, 3), 0, "a")
		report := first.Slots()
		second.ApplyHeartbeat("a", 0, report)
		if len(report) > maxEntries*entrySize || len(report)%entrySize != 0 {
			t.Errorf("an older node cannot read a report of %d bytes", len(report))
		}
		if speed := statsOn(second, "b", "m:latest").speed; math.Abs(speed.prefill/0.001-1) > 0.05 {
			t.Errorf("it has heard %v s a token, want 0.001", speed.prefill)
		}
		if lease := takeTurn(t, second, promptOf(1, 2, 3, 4, 5), 3000); lease.Node.ID != "b" || !lease.WaitsInEngine {
			t.Errorf("the second turn went to %s: %s", lease.Node.ID, lease.Why.AffinityReason)
		}
		if later, _ := splitReport(first.Slots()); later != first.Slots() || len(later) > len(quiet)+entrySize {
			t.Errorf("heartbeats still have notes: %q", first.Slots())
		}
	})
}

func TestNotesCountMoreTurnsThanTheirBitsHold(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		gateways, digests := []*Scheduler{twoHomes(t), twoHomes(t)}, []uint64{1, 2}
		for turn := 1; turn <= 3*maxTurns; turn++ {
			digests = append(digests, uint64(2+turn))
			r, teller, hearer := promptOf(digests...), gateways[turn/5%2], gateways[1-turn/5%2]
			takeTurn(t, teller, r, 1000*(len(digests)-1))
			hearer.ApplyHeartbeat("a", 0, teller.Slots())
			if c := hearer.conversations.byID[r.Conversation]; c == nil || c.turns != turn || c.family != 0 {
				t.Fatalf("after turn %d the other gateway knows %+v", turn, c)
			}
		}
	})
}

// Goroutines that wake at the same instant run in any order, so single runs vary. The test judges the median of five runs.
func TestTheSizeOfACacheIsLearnedWithAndWithoutCounts(t *testing.T) {
	for name, tells := range map[string]func(*cluster.Outcome){"counts": withoutTimes, "times": withoutCount} {
		var runs []cluster.Learned
		for range 5 {
			synctest.Test(t, func(t *testing.T) {
				tm := &team{machines: equal[:1], keeps: 100_000, agents: 4, tells: tells}
				engines := tm.engines()
				c := gateway(t, t.Context(), []string{"0"}, engines...)
				tm.work(1, func(_ int, r *cluster.Claim) (*ollama, *cluster.Lease) {
					lease, _ := c.Acquire(t.Context(), r, nil)
					return engines[0], lease
				}, func(*agent) int { return 0 })
				runs = append(runs, c.Explain(&cluster.Claim{Model: "0", Path: "/api/chat", Infers: true}).Candidates[0].Learned)
			})
		}
		slices.SortFunc(runs, func(a, b cluster.Learned) int { return a.Keeps - b.Keeps })
		if learned := runs[2]; learned.Keeps < 75_000 || learned.Keeps > 125_000 || learned.Prefill < 1200 || learned.Prefill > 1800 {
			t.Errorf("from %s: %+v, want 100,000 tokens and 1,500 a second", name, learned)
		}
	}
}

// The gateway assumes that the whole prompts are cached, but the engine has dropped them.
func TestARepeatedConversationIsANewOneAndShrinksNoCache(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, digests := twoHomes(t), []uint64{1, 2, 3, 4, 5, 6, 7, 8, 9}
		for range 2 {
			ids, cached := map[uint32]bool{}, 0
			for n := 3; n <= len(digests); n += 2 {
				r := promptOf(digests[:n]...)
				takeTurn(t, s, r, cached, "a")
				ids[r.Conversation], cached = true, 1000*n
			}
			if keeps := s.Explain(prompt(10)).Candidates[1].Learned.Keeps; len(ids) != 1 || keeps != 0 {
				t.Errorf("%d conversations, and a cache of %d tokens", len(ids), keeps)
			}
		}
	})
}

func TestExplainSaysWhyAConversationStaysOrMoves(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := twoHomes(t)
		takeTurn(t, s, promptOf(1, 2, 3), 0, "a")
		next := promptOf(1, 2, 3, 4)
		if e := s.Explain(next); e.Chosen != "b" || e.Reason != "the session stays: 75% of its prompt is cached there" {
			t.Errorf("%s: %s", e.Chosen, e.Reason)
		}
		stranger := *next
		stranger.Caller = "bob"
		if e := s.Explain(&stranger); strings.Contains(e.Reason, "conversation") || e.Candidates[1].CachedTokens > 0 {
			t.Errorf("another caller learns what was sent: %+v", e)
		}
		takeTurn(t, s, next, 0, "b")
		want := cluster.Conversation{Node: "a", Turns: 2, Tokens: 4000, Why: "the session moves: b cannot serve it now"}
		e := s.Explain(prompt(10))
		if len(e.Conversations) != 1 || e.Conversations[0] != want {
			t.Errorf("%+v", e.Conversations)
		}
	})
}

func TestConversationsAndNotesTakeBoundedMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, random := twoHomes(t), rand.NewChaCha8([32]byte{})
		for i := range uint64(2 * maxCacheEntries) {
			takeTurn(t, s, promptOf(1, 2, 3+i), 0)
		}
		for range maxHomes / 8 {
			notes := make([]byte, maxEntries*entrySize-len(notesBegin))
			_, _ = random.Read(notes) // never fails
			s.ApplyHeartbeat("b", 0, notesBegin+string(notes))
		}
		all, residents := &s.conversations, 0
		for _, h := range all.homes {
			if residents += len(h.residents); len(h.entries) > maxCacheEntries {
				t.Errorf("%d uses", len(h.entries))
			}
		}
		if len(all.byID) > maxConversations || residents > len(all.byID) || len(all.homes) > maxHomes {
			t.Errorf("%d conversations, %d residents, %d homes", len(all.byID), residents, len(all.homes))
		}
		takeTurn(t, s, promptOf(1, 2, 3), 0)
	})
}

func TestAQuickConversationOfAnotherGatewayDoesNotFadeBetweenTwoHeartbeats(t *testing.T) {
	now := time.Now()
	theirs, ours := newConversations(), newConversations()
	c := theirs.add(1, now)
	c.own, c.turns, c.pause = true, 5, 0.2
	c.moveTo(theirs.homeByID(7))
	ours.applyNote(c.appendNote(nil, now), now)
	heard := ours.byID[c.id]

	if got := ours.presence(heard, now.Add(time.Second)); got != 1 {
		t.Errorf("when the next heartbeat is due, it counts %.2f", got)
	}
	if got := ours.presence(heard, now.Add(10*time.Second)); got > 0.1 {
		t.Errorf("after ten heartbeats without a turn, it still counts %.2f", got)
	}
	if got := theirs.presence(c, now.Add(time.Second)); got > 0.2 {
		t.Errorf("its own gateway has seen no turn for five pauses, but counts it %.2f", got)
	}
}

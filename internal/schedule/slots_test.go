package schedule

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

func TestTheNumberOfSlotsIsLearnedUpAndDown(t *testing.T) {
	for _, slots := range []int{1, 2, 3, 8} {
		synctest.Test(t, func(t *testing.T) {
			ctx, stop := context.WithCancel(t.Context())
			defer stop()
			e := newOllama("a", slots, 200*time.Millisecond, 20*time.Millisecond)
			c := gateway(t, ctx, []string{"m"}, e)
			m := func(int) string { return "m" }
			c.runClients(ctx, 12, 30*time.Second, 50, m)
			e.most = 0 // all requests have waited inside for the first load
			took := c.runClients(ctx, 12, 2*time.Minute, 50, m)
			stats := c.Scheduler.engineState(cluster.EngineID{Node: "a"}).statsOf("m:latest")
			if stats.limit != slots {
				t.Errorf("learned %[2]d slots of an engine with %[1]d", slots, stats.limit)
			}
			if rate, best := float64(len(took))/120, float64(slots)/1.2; rate < 0.9*best {
				t.Errorf("%d slots: %.2f answers a second of %.2f", slots, rate, best)
			}
			if e.most > 2*slots {
				t.Errorf("%d slots: %d were inside at a time", slots, e.most)
			}
			if slots < 3 {
				return
			}
			// The owner restarts the engine with fewer slots.
			e.slots = 1
			e.mu.Lock()
			clear(e.runners)
			e.mu.Unlock()
			c.runClients(ctx, 12, 5*time.Minute, 50, m)
			if stats.limit != 1 {
				t.Errorf("learned %[2]d slots of an engine that had %[1]d and has one", slots, stats.limit)
			}
		})
	}
}

func TestWaitingStreamsStopTheTrialsIfOnlyAWholeResponseWasTimed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := scheduler(t, Default(), loaded(ready("a", "m"), "m", 0))
		p := s.engineState(cluster.EngineID{Node: "a"}).statsOf("m:latest")
		p.extra = 19 // as after growConcurrency
		var inside []*cluster.Lease
		for range 20 {
			inside = append(inside, s.Try(prompt(1), nil))
		}
		sent := time.Now()
		for i, lease := range inside[:12] { // the engine has one slot
			time.Sleep(100 * time.Millisecond)
			if i > 0 {
				lease.Began()
			}
			time.Sleep(900 * time.Millisecond)
			lease.Done(cluster.Outcome{Result: cluster.Answered, First: time.Since(sent), OutputTokens: 10})
		}
		if s.Try(prompt(1), nil) != nil {
			t.Error("the engine gets another probe, although eight requests have waited inside it for 12 s")
		}
	})
}

func TestAWrongSecondSlotIsForgottenAlthoughTheEngineLoadsTheModelForEachRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := scheduler(t, Default(), loaded(ready("a", "m"), "m", 0))
		p := s.engineState(cluster.EngineID{Node: "a"}).statsOf("m:latest")
		p.limit = 2
		p.loadTime = 3

		first, second := s.Try(prompt(1), nil), s.Try(prompt(1), nil)
		time.Sleep(10 * time.Second)
		first.Done(cluster.Outcome{Result: cluster.Answered, OutputTokens: 10})
		time.Sleep(3 * time.Second) // as with OLLAMA_KEEP_ALIVE=0
		second.Began()

		if p.limit != 1 {
			t.Errorf("the limit is %d, want 1", p.limit)
		}
	})
}

func TestASlotIsReturnedOnce(t *testing.T) {
	s := scheduler(t, Default(), slots(loaded(ready("a", "m"), "m", 0), 2))
	first, second := s.Try(prompt(1), nil), s.Try(prompt(1), nil)
	if first == nil || second == nil || s.Try(prompt(1), nil) != nil {
		t.Fatal("two slots were not leased exactly once")
	}
	first.Done(cluster.Outcome{})
	first.Done(cluster.Outcome{})
	if s.Try(prompt(1), nil) == nil || s.Try(prompt(1), nil) != nil {
		t.Error("a slot given back twice counts once")
	}
}

func TestSlotsAreLearnedFromShortResponsesOfWhichHalfAreNoStreams(t *testing.T) {
	for _, terse := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			ctx, stop := context.WithCancel(t.Context())
			defer stop()
			e := newOllama("a", 3, 10*time.Millisecond, 10*time.Millisecond)
			e.terse = terse
			c := gateway(t, ctx, []string{"m"}, e)
			m := func(int) string { return "m" }
			c.runClients(ctx, 20, 20*time.Second, 20, m)
			took := c.runClients(ctx, 20, time.Minute, 20, m)
			t.Logf("%.1f answers a second of 14.3, limit %d", float64(len(took))/60, c.Scheduler.engineState(cluster.EngineID{Node: "a"}).statsOf("m:latest").limit)
			if len(took) < 12*60 {
				t.Errorf("%d answers a second", len(took)/60)
			}
		})
	}
}

// Three responses begin and end at the same time. One of them is not a stream, so its beginning is unknown.
func TestSlotsAreLearnedFromResponsesThatBeginTogether(t *testing.T) {
	const response = 200 * time.Millisecond
	for _, timed := range []bool{true, false} { // whether the engine reports times
		for _, slots := range []int{2, 3} {
			synctest.Test(t, func(t *testing.T) {
				s := scheduler(t, Default(), loaded(ready("a", "m"), "m", 0))
				p := s.engineState(cluster.EngineID{Node: "a"}).statsOf("m:latest")
				alone := s.Try(prompt(1), nil)
				time.Sleep(response)
				alone.Done(cluster.Outcome{Result: cluster.Answered, First: response, OutputTokens: 20})
				p.limit = 2
				stream, whole, trial := s.Try(prompt(1), nil), s.Try(prompt(1), nil), s.Try(prompt(1), nil)
				if trial == nil || s.Try(prompt(1), nil) != nil {
					t.Fatal("there must be exactly one probe")
				}
				done := func(l *cluster.Lease, total time.Duration) {
					o := cluster.Outcome{Result: cluster.Answered, First: total, OutputTokens: 20}
					if timed {
						o.Total, o.Eval = total, response
					}
					l.Done(o)
				}
				stream.Began()
				if slots == 3 {
					trial.Began()
				}
				time.Sleep(response - time.Millisecond)
				if slots == 3 {
					done(stream, response)
					done(trial, response)
					time.Sleep(time.Millisecond)
					done(whole, response)
				} else { // the trial waits inside the engine
					done(stream, response)
					done(whole, response)
					time.Sleep(response)
					done(trial, 2*response)
				}
				if p.limit != slots {
					t.Errorf("learned %d slots of an engine with %d; it reports times: %v", p.limit, slots, timed)
				}
			})
		}
	}
}

// With a persistent KV cache, a request waits for the slot in the engine's node, and the engine's times leave that out.
func TestATrialThatHasWaitedInTheNodeIsNotRepeatedAtOnce(t *testing.T) {
	const response = 5 * time.Second
	pauseAfter := func(total time.Duration) (pause time.Duration) {
		synctest.Test(t, func(t *testing.T) {
			s := scheduler(t, Default(), loaded(ready("a", "m"), "m", 0))
			done := func(l *cluster.Lease, total time.Duration) {
				time.Sleep(response)
				l.Done(cluster.Outcome{Result: cluster.Answered, First: total, OutputTokens: 20, Total: total, Eval: response})
			}
			done(s.Try(prompt(1), nil), response)
			first, trial := s.Try(prompt(1), nil), s.Try(prompt(1), nil)
			if trial == nil {
				t.Fatal("no probe")
			}
			done(first, response)
			done(trial, total)
			pause = time.Until(s.engineState(cluster.EngineID{Node: "a"}).statsOf("m:latest").trialAt)
		})
		return pause
	}
	if inEngine, inNode := pauseAfter(2*response), pauseAfter(response); inNode != inEngine {
		t.Errorf("the next probe comes after %v, but after %v if this one has waited in the engine", inNode, inEngine)
	}
}

// The engine serves one request at a time and reports no times. Responses of different lengths wait inside.
func TestAnEngineWithOneSlotIsNotCreditedWithMore(t *testing.T) {
	for name, tokens := range map[string]func(seconds float64) int{
		"embeddings":              func(float64) int { return 0 },
		"answers without a count": func(float64) int { return 1 },
		"answers":                 func(s float64) int { return int(20 * s) },
	} {
		synctest.Test(t, func(t *testing.T) {
			s := scheduler(t, Default(), loaded(ready("a", "m"), "m", 0))
			p := s.engineState(cluster.EngineID{Node: "a"}).statsOf("m:latest")
			for i := range 200 {
				first, second := 8.0, 0.5+float64(i%7)
				if i%2 == 1 {
					first, second = second, first
				}
				done := func(l *cluster.Lease, sent time.Time, alone float64) {
					time.Sleep(time.Duration(alone * float64(time.Second)))
					l.Done(cluster.Outcome{Result: cluster.Answered, First: time.Since(sent), OutputTokens: tokens(alone)})
				}
				sent := time.Now()
				one := s.Try(prompt(1), nil)
				two := s.Try(prompt(1), nil) // a trial, which waits inside the engine
				done(one, sent, first)
				if two != nil {
					done(two, sent, second)
				}
				time.Sleep(time.Second)
				if p.limit != 1 {
					t.Errorf("%s: learned %d slots after %d rounds", name, p.limit, i+1)
					return
				}
			}
		})
	}
}

func TestEachGatewayMaySendOneRequestToABusyNode(t *testing.T) {
	s := scheduler(t, Default(), slots(loaded(ready("a", "m"), "m", 0), 2), slots(loaded(ready("b", "m"), "m", 0), 2))
	s.ApplyHeartbeat("a", 2, "")
	for range 2 {
		if lease := s.Try(prompt(1), nil); lease.Node.ID != "b" {
			t.Fatal("sent to a node that other gateways keep busy")
		}
	}
	if lease := s.Try(prompt(1), nil); lease == nil || lease.Node.ID != "a" {
		t.Fatal("others' requests starve this gateway's")
	}
	if s.Try(prompt(1), nil) != nil {
		t.Fatal("more than one")
	}
	s.ApplyHeartbeat("a", 1, "") // this gateway's own request
	if lease := s.Try(prompt(1), nil); lease == nil || lease.Node.ID != "a" {
		t.Error("a's report was ignored")
	}
}

func TestAFreedSlotIsKeptForAMomentForItsLastClient(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := scheduler(t, Default(), slots(loaded(ready("fast", "m"), "m", 0), 1), slots(loaded(ready("slow", "m"), "m", 0), 1))
		for id, gap := range map[cluster.NodeID]float64{"fast": 0.01, "slow": 0.03} {
			p := s.engineState(cluster.EngineID{Node: id}).statsOf("m:latest")
			p.tokenGap = gap
		}
		fast, slow := s.Try(prompt(1), nil), s.Try(prompt(1), nil)
		if fast.Node.ID != "fast" || slow.Node.ID != "slow" {
			t.Fatalf("%s, then %s", fast.Node.ID, slow.Node.ID)
		}
		got := make(chan cluster.NodeID, 1)
		go func() {
			lease, err := s.Acquire(t.Context(), from("older", 0), nil)
			if err != nil {
				t.Error(err)
			}
			got <- lease.Node.ID
			lease.Done(cluster.Outcome{})
		}()
		time.Sleep(time.Second)
		began := time.Now()
		slow.Done(cluster.Outcome{Result: cluster.Answered})
		if id := <-got; id != "slow" || time.Since(began) != slotGrace {
			t.Errorf("%s after %v", id, time.Since(began))
		}
		fast.Done(cluster.Outcome{})
	})
}

func TestAFullNodeRefusesOtherGatewaysRequestsForSomeSeconds(t *testing.T) {
	s := scheduler(t, Default(), loaded(ready("self", "m"), "m", 0), ready("b", "m"))
	own := s.Try(prompt(1), nil)
	r := prompt(1)
	r.Since = time.Now()
	if lease, has := admit(s, r, false); lease != nil || has != (cluster.Slots{Busy: 1, Total: 1}) {
		t.Fatalf("%v, %+v: the only slot is taken", lease, has)
	}
	r.Since = time.Now().Add(-refusableFor)
	if lease, _ := admit(s, r, false); lease == nil {
		t.Error("a request that has waited for long starves")
	} else {
		lease.Done(cluster.Outcome{})
	}
	own.Done(cluster.Outcome{})
	r.Since = time.Now()
	if lease, _ := admit(s, r, false); lease == nil {
		t.Error("refused though the slot is free")
	}
}

func TestAFullNodeAcceptsRequestsThatNoOtherNodeCanServe(t *testing.T) {
	for name, other := range map[string]*cluster.Node{
		"lacks the model":     ready("b"),
		"has another version": digest(ready("b", "m"), "2"),
		"drains":              with(ready("b", "m"), func(n *cluster.Node) { n.State = cluster.Draining }),
	} {
		s := scheduler(t, Default(), loaded(ready("self", "m"), "m", 0), other)
		s.Try(prompt(1), nil)
		r := prompt(1)
		r.Since = time.Now()
		if lease, _ := admit(s, r, false); lease == nil {
			t.Errorf("refused, though the other node %s", name)
		}
	}
}

func TestARefusedRequestWaitsUntilTheNodeReportsASlot(t *testing.T) {
	for name, node := range map[string]*cluster.Node{"unknown": ready("a", "m"), "known": slots(ready("a", "m"), 1)} {
		synctest.Test(t, func(t *testing.T) {
			s, there := scheduler(t, Default(), loaded(node, "m", 0)), scheduler(t, Default(), loaded(ready("self", "m"), "m", 0))
			r := prompt(1)
			r.Since = time.Now()
			s.Try(r, nil).Done(cluster.Outcome{Result: cluster.Full, Slots: cluster.Slots{Busy: 1, Total: 1}})
			got := make(chan *cluster.Lease, 1)
			go func() {
				lease, _ := s.Acquire(t.Context(), r, nil)
				got <- lease
			}()
			time.Sleep(refusableFor / 2)
			if len(got) > 0 {
				t.Fatalf("%s slots: sent again though nothing has changed", name)
			}
			there.Try(prompt(1), nil).Done(cluster.Outcome{}) // the engine has the model loaded and is idle
			s.ApplyHeartbeat("a", 0, there.Slots())
			synctest.Wait()
			if len(got) == 0 {
				t.Fatalf("%s slots: not sent though there is one", name)
			}
			(<-got).Done(cluster.Outcome{})
		})
	}
}

func TestARequestGoesToANodeThatWasFullAtItsLastHeartbeat(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, there := scheduler(t, Default(), loaded(ready("a", "m"), "m", 0)), scheduler(t, Default(), loaded(ready("self", "m"), "m", 0))
		s.Try(prompt(1), nil).Done(cluster.Outcome{Result: cluster.Answered})
		time.Sleep(time.Second)
		own := there.Try(prompt(1), nil)
		there.engineState(cluster.EngineID{Node: "self"}).statsOf("m:latest").trialAt = time.Now().Add(time.Minute) // the engine has shown that it has one slot
		s.ApplyHeartbeat("a", 1, there.Slots())
		own.Done(cluster.Outcome{Result: cluster.Answered}) // no request waits for the slot, so there is no announcement
		time.Sleep(100 * time.Millisecond)
		r := prompt(1)
		r.Since = time.Now()
		lease, err := s.Acquire(t.Context(), r, nil)
		if waited := time.Since(r.Since); err != nil || waited > 0 {
			t.Errorf("waited %v for an idle engine, %v", waited, err)
		}
		lease.Done(cluster.Outcome{})
	})
}

func TestAFreeSlotIsAnnouncedIfTheEngineReportsItsSlots(t *testing.T) {
	freed, v := 0, cluster.NewView("self", time.Time{}, []*cluster.Node{slots(loaded(ready("self", "m"), "m", 0), 2), ready("b", "m")})
	s, err := New(Default(), DefaultQueue(), Deps{View: func() *cluster.View { return v }, Freed: func([]cluster.NodeID) { freed++ }})
	if err != nil {
		t.Fatal(err)
	}
	now := func() *cluster.Claim { r := prompt(1); r.Since = time.Now(); return r }
	first, _ := admit(s, now(), false)
	second, _ := admit(s, now(), false)
	if third, _ := admit(s, now(), false); first == nil || second == nil || third != nil {
		t.Fatalf("%v, %v, %v: it has two slots", first, second, third)
	}
	first.Done(cluster.Outcome{Result: cluster.Answered})
	if freed != 1 {
		t.Errorf("announced %d times", freed)
	}
	second.Done(cluster.Outcome{Result: cluster.Answered})
}

func TestAFreeSlotIsAnnouncedOnlyToGatewaysThatMayWaitForIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		queuing := ready("queuing")
		queuing.Queue = 1
		nodes := []*cluster.Node{slots(loaded(ready("self", "m"), "m", 0), 2), ready("idle", "m"), queuing}
		v := cluster.NewView("self", time.Time{}, nodes)
		var told []cluster.NodeID
		s, err := New(Default(), DefaultQueue(), Deps{View: func() *cluster.View { return v }, Freed: func(to []cluster.NodeID) { told = to }})
		if err != nil {
			t.Fatal(err)
		}
		from := func(gateway cluster.NodeID) *cluster.Lease {
			r := prompt(1)
			r.Since, r.Gateway = time.Now(), gateway
			lease, _ := admit(s, r, false)
			return lease
		}
		first, second := from("first"), from("second")
		from("refused")
		first.Done(cluster.Outcome{Result: cluster.Answered})
		if want := []cluster.NodeID{"first", "queuing", "refused", "second"}; !slices.Equal(told, want) {
			t.Errorf("told %v, want %v", told, want)
		}
		third := from("second")
		time.Sleep(refusableFor)
		second.Done(cluster.Outcome{Result: cluster.Answered})
		if want := []cluster.NodeID{"queuing", "second"}; !slices.Equal(told, want) {
			t.Errorf("later told %v, want %v", told, want)
		}
		third.Done(cluster.Outcome{Result: cluster.Answered})
		if !slices.Contains(told, "idle") {
			t.Errorf("only %v have heard that the engine is idle", told)
		}
	})
}

func TestOnlyRequestsThatCanWaitMayBeRefused(t *testing.T) {
	s := scheduler(t, Default(), loaded(ready("a", "m"), "m", 0))
	plain, load := cluster.Request{Model: "m", Infers: true}, cluster.Request{Model: "m", Infers: true, Loads: true}
	for r, want := range map[*cluster.Claim]bool{
		prompt(1): true, {Request: load}: false,
		{Request: plain, Purpose: cluster.ForTakeover}: false, {Request: plain, Purpose: cluster.ForHedge}: false,
	} {
		lease := s.Try(r, nil)
		if lease.MayBeRefused != want {
			t.Errorf("%+v: %v", r, lease.MayBeRefused)
		}
		lease.Done(cluster.Outcome{})
	}
}

func TestAnEngineWithManySlotsThatHasLongBeenFullIsNotTriedBesideAFreeOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := scheduler(t, Default(), loaded(ready("fast", "m"), "m", 0), loaded(ready("slow", "m"), "m", 0))
		fast, slow := statsOn(s, "fast", "m:latest"), statsOn(s, "slow", "m:latest")
		fast.tokenGap, slow.tokenGap = 0.01, 0.08
		fast.limit, fast.extra = 16, 16
		for range 20 {
			defer s.Try(prompt(1), []cluster.EngineID{{Node: "slow"}}).Done(cluster.Outcome{})
		}
		fast.hadIdleSlotAt = time.Now().Add(-time.Minute)
		if lease := s.Try(prompt(1), nil); lease == nil || lease.Node.ID != "slow" {
			t.Errorf("got %+v", lease)
		}
	})
}

func TestAModelsReportedSlotsNeedNoTrialAndDoNotThrottleQuickResponses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		node := loaded(ready("a", "m"), "m", 0)
		node.Models[0].Slots = 4
		s := scheduler(t, Default(), node)
		fill := func(takes time.Duration) int {
			var inside []*cluster.Lease
			for lease := s.Try(prompt(1), nil); lease != nil; lease = s.Try(prompt(1), nil) {
				inside = append(inside, lease)
			}
			time.Sleep(takes)
			for _, lease := range inside {
				lease.Done(cluster.Outcome{Result: cluster.Answered, First: takes, OutputTokens: 1})
			}
			return len(inside)
		}

		for round := range 30 {
			if got := fill(4 * time.Second); got != 4 {
				t.Fatalf("round %d of silent responses: got %d requests at once, want 4", round, got)
			}
		}
		fill(time.Millisecond)
		if got := fill(time.Millisecond); got <= 4 {
			t.Errorf("after quick responses: got %d requests at once, want more than 4", got)
		}
	})
}

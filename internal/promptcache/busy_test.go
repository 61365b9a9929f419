package promptcache

import (
	"io"
	"strings"
	"testing"
	"testing/iotest"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

func TestANewConversationThatCannotBorrowDoesNotPauseAModel(t *testing.T) {
	alone(t, Default(), func(a *machine) {
		a.reads(6, chat(1, 6))
		a.with(func() { a.forwardOnly = true })
		for name := range uint64(2) {
			a.unload()
			if got := a.send("ann", append(chat(1, 3), chat(2+name, 3)...)); got.read != 6 {
				t.Errorf("%d messages were read", got.read)
			}
		}
		if a.restores != 1 {
			t.Errorf("%d restores were in vain, want 1", a.restores)
		}
		a.unload()
		a.reads(1, chat(1, 7))
	})
}

func TestAConversationIsSavedBeforeASideRequestTakesItsSlot(t *testing.T) {
	alone(t, Default(), func(a *machine) {
		a.send("ann", chat(1, 4))
		began := time.Now()
		a.Enter(a.t.Context(), "", "m:latest", nil)()
		if waited := time.Since(began); waited > 10*time.Millisecond {
			t.Errorf("the side request has waited %v", waited)
		}
		a.read(chat(2, 1))
		a.settle()
		a.unload()
		a.reads(1, chat(1, 5))
	})
}

func TestTheNextTurnOfAConversationWaitsForNoSave(t *testing.T) {
	alone(t, Default(), func(a *machine) {
		a.send("ann", chat(1, 4))
		a.Enter(a.t.Context(), "", "m:latest", turnOf("ann", chat(1, 5)))()
		a.has(0)
	})
}

func TestARestoreWaitsForThePromptBeforeIt(t *testing.T) {
	alone(t, Default(), func(a *machine) {
		a.reads(3, chat(1, 3))
		a.unload()
		a.requests.Add(1)
		go func() {
			defer a.requests.Add(-1)
			a.read(chat(2, 9))
		}()
		time.Sleep(time.Second)
		a.reads(1, chat(1, 4))
	})
}

func TestARestoreDoesNotWaitForPromptsAfterIt(t *testing.T) {
	alone(t, Default(), func(a *machine) {
		a.reads(3, chat(1, 3))
		a.unload()
		l := a.load()
		a.with(func() { l.busy = true })
		time.AfterFunc(time.Minute, func() { a.with(func() { l.task++ }) }) // a program that uses the engine directly
		if got := a.send("ann", chat(1, 4)); got.restored != nil || got.took > time.Minute+4*readMessage+time.Second {
			t.Errorf("the turn took %v, and restored %+v", got.took, got.restored)
		}
	})
}

func TestThePrefillSpeedIsTheEnginesOwnFigure(t *testing.T) {
	for end, want := range map[string]float64{
		`"prompt_eval_count":1500,"prompt_eval_cached_count":500,"prompt_eval_duration":27000000000,"eval_count":3}`:  0.027,
		`"prompt_eval_count":1500,"prompt_eval_cached_count":1490,"prompt_eval_duration":27000000000,"eval_count":3}`: 0,
		`"prompt_eval_count":1500,"prompt_eval_duration":27000000000,"eval_count":3}`:                                 0,
	} {
		text := strings.Repeat(`{"response":"a"}`+"\n", 200) + `{"done":true,` + end
		body := &responseBody{ReadCloser: io.NopCloser(iotest.OneByteReader(strings.NewReader(text))), ended: func() {}}
		if _, err := io.ReadAll(body); err != nil || body.secondsPerToken() != want {
			t.Errorf("%s: %v s for a token, %v; want %v", end, body.secondsPerToken(), err, want)
		}
	}
}

// Two kilobytes can be more than a batch of tokens, so they do not show that the model ignores restored caches.
func TestANewConversationThatDiffersOnlyInAShortMessageDoesNotPauseAModel(t *testing.T) {
	alone(t, Default(), func(a *machine) {
		a.reads(6, chat(1, 6))
		a.with(func() { a.forwardOnly = true })
		a.unload()
		s := a.modelCacheOf(a.view().SelfNode().Main(), "m:latest")
		turn := turnOf("ann", chat(1, 2))
		older := prompt{Bytes: turn.Bytes + 2000, Marks: []mark{{turn.Prefix[1].Digest, turn.Bytes}}}
		a.diagnoseMiss(s, indexTurn(turn), &restoration{plan: &plan{file: &File{Prompt: older}}, alone: true, seen: true}, time.Second)
		a.reads(1, chat(1, 7))
	})
}

func TestASessionIsSavedBeforeAnotherOverwritesIt(t *testing.T) {
	t.Run("with a short first message", func(t *testing.T) {
		alone(t, Default(), func(a *machine) {
			short := func(name uint64) *cluster.Turn {
				turn := turnOf("ann", append(chat(1, 2), name*1000))
				turn.Bytes = turn.Prefix[1].Bytes + 2000
				turn.Prefix[2].Bytes = turn.Bytes
				return turn
			}
			a.sendTurn(short(2), append(chat(1, 2), 2000))
			a.Enter(a.t.Context(), "", "m:latest", short(3))()
			a.has(1)
		})
	})
	t.Run("on a slow disk", func(t *testing.T) {
		alone(t, Default(), func(a *machine) {
			a.with(func() { a.saveTakes = 2 * time.Second }) // a fifth of what the save of one message spares
			a.reads(1, chat(9, 1))
			a.has(1)
			a.send("ann", session(2, 2))
			a.Enter(a.t.Context(), "", "m:latest", turnOf("ann", session(3, 2)))()
			a.has(2)
		})
	})
}

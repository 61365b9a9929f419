package promptcache

import (
	"errors"
	"sync"
	"testing"
	"time"
)

// stream lets so many responses run in the runner's other slots. The node knows of them unless they are direct.
func (m *machine) stream(responses int, isDirect bool) {
	m.with(func() {
		m.emptySlots = 3
		m.streams = responses
	})
	if !isDirect {
		m.requests.Store(int64(responses))
	}
}

func TestOnlyACheapSaveStallsRunningResponses(t *testing.T) {
	// A message is worth 10 s.
	for name, row := range map[string]struct {
		perMessage        time.Duration // of an earlier save; 0 if there was none
		messages, streams int
		isDirect          bool
		want              int
	}{
		"a small file":                 {messages: 4, streams: 1, want: 1},
		"a large file, unmeasured":     {messages: 100, streams: 1},
		"a large file on a fast disk":  {perMessage: time.Millisecond, messages: 100, streams: 1, want: 1},
		"a noticeable stall":           {perMessage: 200 * time.Millisecond, messages: 4, streams: 1},
		"one of a direct response":     {perMessage: 200 * time.Millisecond, messages: 4, streams: 1, isDirect: true},
		"a short stall":                {perMessage: 400 * time.Millisecond, messages: 1, streams: 1, want: 1},
		"that stall in many responses": {perMessage: 400 * time.Millisecond, messages: 1, streams: 3},
	} {
		t.Run(name, func(t *testing.T) {
			alone(t, Default(), func(a *machine) {
				if row.perMessage > 0 {
					a.with(func() { a.saveTakes = row.perMessage })
					a.reads(1, chat(9, 1))
				}
				before := len(a.onDisk())

				a.stream(row.streams, row.isDirect)
				a.reads(row.messages, chat(1, row.messages))
				a.Enter(a.t.Context(), "", "m:latest", nil)()
				a.has(before + row.want)
			})
		})
	}
}

func TestTheWaitForABatchDoesNotCountAsASlowDisk(t *testing.T) {
	alone(t, Default(), func(a *machine) {
		a.with(func() { a.batchTakes = 5 * time.Second })
		a.stream(1, false)
		for name := range uint64(2) {
			a.reads(4, chat(name, 4))
			a.Enter(a.t.Context(), "", "m:latest", nil)()
		}
		a.has(2)
	})
}

func TestAFileIsNotRestoredOverTheTurnThatItHasWaitedFor(t *testing.T) {
	alone(t, Default(), func(a *machine) {
		a.reads(3, chat(1, 3))
		a.unload()
		// After its restart, the node does not know that the requests must take turns for one slot.
		a.restart(Default())

		var earlier sync.WaitGroup
		defer earlier.Wait()
		earlier.Go(func() { a.send("ann", chat(1, 6)) })
		time.Sleep(time.Second + pollInterval/2)
		if got := a.send("ann", chat(1, 7)); got.read != 1 || got.restored != nil {
			t.Errorf("got %d messages read and %+v restored, want 1 and nothing", got.read, got.restored)
		}
	})
}

func TestAShortFileWithCheckpointsDoesNotMakeALongConversationSeemLost(t *testing.T) {
	alone(t, Default(), func(a *machine) {
		a.with(func() {
			a.checkpointBytes = 4 * messageSize
			a.memory = 20 * messageSize
		})
		a.reads(4, chat(1, 4))
		a.with(func() { a.saveFails = errors.New("the turn stays unsaved") })
		a.reads(4, chat(1, 8))
		a.with(func() { a.saveFails = nil })

		// A title moves the conversation into RAM, where it fits.
		a.reads(1, chat(2, 1))
		if a.reads(1, chat(1, 9)); a.restores > 0 {
			t.Errorf("got %d restores of the older file, want none", a.restores)
		}
	})
}

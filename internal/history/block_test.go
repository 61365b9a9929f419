package history

import (
	"encoding/binary"
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
)

func detailed() api.HistoryEntry {
	e := entry(0, time.Hour)
	e.Engine = "vllm"
	e.Why = "only node with the model"
	e.FailedNode = "tower"
	e.TimedBy = api.TimedByEngine
	e.Resumes = 1
	e.WakeMS, e.Pauses = 14_000, 2
	e.CPUPercent = 40
	e.Work = []api.NodeWork{{Node: "tower", OutputTokens: 50, GenerateMS: 500}, {Node: "studio", OutputTokens: 150, GenerateMS: 3500}}
	return e
}

func TestDetailsAreStoredWithTheirEntryAlone(t *testing.T) {
	s := newStore(t)
	want := []api.HistoryEntry{detailed(), entry(1, 2*time.Hour)}
	for _, e := range want {
		s.Add(e)
	}
	s.save()
	if got := New(s.cfg, s.deps).Search(t.Context(), query(t, "")).Entries; !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

// arrivalsIn050 reads a block as 0.5.0 does: each record has a time, eleven numbers and five texts.
func arrivalsIn050(data []byte) (arrivals []time.Time) {
	next := func() int64 {
		n, width := binary.Varint(data)
		data = data[width:]
		return n
	}
	for len(data) > 0 {
		arrivals = append(arrivals, time.UnixMilli(next()))
		for range 11 {
			next()
		}
		for range 5 {
			length := next()
			data = data[length:]
		}
	}
	return arrivals
}

func TestAfterADowngradeDetailsAreTooOldToBeListed(t *testing.T) {
	var b block
	e := detailed()
	b.add(&e)
	const longestAge = time.Duration(1<<63 - 1)
	got := arrivalsIn050(b.data)
	got = slices.DeleteFunc(got, func(at time.Time) bool { return at.Before(time.Now().Add(-longestAge)) })
	if len(got) != 1 || !got[0].Equal(e.At) {
		t.Errorf("0.5.0 reads the arrivals %v", got)
	}
}

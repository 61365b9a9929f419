package cluster

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"time"
)

// The file was written by Encode, and must never change. In it, an update may replace the replica that a user added on node b.
func TestReadsAStoredStateWithAConfirmedUpdate(t *testing.T) {
	stored, err := os.ReadFile("testdata/state-12.json")
	if err != nil {
		t.Fatal(err)
	}
	s, err := DecodeState(stored)
	if err != nil {
		t.Fatal(err)
	}
	w, _ := s.DesiredModel("m")
	confirmed := Model{Name: "m:latest", Digest: strings.Repeat("a", 64), ModifiedAt: time.Date(2026, 3, 4, 5, 6, 7, 890, time.UTC)}
	pulledAgain := confirmed
	pulledAgain.ModifiedAt = confirmed.ModifiedAt.Add(time.Nanosecond)
	if !w.MayReplace("b", confirmed) || w.MayReplace("a", confirmed) || w.MayReplace("b", pulledAgain) {
		t.Errorf("the confirmation does not cover exactly its replica: %+v", w)
	}
	want := strings.Replace(strings.TrimSpace(string(stored)), `{"format":12,`, fmt.Sprintf(`{"format":%d,`, OldestPeerFormat), 1)
	if written, err := s.Encode(); err != nil || string(written) != want {
		t.Errorf("it is written again as %s: %v", written, err)
	}

	s = must(t, s, placed("m", func(p *Place) { p.Digest = ref(strings.Repeat("c", 64)) }))
	written, err := s.Encode()
	if err != nil || strings.Contains(string(written), "replaces") {
		t.Errorf("the next version must end the confirmation: %s: %v", written, err)
	}
}

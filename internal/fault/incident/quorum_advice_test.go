package incident

import (
	"strings"
	"testing"
	"time"
)

func TestAnUnconfirmedIncidentAdvisesNothingThatNeedsALostQuorum(t *testing.T) {
	w := newWorld("nas", "pc", "laptop")
	w.pass(time.Second)
	w.dies("pc")
	w.pass(time.Minute)
	if advice := w.book.list()[0].Advice; !strings.Contains(advice, "ollamamax remove pc") {
		t.Fatalf("with a quorum: got %q, want the command that removes the node", advice)
	}

	w.book.adviseWithoutQuorum(w.now)
	if advice := w.book.list()[0].Advice; !strings.Contains(advice, "ollamamax recover") {
		t.Errorf("got %q, want a command that needs no quorum", advice)
	}
}

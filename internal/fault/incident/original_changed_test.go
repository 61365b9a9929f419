package incident

import (
	"strings"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

func TestAChangedOriginalIsOneFaultThatNamesItsRepair(t *testing.T) {
	w := newWorld("self", "pc")
	w.desired["of-pc:latest"] = cluster.Desired{Name: "of-pc", Digest: strings.Repeat("b", 64), Replicas: 1}
	models := w.node("pc").Models
	models[0].Damaged, models[0].Placed = true, true // the cluster repairs this one
	models[1].Damaged = true
	w.pass(time.Hour)

	got := w.book.list()
	if len(got) != 1 || got[0].Class != cluster.OriginalChanged || !strings.Contains(got[0].Advice, "`ollamamax repair of-pc` on pc") {
		t.Fatalf("got %+v, want one fault that names the repair of of-pc", got)
	}

	models[1].Damaged = false
	w.pass(10 * time.Minute)
	if got := w.book.list(); got[0].Ended == nil {
		t.Errorf("got %+v, want the fault ended", got)
	}
}

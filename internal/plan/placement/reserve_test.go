package placement_test

import (
	"testing"

	"github.com/ollamamax/ollamamax/internal/plan/placement"
)

// withDiskReserve gives each node of an input the same disk reserve.
func withDiskReserve(bytes int64, in placement.Input) placement.Input {
	for _, n := range in.View.Nodes {
		n.DiskReserve = bytes
	}
	return in
}

func TestANodesDiskReserveStaysFree(t *testing.T) {
	for bytes, fits := range map[int64]bool{0: true, gb: true, 30 * gb: false} {
		in := withDiskReserve(bytes, input(want(1), node("a", disk(100*gb))))
		if _, _, err := placement.Choose(placement.Config{}, in, want(1), 40*gb, nil); (err == nil) != fits {
			t.Errorf("a reserve of %d bytes: got %v, want that it fits: %t", bytes, err, fits)
		}
	}
}

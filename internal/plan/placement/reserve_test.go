package placement_test

import (
	"testing"

	"github.com/ollamamax/ollamamax/internal/plan/placement"
)

func TestANodesOwnDiskReserveReplacesTheAssumedOne(t *testing.T) {
	for name, tc := range map[string]struct {
		reported *int64
		assumed  int64
		fits     bool
	}{
		"an older node with room":    {assumed: gb, fits: true},
		"an older node without room": {assumed: 30 * gb},
		"a larger reserve":           {reported: new(int64(30 * gb)), assumed: gb},
		"no reserve":                 {reported: new(int64(0)), assumed: 30 * gb, fits: true},
	} {
		n := node("a", disk(100*gb))
		n.DiskReserve = tc.reported
		_, _, err := placement.Choose(placement.Config{DiskReserve: tc.assumed}, input(want(1), n), want(1), 40*gb, nil)
		if (err == nil) != tc.fits {
			t.Errorf("%s: got %v, want that it fits: %t", name, err, tc.fits)
		}
	}
}

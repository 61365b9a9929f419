package incident

import (
	"testing"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

func TestANodeThatFollowsNoChangesIsAFault(t *testing.T) {
	for name, row := range map[string]struct {
		node cluster.Node
		want int
	}{
		"says so itself":         {cluster.Node{Boot: 1, Apart: "no state"}, 1},
		"follows":                {cluster.Node{Boot: 1}, 0},
		"perhaps upgraded since": {cluster.Node{Apart: "no state"}, 0},
	} {
		if got := (Facts{}).outOfSync(&row.node); len(got) != row.want {
			t.Errorf("%s: %d findings, want %d", name, len(got), row.want)
		}
	}
}

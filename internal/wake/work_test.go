package wake

import (
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

func TestALenderStaysAwakeOnlyWhileAHeadNodeAnswers(t *testing.T) {
	for name, tc := range map[string]struct {
		condition cluster.Condition
		busy      int
		spread    string
		want      bool
	}{
		"it answers":        {cluster.Alive, 1, "over two", true},
		"it is slow":        {cluster.Suspect, 1, "over two", true},
		"only loaded":       {cluster.Alive, 0, "over two", false},
		"it died meanwhile": {cluster.Dead, 1, "over two", false},
		"no split model":    {cluster.Alive, 1, "", false},
	} {
		head := &cluster.Node{ID: "lead", Condition: tc.condition, Slots: cluster.Slots{Busy: tc.busy}}
		head.Models = []cluster.Model{{Name: "m:latest", Spread: tc.spread}}
		if got := HeadIsResponding(cluster.NewView("lead", time.Now(), []*cluster.Node{head})); got != tc.want {
			t.Errorf("%s: %v", name, got)
		}
	}
}

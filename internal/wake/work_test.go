package wake

import (
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

func TestALenderStaysAwakeOnlyWhileALeadAnswers(t *testing.T) {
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
		lead := &cluster.Node{ID: "lead", Condition: tc.condition, EngineState: cluster.EngineState{Slots: cluster.Slots{Busy: tc.busy}}}
		lead.Models = []cluster.Model{{Name: "m:latest", Spread: tc.spread}}
		if got := LeadAnswers(cluster.NewView("lead", time.Now(), []*cluster.Node{lead})); got != tc.want {
			t.Errorf("%s: %v", name, got)
		}
	}
}

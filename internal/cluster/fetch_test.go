package cluster

import "testing"

func TestACopyHasTheStateThatItsNodeReports(t *testing.T) {
	half := Fetch{Name: "m:latest", Size: 100, Left: &Left{Spool: 50}}
	stalled := Fetch{Name: "m:latest", State: CopyRetrying, Reason: "pc is offline"}
	failed := Fetch{Name: "m:latest", State: CopyFailed, Reason: "the disk is full"}

	for name, row := range map[string]struct {
		node Node
		want string
	}{
		"no report":       {Node{}, ""},
		"another model":   {Node{Fetches: []Fetch{{Name: "other:latest"}}}, ""},
		"a repair":        {Node{Fetches: []Fetch{half}}, "the copy to mini is running (50 %)"},
		"no progress":     {Node{Fetches: []Fetch{stalled}}, "the copy to mini is being retried: pc is offline"},
		"a failure":       {Node{FailedFetches: []Fetch{failed}}, "the copy to mini has failed: the disk is full"},
		"an offline node": {Node{Condition: Dead, Fetches: []Fetch{half}}, "the copy to mini is waiting: mini is offline"},
	} {
		row.node.ID, row.node.Name = "id", "mini"
		view := &View{Nodes: []*Node{&row.node}, byID: map[NodeID]*Node{"id": &row.node}}

		got := ""
		for _, c := range view.Copies("m") {
			got += c.Describe()
		}
		if got != row.want {
			t.Errorf("%s: got %q, want %q", name, got, row.want)
		}
	}
}

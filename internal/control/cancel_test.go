package control

import (
	"context"
	"net/http"
	"slices"
	"testing"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
)

func TestAKeyForSomeModelsCancelsOnlyTheirRequestsAtAnotherNode(t *testing.T) {
	n := newTalkative()
	n.control.deps.Requests = func(_ context.Context, _, all bool) ([]api.Request, []string) {
		list := []api.Request{{ID: "1", EntryNode: "x", Model: "llama3"}}
		if all {
			list = append(list, api.Request{ID: "1", EntryNode: "y", Model: hidden}, api.Request{ID: "2", EntryNode: "y", Model: "llama3"})
		}
		return list, nil
	}
	n.control.deps.CancelAt = func(_ context.Context, node *cluster.Node, id string) (bool, error) {
		return true, n.change("cancel " + id + " at " + node.Name)
	}
	for tail, want := range map[string]int{"1?node=y": http.StatusNotFound, "2?node=y": http.StatusNoContent, "2?node=z": http.StatusNotFound} {
		if status, text := n.ask(ann, "DELETE /api/v1/requests/"+tail, ""); status != want {
			t.Errorf("%s: %d %s", tail, status, text)
		}
	}
	if !slices.Equal(n.changes, []string{"cancel 2 at y"}) {
		t.Errorf("changed %q", n.changes)
	}
}

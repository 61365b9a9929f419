package peercall

import (
	"context"
	"errors"
	"testing"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

func TestEveryNodeThatDoesNotRespondIsMissing(t *testing.T) {
	var nodes []*cluster.Node
	for range 100 {
		nodes = append(nodes, &cluster.Node{Condition: cluster.Alive}, &cluster.Node{Condition: cluster.Dead})
	}
	all, missing := Gather(t.Context(), nodes, func(context.Context, *cluster.Node) ([]int, error) { return nil, errors.New("no response") })
	if len(all) != 0 || len(missing) != len(nodes) {
		t.Errorf("%d of %d are missing", len(missing), len(nodes))
	}
}

package schedule

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/cluster/abilitytest"
)

func TestANodeLetsAnotherGatewaysQueryWaitBehindAPiece(t *testing.T) {
	for _, tc := range []struct{ runsPiece, asksPiece, admitted bool }{{true, false, true}, {true, true, false}, {false, false, false}} {
		synctest.Test(t, func(t *testing.T) {
			var nodes []*cluster.Node
			for _, id := range []cluster.NodeID{"a", "b"} {
				nodes = append(nodes, &cluster.Node{
					ID: id, Condition: cluster.Alive, State: cluster.Active,
					Engine: &cluster.Engine{Kind: cluster.Ollama, Abilities: abilitytest.Of(cluster.Ollama), Condition: cluster.EngineReady},
					Models: []cluster.Model{{Name: "e", Digest: "1"}}, Loaded: []cluster.Loaded{{Name: "e"}},
				})
			}
			v := cluster.NewView("a", time.Time{}, nodes)
			s, err := New(Default(), DefaultQueue(), Deps{View: func() *cluster.View { return v }})
			if err != nil {
				t.Fatal(err)
			}
			admit := func(piece bool) bool {
				r := &cluster.Claim{Path: "/api/embed", Model: "e", Infers: true, Piece: piece, Since: time.Now(), Gateway: "b"}
				lease, _ := s.Admit(r, v.SelfNode().Main(), false)
				return lease != nil
			}
			if !admit(tc.runsPiece) || admit(tc.asksPiece) != tc.admitted || tc.admitted && admit(false) {
				t.Errorf("%+v", tc)
			}
		})
	}
}

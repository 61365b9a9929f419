package control

import (
	"context"
	"testing"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/history"
)

func TestRolesBelowOperatorSearchOnlyTheirOwnHistory(t *testing.T) {
	n := newTalkative()
	for role, own := range map[cluster.UserRole]bool{cluster.Viewer: true, cluster.User: true, cluster.Operator: false} {
		var owner *history.Owner
		n.control.deps.History = func(_ context.Context, q history.Query) api.History { owner = q.Owner; return api.History{} }
		status, _ := n.ask(cluster.Caller{User: "ann", Role: role}, "GET /api/v1/history?user=bob", "")
		if status != 200 || (owner != nil) != own || own && owner.User != "ann" {
			t.Errorf("%s: status %d, owner %v", role, status, owner)
		}
	}
}

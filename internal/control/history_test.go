package control

import (
	"context"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/history"
)

func TestRolesBelowOperatorSearchOnlyTheirOwnHistory(t *testing.T) {
	n := newTalkative()
	for role, own := range map[cluster.UserRole]bool{cluster.RoleViewer: true, cluster.RoleUser: true, cluster.RoleOperator: false} {
		var owner *history.Owner
		n.control.deps.History = func(_ context.Context, q history.Query) api.History { owner = q.Owner; return api.History{} }
		status, _ := n.ask(cluster.Caller{User: "ann", Role: role}, "GET /api/v1/history?user=bob", "")
		if status != 200 || (owner != nil) != own || own && owner.User != "ann" {
			t.Errorf("%s: status %d, owner %v", role, status, owner)
		}
	}
}

func TestARestrictedKeySeesItsUsersRequestsForItsModels(t *testing.T) {
	n := newTalkative()
	store := history.New(history.Default(), history.Deps{File: filepath.Join(t.TempDir(), "history.db")})
	n.control.deps.History, n.control.deps.Now = store.Search, time.Now
	for _, of := range [][2]string{{"ann", "llama3"}, {"ann", hidden}, {"bob", "llama3"}} {
		store.Add(api.HistoryEntry{At: time.Now().Add(-time.Minute), User: of[0], Model: of[1]})
	}
	status, text := n.ask(ann, "GET /api/v1/history?by=model", "")
	if status != 200 || !strings.Contains(text, `"total":1,`) || strings.Count(text, "llama3") != 2 || strings.Contains(text, "bob") {
		t.Errorf("%d %s", status, text)
	}
}

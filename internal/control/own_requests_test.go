package control

import (
	"context"
	"strings"
	"testing"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
)

func TestOnlyItsSenderAndOperatorsSeeAFinishedRequest(t *testing.T) {
	n := newTalkative()
	n.control.deps.Requests = func(context.Context, bool, bool) ([]api.Request, []string) {
		return []api.Request{{
			ID: "1", Model: "llama3", Caller: "anna at 10.0.0.2 curl", Error: "cannot process my pin 4711",
			Timings: &api.Timings{PromptTokens: 815}, State: api.RequestFailed,
		}, {
			ID: "2", Model: "llama3", Caller: "carl at 10.0.0.3 curl", State: api.RequestRunning,
		}}, nil
	}
	for _, tc := range []struct {
		user string
		role cluster.UserRole
		sees bool
	}{
		{"anna", cluster.RoleUser, true},
		{"ann", cluster.RoleUser, false},
		{"bob", cluster.RoleViewer, false},
		{"bob", cluster.RoleOperator, true},
		{"", "", true},
	} {
		_, text := n.ask(cluster.Caller{User: tc.user, Role: tc.role}, "GET /api/v1/requests?recent", "")
		if !strings.Contains(text, "llama3") || strings.Contains(text, "4711") != tc.sees {
			t.Errorf("%+v gets %s", tc, text)
		}
		if got := strings.Contains(text, "anna"); got != tc.sees {
			t.Errorf("%s as %s sees anna's finished request: got %t, want %t", tc.user, tc.role, got, tc.sees)
		}
		if strings.Contains(text, "815") != tc.sees {
			t.Errorf("%+v gets these timings: %s", tc, text)
		}
	}
}

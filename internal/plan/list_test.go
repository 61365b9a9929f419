package plan

import (
	"errors"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/mesh/peercall"
)

func TestAUserApprovesOnlyWhatShowedThen(t *testing.T) {
	steps := &executor{ctx: t.Context(), last: map[target]*attempt{}}
	propose := func(kind cluster.RemedyKind) string {
		steps.propose([]Step{{Remedy: cluster.Remedy{Kind: kind}, Kind: Treat, Node: "a"}})
		return steps.list()[0].ID
	}
	gentle, harsh := propose(cluster.FreeMemory), propose(cluster.RestartEngine)
	if err := steps.approve(gentle); !errors.Is(err, cluster.ErrUnknownPlan) || len(steps.proposed) != 1 {
		t.Errorf("who approved %s has a restart begun: %v", cluster.FreeMemory, err)
	}
	if err := steps.cancel(harsh); err != nil {
		t.Error(err)
	}
}

type transport func(*http.Request) (*http.Response, error)

func (t transport) RoundTrip(r *http.Request) (*http.Response, error) { return t(r) }

func TestTwoNodesThatTakeEachOtherForTheLeaderPassNothingRound(t *testing.T) {
	asked := 0
	p := New(Deps{
		Log: slog.New(slog.DiscardHandler), Self: "a", View: func() *cluster.View {
			v := cluster.NewView("a", time.Now(), []*cluster.Node{node("a"), node("b")})
			v.Leader = "b"
			return v
		},
		Peers: peercall.Caller{Name: func(cluster.NodeID) string { return "b" }, Transport: transport(func(*http.Request) (*http.Response, error) {
			asked++
			return nil, errors.New("no")
		})},
	})
	mux := http.NewServeMux()
	p.RegisterPeers(mux)
	for path, method := range map[string]string{listPath: "GET", approvePath: "POST", cancelPath: "POST"} {
		mux.ServeHTTP(httptest.NewRecorder(), httptest.NewRequest(method, path, strings.NewReader(`"x"`)))
	}
	if asked > 0 {
		t.Errorf("asked b %d times", asked)
	}
}

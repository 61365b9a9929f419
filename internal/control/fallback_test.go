package control

import (
	"context"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

func TestWhatComesFromABarredKeyIsBarred(t *testing.T) {
	state, mux := cluster.NewState(), http.NewServeMux()
	state.Keyless["back"] = cluster.UserRights{Name: "back", Role: cluster.RoleUser, Models: cluster.JoinNoFallback(nil, true)}
	var made cluster.Key
	New(Deps{
		Gatherer: prometheus.NewRegistry(), Now: time.Now,
		View: func() *cluster.View { return cluster.NewView("a", noon, nil) }, State: func() *cluster.State { return state },
		Reachable: func() []string { return []string{"http://192.0.2.1:11435"} },
		Apply:     func(_ context.Context, c cluster.Command) error { made = c.CreateKey.Key; return nil },
	}).Register(mux)
	for _, path := range []string{"/api/v1/keys", "/api/v1/invitations"} {
		for _, tc := range []struct {
			body           string
			byBarred, want bool
		}{
			{`{"user":"ann","role":"operator"}`, false, false},
			{`{"user":"ann","role":"operator","no_reserve":true}`, false, true},
			{`{"user":"ann","role":"operator"}`, true, true},
			{`{"user":"ann","no_reserve":false}`, true, true},
			{`{"user":"back","models":["llama*"]}`, false, true},
		} {
			ctx := cluster.WithCaller(t.Context(), cluster.Caller{Role: cluster.RoleAdministrator, NoFallback: tc.byBarred})
			w := httptest.NewRecorder()
			mux.ServeHTTP(w, httptest.NewRequestWithContext(ctx, http.MethodPost, path, strings.NewReader(tc.body)))
			_, barred := cluster.SplitNoFallback(made.Models)
			if w.Code != http.StatusCreated || barred != tc.want || strings.Contains(w.Body.String(), cluster.BarPattern) {
				t.Errorf("%s %+v: %d %s stores %q", path, tc, w.Code, w.Body, made.Models)
			}
		}
	}
}

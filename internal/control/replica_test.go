package control

import (
	"net/http"
	"testing"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
)

// asOperator returns a mux whose requests all have an operator's API key.
func asOperator(next http.Handler) *http.ServeMux {
	mux := http.NewServeMux()
	mux.HandleFunc("/", func(w http.ResponseWriter, r *http.Request) {
		next.ServeHTTP(w, r.WithContext(cluster.WithCaller(r.Context(), cluster.Caller{Role: cluster.RoleOperator})))
	})
	return mux
}

func TestRemovingAReplicaNamesOneNodeAndNothingElse(t *testing.T) {
	h := newTestAPI(t)
	h.mux = asOperator(h.mux)
	const path = "/api/v1/models/m/placement"
	if w := h.ask(t, "PUT", path, `{"remove":"Beta","version":7}`, nil); w.Code != 200 || h.placement.Remove != "id-beta" || h.placement.Seen != 7 {
		t.Errorf("%d %s, reached the node as %+v", w.Code, w.Body, h.placement)
	}
	h.refused(t, "PUT", path, `{"remove":"beta","replicas":1}`, 400, api.CodeBadRequest, "cannot be combined")
	h.refused(t, "PUT", path, `{"remove":"gamma"}`, 404, "unknown_node", "ollamamax nodes")
}

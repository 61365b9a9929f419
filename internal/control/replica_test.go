package control

import (
	"testing"

	"github.com/ollamamax/ollamamax/internal/api"
)

func TestRemovingAReplicaNamesOneNodeAndNothingElse(t *testing.T) {
	h := newTestAPI(t)
	const path = "/api/v1/models/m/placement"
	if w := h.ask(t, "PUT", path, `{"remove":"Beta","version":7}`, nil); w.Code != 200 || h.placement.Remove != "id-beta" || h.placement.Seen != 7 {
		t.Errorf("%d %s, reached the node as %+v", w.Code, w.Body, h.placement)
	}
	h.refused(t, "PUT", path, `{"remove":"beta","replicas":1}`, 400, api.CodeBadRequest, "cannot be combined")
	h.refused(t, "PUT", path, `{"remove":"gamma"}`, 404, "unknown_node", "ollamamax nodes")
}

package control

import (
	"context"
	"net/http"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
)

// Failover gives a second replica to the models that only one node has.
type Failover interface {
	// Lacking returns the canonical names of these models.
	Lacking() []string
	// Offer says which of them could be copied now, and where.
	Offer() api.Failover
	// Accept starts the copies that are still possible. It takes the receiving node of each model, by its canonical name.
	Accept(ctx context.Context, copies map[string]cluster.NodeID) (api.Failover, error)
}

// registerFailover adds the routes that make and accept the offer of failover.
func (c *Control) registerFailover(routes *catalog) {
	offer := func(*http.Request) (int, any, error) { return http.StatusOK, c.deps.Failover.Offer(), nil }
	routes.add("GET /api/v1/failover",
		does("List the models without failover, and the copies that would give it to them").gives(200, api.Failover{}), c.handle(offer))
	routes.add("POST /api/v1/failover",
		does("Start copies that give models failover").takes(api.AcceptFailover{}).gives(200, api.Failover{}), c.handle(c.acceptFailover))
}

func (c *Control) acceptFailover(r *http.Request) (int, any, error) {
	var request api.AcceptFailover
	if err := decode(r, &request); err != nil {
		return 0, nil, err
	}
	if len(request.Copies) == 0 {
		return 0, nil, badRequest("the request names no copies", "give each model and its node, as GET /api/v1/failover offers them")
	}

	copies := map[string]cluster.NodeID{}
	for model, node := range request.Copies {
		member, err := c.deps.State().Member(node)
		if err != nil {
			return 0, nil, err
		}
		copies[cluster.CanonicalModel(model)] = member.ID
	}

	started, err := c.deps.Failover.Accept(r.Context(), copies)
	return http.StatusOK, started, err
}

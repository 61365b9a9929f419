package control

import (
	"context"
	"net/http"
	"slices"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
)

// repairPlans returns the leader's plans that repair a fault. Without a leader there are none, so it ignores the error.
func repairPlans(ctx context.Context, deps Deps) []api.Plan {
	list, _ := deps.Plans(ctx)
	return slices.DeleteFunc(list, func(p api.Plan) bool { return p.Fault == "" })
}

// registerPlans adds the routes about plans. A plan is work that the leader carries out on other nodes.
func (c *Control) registerPlans(routes *catalog) {
	routes.add("GET /api/v1/plans", does("List the leader's repair plans").gives(200, api.Plans{}), c.handle(c.listPlans))
	routes.add("GET /api/v1/plans/{id}", does("Get a plan").gives(200, api.Plan{}), c.handle(c.getPlan))
	routes.add("POST /api/v1/plans/{id}/approve", does("Approve a plan").gives(200, struct{}{}), c.handle(c.approvePlan))
	routes.add("POST /api/v1/plans/{id}/cancel", does("Cancel a plan").gives(200, api.CancelledPlan{}), c.handle(c.cancelPlan))
}

func (c *Control) listPlans(r *http.Request) (int, any, error) {
	list, err := c.deps.Plans(r.Context())
	return http.StatusOK, api.Plans{Plans: list}, err
}

func (c *Control) getPlan(r *http.Request) (int, any, error) {
	list, err := c.deps.Plans(r.Context())
	if err != nil {
		return 0, nil, err
	}
	if i := slices.IndexFunc(list, func(p api.Plan) bool { return p.ID == r.PathValue("id") }); i >= 0 {
		return http.StatusOK, list[i], nil
	}
	return 0, nil, cluster.ErrUnknownPlan
}

func (c *Control) approvePlan(r *http.Request) (int, any, error) {
	return http.StatusOK, struct{}{}, c.deps.Approve(r.Context(), r.PathValue("id"))
}

// cancelPlan ends a plan. A copy is stopped through its placement, because the leader would otherwise only make it on another node.
func (c *Control) cancelPlan(r *http.Request) (int, any, error) {
	id := r.PathValue("id")

	// Without a list, CancelPlan waits for a leader, or says why there is none.
	list, _ := c.deps.Plans(r.Context())
	i := slices.IndexFunc(list, func(p api.Plan) bool { return p.ID == id && p.IsCopy && p.Ended.IsZero() })
	if i < 0 {
		return http.StatusOK, api.CancelledPlan{}, c.deps.CancelPlan(r.Context(), id)
	}

	node, err := c.deps.State().Member(list[i].Node)
	if err != nil {
		return 0, nil, err
	}
	done, err := c.deps.CancelCopies(r.Context(), list[i].Model, node.ID)
	return http.StatusOK, api.CancelledPlan{Message: done.Message}, err
}

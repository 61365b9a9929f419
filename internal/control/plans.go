package control

import (
	"context"
	"net/http"
	"slices"
	"strings"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
)

// remedies returns the plans that are remedies for faults.
func remedies(ctx context.Context, deps Deps) []api.Plan {
	list, _ := deps.Plans(ctx) // without a leader there are none
	return slices.DeleteFunc(list, func(p api.Plan) bool { return p.Fault == "" })
}

// registerPlans adds the routes about what the leader does on other nodes.
func (c *Control) registerPlans(routes *catalog) {
	routes.add("GET /api/v1/plans", does("List the leader's repair plans").gives(200, api.Plans{}),
		c.handle(func(r *http.Request) (int, any, error) {
			list, err := c.deps.Plans(r.Context())
			return http.StatusOK, api.Plans{Plans: list}, err
		}))
	routes.add("GET /api/v1/plans/{id}", does("Get a plan").gives(200, api.Plan{}), c.handle(func(r *http.Request) (int, any, error) {
		list, err := c.deps.Plans(r.Context())
		if err != nil {
			return 0, nil, err
		}
		if i := slices.IndexFunc(list, func(p api.Plan) bool { return p.ID == r.PathValue("id") }); i >= 0 {
			return http.StatusOK, list[i], nil
		}
		return 0, nil, cluster.ErrUnknownPlan
	}))
	for verb, do := range map[string]func(context.Context, string) error{"Approve": c.deps.Approve, "Cancel": c.deps.CancelPlan} {
		routes.add("POST /api/v1/plans/{id}/"+strings.ToLower(verb),
			does(verb+" a plan").gives(200, struct{}{}), c.handle(func(r *http.Request) (int, any, error) {
				return http.StatusOK, struct{}{}, do(r.Context(), r.PathValue("id"))
			}))
	}
}

package control

import (
	"context"
	"net/http"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
)

// registerFaults adds the routes about incidents.
func (c *Control) registerFaults(routes *catalog) {
	routes.add("GET /api/v1/faults", does("List the faults and their remedies").gives(200, api.Faults{}), func(w http.ResponseWriter, r *http.Request) {
		ctx, cancel := context.WithTimeout(r.Context(), time.Second) // the leader may be the fault
		defer cancel()
		c.show(w, r, http.StatusOK, api.Faults{Faults: c.deps.Faults(), Remedies: remedies(ctx, c.deps), Learned: c.deps.Lessons(), Coming: c.deps.Predictions()})
	})
	routes.add("GET /api/v1/predictions", does("List the faults that will probably come").gives(200, api.Predictions{}),
		func(w http.ResponseWriter, r *http.Request) { c.show(w, r, http.StatusOK, c.deps.Predictions()) })
	routes.add("GET /api/v1/faults/{id}", does("Get a fault").gives(200, cluster.Incident{}), c.handle(func(r *http.Request) (int, any, error) {
		id, list := r.PathValue("id"), faultsFor(cluster.CallerOf(r.Context()), c.deps.Faults())
		if i := slices.IndexFunc(list, func(f cluster.Incident) bool { return f.ID == id }); i >= 0 { // the open one, or else the newest
			return http.StatusOK, list[i], nil
		}
		return 0, nil, &api.Error{Code: api.CodeNotFound, Message: "no fault " + id, Hint: "`ollamamax faults --json` lists the ids"}
	}))
}

// shownFaults is how many closed incidents a page gets.
const shownFaults = 30

// recentFaults returns the open incidents and the last closed ones.
func recentFaults(all []cluster.Incident) []cluster.Incident {
	open := slices.IndexFunc(all, func(f cluster.Incident) bool { return f.Ended != nil })
	if open < 0 {
		return all
	}
	return all[:min(len(all), open+shownFaults)]
}

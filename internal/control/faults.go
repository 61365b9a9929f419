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
	routes.add("GET /api/v1/faults", does("List the faults and their repairs").gives(200, api.Faults{}), c.listFaults)
	routes.add("GET /api/v1/predictions", does("List the predicted faults").gives(200, api.Predictions{}),
		func(w http.ResponseWriter, r *http.Request) { c.show(w, r, http.StatusOK, c.deps.Predictions()) })
	routes.add("GET /api/v1/faults/{id}", does("Get a fault").gives(200, cluster.Incident{}), c.handle(c.getFault))
}

func (c *Control) listFaults(w http.ResponseWriter, r *http.Request) {
	// The repairs come from the leader, which may itself be the faulty node. So the wait is short, and the other nodes are asked meanwhile.
	ctx, cancel := context.WithTimeout(r.Context(), time.Second)
	defer cancel()
	history := make(chan []cluster.Incident, 1)
	go func() { history <- c.faultHistory(ctx) }()

	all := api.Faults{Remedies: repairPlans(ctx, c.deps), Learned: c.deps.Lessons(), Coming: c.deps.Predictions()}
	all.Faults = <-history
	all.Down = downWithoutFault(c.deps.View(), all.Faults, c.deps.Now())
	c.show(w, r, http.StatusOK, all)
}

func (c *Control) getFault(r *http.Request) (int, any, error) {
	id := r.PathValue("id")
	list := faultsFor(cluster.CallerOf(r.Context()), c.faultHistory(r.Context()))

	// An id may occur several times. The first match is the open fault, or else the newest.
	if i := slices.IndexFunc(list, func(f cluster.Incident) bool { return f.ID == id }); i >= 0 {
		return http.StatusOK, list[i], nil
	}
	return 0, nil, &api.Error{Code: api.CodeNotFound, Message: "no fault " + id, Hint: "`ollamamax faults --json` lists the ids"}
}

// downWithoutFault returns the nodes that are down or whose engine is, and that have no open fault yet. A fault opens only after a grace
// period, because a silent node may just be very busy, and an engine may be restarting.
func downWithoutFault(v *cluster.View, faults []cluster.Incident, now time.Time) (down []api.DownNode) {
	for _, n := range v.Nodes {
		namesNode := func(f cluster.Incident) bool {
			return f.Ended == nil && slices.ContainsFunc(f.Machines, func(m cluster.Affected) bool { return m.ID == n.ID })
		}
		if n.Asleep || slices.ContainsFunc(faults, namesNode) {
			continue
		}

		switch {
		case n.Condition == cluster.Dead:
			down = append(down, api.DownNode{Node: n.Name, State: n.Unreachable(now)})
		case n.Condition != cluster.Alive:
			down = append(down, api.DownNode{Node: n.Name, State: "not responding"})
		case n.Engine != nil && n.Engine.Condition == cluster.EngineDown:
			down = append(down, api.DownNode{Node: n.Name, State: "up, but its engine is down"})
		}
	}
	return down
}

// shownFaults is how many closed incidents the web UI gets.
const shownFaults = 30

// recentFaults returns the open incidents and the last closed ones, from a list that has the open ones first.
func recentFaults(all []cluster.Incident) []cluster.Incident {
	firstClosed := slices.IndexFunc(all, func(f cluster.Incident) bool { return f.Ended != nil })
	if firstClosed < 0 {
		return all
	}
	return all[:min(len(all), firstClosed+shownFaults)]
}

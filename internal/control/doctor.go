package control

import (
	"context"
	"net/http"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/doctor"
)

// surveyTTL is how long a test of the network is reused. In such a test every node connects to all others, and an open web UI asks
// for the findings twice a minute.
const surveyTTL = time.Hour

// networkSurvey is a test of the network, and the nodes that were alive when it began.
type networkSurvey struct {
	network api.Network
	at      time.Time
	alive   []string
}

func (c *Control) registerDoctor(routes *catalog) {
	described := does("Diagnose problems on all nodes and suggest fixes").gives(200, doctor.Result{}).
		query("fresh", "boolean", "Test the connections between the nodes now. Otherwise a test of the last hour is reused.")
	routes.add("GET /api/v1/doctor", described, c.handle(c.diagnose))
}

// diagnose runs the cluster-wide checks of `ollamamax doctor`. The command itself also checks its own machine's environment and ports,
// the settings that only admins may read, and the history, which is too costly to search for each of the web UI's polls.
func (c *Control) diagnose(r *http.Request) (int, any, error) {
	params, err := boolParams(r.URL.Query(), "fresh")
	if err != nil {
		return 0, nil, err
	}

	status := statusOfView(c.deps.View(), nil)
	status.Copies = copiesIn(c.deps.View(), nil)
	network := c.recentNetwork(r.Context(), status.Nodes, params["fresh"])
	models := listModels(c.deps)

	findings := slices.Concat(
		doctor.Diagnose(status, network, c.deps.Faults()),
		doctor.DiagnoseAdded(status, nil, c.deps.Engines.Problems()),
		doctor.DiagnoseModels(status, models),
	)
	return http.StatusOK, doctor.NewResult(findings), nil
}

// recentNetwork tests the network, unless the last test is still valid. Any change in the set of living nodes invalidates a test, because
// a node that was off then would seem to be behind a firewall now.
func (c *Control) recentNetwork(ctx context.Context, nodes []*cluster.Node, fresh bool) api.Network {
	var alive []string
	for _, n := range nodes {
		if n.Condition == cluster.Alive {
			alive = append(alive, n.Name)
		}
	}

	now := c.deps.Now()
	last := c.lastSurvey.Load()
	stillValid := last != nil && now.Sub(last.at) < surveyTTL && slices.Equal(last.alive, alive)
	if stillValid && !fresh {
		return last.network
	}

	// A cancelled test is not cached, because the nodes had no time to respond.
	network := c.deps.Network(ctx)
	if ctx.Err() == nil {
		c.lastSurvey.Store(&networkSurvey{network: network, at: now, alive: alive})
	}
	return network
}

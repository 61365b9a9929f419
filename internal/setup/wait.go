package setup

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/datadir"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
	"github.com/ollamamax/ollamamax/internal/portkeeper"
	"github.com/ollamamax/ollamamax/internal/service"
)

// waitUntilIdle waits until the service has no running responses, because a restart would interrupt them.
// It gives up after idleTimeout or if the service does not respond, and returns an error only if ctx ends.
func (j *job) waitUntilIdle(ctx context.Context, s service.Service) error {
	apiURL := datadir.LocalAPI(s.RunDir)
	c, err := api.NewClientOn(j.Network, apiURL, datadir.LocalSecret(apiURL, s.RunDir), clientTimeout)
	isRunning := apiURL != "" && err == nil
	if !isRunning {
		return nil
	}

	announced := false
	deadline := time.Now().Add(idleTimeout)
	for time.Now().Before(deadline) {
		var running api.Requests
		var status api.Status
		if c.Get(ctx, "/api/v1/requests", &running) != nil || c.Get(ctx, "/api/v1/cluster/status", &status) != nil {
			return ctx.Err()
		}

		// Busy slots also count the requests that other nodes have forwarded here.
		busy := slices.ContainsFunc(status.Nodes, func(n *cluster.Node) bool { return n.ID == status.Self && n.Slots.Busy > 0 })
		if len(running.Requests) == 0 && !busy {
			return nil
		}

		if !announced {
			j.Warn("Waiting up to %s for running requests to finish. Nothing has changed yet; press Ctrl-C to cancel.\n",
				idleTimeout)
			announced = true
		}
		if !periodic.Sleep(ctx, time.Second) {
			return ctx.Err()
		}
	}
	return nil
}

// serviceStatus returns the cluster's status from the service's node, or an empty one if that does not respond in time.
func (h Host) serviceStatus(ctx context.Context, s service.Service, timeout time.Duration) (status api.Status) {
	apiURL := datadir.LocalAPI(s.RunDir)
	c, err := api.NewClientOn(h.Network, apiURL, datadir.LocalSecret(apiURL, s.RunDir), timeout)
	if apiURL == "" || err != nil || c.Get(ctx, "/api/v1/cluster/status", &status) != nil {
		return api.Status{}
	}
	return status
}

// responds reports whether a node responds at a URL.
func (h Host) responds(ctx context.Context, apiURL string) bool {
	c, err := api.NewClientOn(h.Network, apiURL, "", time.Second)
	if err != nil {
		return false
	}
	_, err = c.Do(ctx, http.MethodGet, "/healthz", nil)
	return err == nil
}

// ServiceClient waits until the service has written its URL to RunDir and responds there, and returns a client and that URL.
// It tries no other address, because another program may listen there.
func (h Host) ServiceClient(ctx context.Context, s service.Service) (*api.Client, string, error) {
	deadline := time.Now().Add(startTimeout)
	for time.Now().Before(deadline) {
		if apiURL := datadir.LocalAPI(s.RunDir); apiURL != "" && h.responds(ctx, apiURL) {
			c, err := api.NewClientOn(h.Network, apiURL, datadir.LocalSecret(apiURL, s.RunDir), clientTimeout)
			return c, apiURL, err
		}

		if !periodic.Sleep(ctx, startPollInterval) {
			return nil, "", ctx.Err()
		}
	}
	return nil, "", fmt.Errorf("the service is installed, but is not responding yet: run `%s` to see its log", s.Log)
}

// reportTimeout is how long a join waits for the models of this node's engine and of the other nodes, before it offers copies.
const reportTimeout = 5 * time.Second

// AwaitReports returns the status once this node knows the models of all live nodes, or after reportTimeout. Its own Ollama may have just
// restarted.
func AwaitReports(ctx context.Context, c *api.Client) (last api.Status) {
	ctx, cancel := context.WithTimeout(ctx, reportTimeout)
	defer cancel()

	for {
		var status api.Status
		if c.Get(ctx, "/api/v1/cluster/status", &status) != nil {
			return last
		}
		if allHaveReported(status) {
			return status
		}
		last = status
		periodic.Sleep(ctx, startPollInterval)
	}
}

func allHaveReported(status api.Status) bool {
	for _, n := range status.Nodes {
		// After a restart, this node knows the others from its files, and suspects each until its first heartbeat.
		isUnknown := n.Version == "" || n.Condition == cluster.Suspect
		awaitsEngine := n.Condition != cluster.Dead && n.Engine != nil && n.Engine.Condition != cluster.EngineReady
		if isUnknown || awaitsEngine {
			return false
		}
	}
	return true
}

// awaitOtherThan waits until the program at an address of this machine is none of these.
func (h Host) awaitOtherThan(ctx context.Context, address string, passing ...portkeeper.Program) error {
	deadline := time.Now().Add(portTimeout)
	for slices.Contains(passing, portkeeper.Identify(ctx, h.Network, address)) {
		if time.Now().After(deadline) || !periodic.Sleep(ctx, startPollInterval) {
			return errors.New("nothing responds at " + address)
		}
	}
	return nil
}

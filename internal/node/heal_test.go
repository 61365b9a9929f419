package node_test

import (
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/config"
	"github.com/ollamamax/ollamamax/internal/datadir"
	"github.com/ollamamax/ollamamax/internal/fault/heal"
	"github.com/ollamamax/ollamamax/internal/fault/signals"
	"github.com/ollamamax/ollamamax/internal/fault/webhook"
	"github.com/ollamamax/ollamamax/internal/node"
	"github.com/ollamamax/ollamamax/internal/plan"
)

// rememberFault makes a node remember that the model m has failed on a machine for an hour, by the file with which
// incidents survive a restart.
func rememberFault(t *testing.T, on *clustertest.Node) {
	t.Helper()
	since, scope := time.Now().Add(-time.Hour).UTC(), sha256.Sum256([]byte("m:latest"))
	data, err := json.Marshal([]cluster.Incident{{
		ID: fmt.Sprintf("%s-%x", cluster.ModelFails, scope[:4]), Class: cluster.ModelFails, Severity: cluster.Notice, Since: since, Noticed: since, What: on.Name + " is ill",
		Machines: []cluster.Affected{{ID: on.ID(), Name: on.Name}}, Models: []string{}, Timeline: []cluster.IncidentEvent{},
	}})
	if err == nil {
		err = os.WriteFile(filepath.Join(on.Config.Node.DataDir, datadir.Faults), data, 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
}

func TestAUserApprovesWhatTheClusterProposesAndTheWebhookHearsOfFaults(t *testing.T) {
	t.Parallel()
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		var mu sync.Mutex
		var heard []string
		hook := c.Net.AddHost("hook.test")
		c.Serve(hook, ":80", http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
			var call webhook.Call
			_ = json.NewDecoder(r.Body).Decode(&call)
			mu.Lock()
			defer mu.Unlock()
			heard = append(heard, call.Text)
		}))
		a := c.Add(ownModel)
		a.Stop()
		rememberFault(t, a)
		a.Config.Fault = config.Fault{Healing: config.HealingPropose, Webhook: "http://hook.test"}
		a.Start()
		var proposed api.Plan
		const toPropose = 4*time.Second + toSpread // until the fault counts again, and the leader's next look
		c.AwaitWithin(toPropose, "a proposal", func() bool {
			a.Process().Signals().NoteResponse(signals.Response{Model: "m:latest", Error: "cuda error: out of memory"}) // it still fails
			list, err := a.Process().Planner().Described(t.Context())
			if err != nil || len(list) == 0 {
				return false
			}
			proposed = list[0]
			return true
		})
		if proposed.State != string(plan.Proposed) || proposed.What != "verify the files of m on a" || len(a.Process().Worker().Done()) > 0 {
			t.Fatalf("proposes %+v, did %v", proposed, a.Process().Worker().Done())
		}
		if err := a.Process().Planner().Approve(t.Context(), "nonsense"); err == nil {
			t.Error("approves what nobody proposed")
		}
		if err := a.Process().Planner().Approve(t.Context(), proposed.ID); err != nil {
			t.Fatal(err)
		}
		c.AwaitWithin(toSpread, "the remedy", func() bool {
			done := a.Process().Worker().Done()
			return len(done) == 1 && done[0].Kind == cluster.CheckModel
		})
		c.AwaitWithin(toSpread, "the webhook's call", func() bool {
			mu.Lock()
			defer mu.Unlock()
			return len(heard) > 0
		})
	})
}

func TestAnEngineIsNotRestartedWhileItPullsAModel(t *testing.T) {
	t.Parallel()
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		a := c.Add()
		r, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://engine/api/tags", nil) // any request of the node itself
		if err != nil {
			t.Fatal(err)
		}
		pull, err := a.Process().Engine().Own().RoundTrip(r)
		if err != nil {
			t.Fatal(err)
		}
		restart := cluster.Remedy{Incident: "x", Class: cluster.OffGPU, Kind: cluster.RestartEngine}
		if err := a.Process().Worker().Do(t.Context(), restart); !errors.Is(err, heal.ErrBusy) || len(a.Process().Worker().Done()) > 0 {
			t.Errorf("during a pull: %v, and %d tries are remembered", err, len(a.Process().Worker().Done()))
		}
		if err := pull.Body.Close(); err != nil {
			t.Fatal(err)
		}
		if err := a.Process().Worker().Do(t.Context(), restart); errors.Is(err, heal.ErrBusy) {
			t.Errorf("after the pull: %v", err)
		}
	})
}

func TestAnEngineThatAnswersAgainIsNotRestarted(t *testing.T) {
	t.Parallel()
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		a := c.Add()
		err := a.Process().Worker().Do(t.Context(), cluster.Remedy{Incident: "x", Class: cluster.EngineFrozen, Kind: cluster.RestartEngine})
		if !errors.Is(err, heal.ErrBusy) || len(a.Process().Worker().Done()) > 0 {
			t.Errorf("restarts it: %v", err)
		}
	})
}

func TestOnlyTheLeaderOrdersRemedies(t *testing.T) {
	t.Parallel()
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		a, b := c.Add(), c.Add()
		c.AwaitWithin(toSpread, "a to lead both", func() bool {
			return a.View().Leader == a.ID() && b.View().Leader == a.ID() && len(b.View().Nodes) == 2
		})
		order := cluster.Remedy{Class: cluster.Overheating, Kind: cluster.Rest}
		err := node.Treat(b.Process(), t.Context(), a.ID(), order)
		if !errors.Is(err, cluster.ErrNotLeader) || len(a.Process().Worker().Done()) > 0 {
			t.Errorf("a member that does not lead: %v", err)
		}
		remove(t, a, b)
		for _, path := range []string{node.HealPath, "/internal/compare", "/internal/plan/approve", "/internal/plan/cancel"} {
			err := b.Process().Peers().Call(t.Context(), a.ID(), http.MethodPost, path, "x", &struct{}{})
			if err == nil || !strings.Contains(err.Error(), "barred") {
				t.Errorf("a removed member at %s: %v", path, err)
			}
		}
	})
}

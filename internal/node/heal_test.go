package node

import (
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/config"
	"github.com/ollamamax/ollamamax/internal/datadir"
	"github.com/ollamamax/ollamamax/internal/fault/heal"
	"github.com/ollamamax/ollamamax/internal/fault/signals"
	"github.com/ollamamax/ollamamax/internal/fault/webhook"
	"github.com/ollamamax/ollamamax/internal/plan"
)

// rememberFault makes a node remember that the model m has failed on a machine for an hour, by the file with which incidents survive a restart.
func rememberFault(t *testing.T, dir string, on *Node) {
	t.Helper()
	since, scope := time.Now().Add(-time.Hour).UTC(), sha256.Sum256([]byte("m:latest"))
	data, err := json.Marshal([]cluster.Incident{{
		ID: fmt.Sprintf("%s-%x", cluster.ModelFails, scope[:4]), Class: cluster.ModelFails, Severity: cluster.Notice, Since: since, Noticed: since, What: on.cfg.Node.Name + " is ill",
		Machines: []cluster.Affected{{ID: on.id, Name: on.cfg.Node.Name}}, Models: []string{}, Timeline: []cluster.IncidentEvent{},
	}})
	if err == nil {
		err = os.WriteFile(filepath.Join(dir, datadir.Faults), data, 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
}

func TestAPersonApprovesWhatTheClusterProposesAndTheWebhookHearsOfFaults(t *testing.T) {
	var mu sync.Mutex
	var heard []string
	hook := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		var c webhook.Call
		_ = json.NewDecoder(r.Body).Decode(&c)
		mu.Lock()
		defer mu.Unlock()
		heard = append(heard, c.Text)
	}))
	defer hook.Close()
	dir := t.TempDir()
	a, stop := openIn(t, dir, "a", "")
	stop()
	rememberFault(t, dir, a)
	cfg := testConfig(dir, "a", "")
	cfg.Fault = config.Fault{Healing: config.HealingPropose, Webhook: hook.URL}
	a, _ = openWith(t, cfg, slog.DiscardHandler)
	var proposed api.Plan
	until(t, "a proposal", func() bool {
		a.signals.Answered(signals.Answer{Model: "m:latest", Error: "cuda error: out of memory"}) // it still fails
		list, err := a.plan.Described(t.Context())
		if err != nil || len(list) == 0 {
			return false
		}
		proposed = list[0]
		return true
	})
	if proposed.State != string(plan.Proposed) || proposed.What != "verify the files of m on a" || len(a.worker.Done()) > 0 {
		t.Fatalf("proposes %+v, did %v", proposed, a.worker.Done())
	}
	if err := a.plan.Approve(t.Context(), "nonsense"); err == nil {
		t.Error("approves what nobody proposed")
	}
	if err := a.plan.Approve(t.Context(), proposed.ID); err != nil {
		t.Fatal(err)
	}
	until(t, "the remedy", func() bool { done := a.worker.Done(); return len(done) == 1 && done[0].Kind == cluster.CheckModel })
	until(t, "the webhook's call", func() bool {
		mu.Lock()
		defer mu.Unlock()
		return len(heard) > 0
	})
	http.DefaultClient.CloseIdleConnections()
}

func TestAnEngineIsNotRestartedWhileItPullsAModel(t *testing.T) {
	a := open(t, "a", "")
	until(t, "the engine", func() bool { return a.engine.Status().Engine.Condition == cluster.EngineReady })
	r, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://engine/api/tags", nil) // any request of the node itself
	if err != nil {
		t.Fatal(err)
	}
	pull, err := a.engine.Own().RoundTrip(r)
	if err != nil {
		t.Fatal(err)
	}
	restart := cluster.Remedy{Incident: "x", Class: cluster.OffGPU, Kind: cluster.RestartEngine}
	if err := a.worker.Do(t.Context(), restart); !errors.Is(err, heal.ErrBusy) || len(a.worker.Done()) > 0 {
		t.Errorf("during a pull: %v, and %d tries are remembered", err, len(a.worker.Done()))
	}
	if err := pull.Body.Close(); err != nil {
		t.Fatal(err)
	}
	until(t, "the restart that had to wait", func() bool { return !errors.Is(a.worker.Do(t.Context(), restart), heal.ErrBusy) })
}

func TestAnEngineThatAnswersAgainIsNotRestarted(t *testing.T) {
	a := open(t, "a", "")
	until(t, "the engine", func() bool { return a.engine.Status().Engine.Condition == cluster.EngineReady })
	err := a.worker.Do(t.Context(), cluster.Remedy{Incident: "x", Class: cluster.EngineFrozen, Kind: cluster.RestartEngine})
	if !errors.Is(err, heal.ErrBusy) || len(a.worker.Done()) > 0 {
		t.Errorf("restarts it: %v", err)
	}
}

func TestOnlyTheLeaderOrdersRemedies(t *testing.T) {
	a := open(t, "a", "")
	b := open(t, "b", newToken(t, a, time.Hour).Text())
	until(t, "a to lead both", func() bool { return a.View().Leader == a.id && b.View().Leader == a.id && len(b.View().Nodes) == 2 })
	order := cluster.Remedy{Class: cluster.Overheating, Kind: cluster.Rest}
	if err := b.treat(t.Context(), a.id, order); !errors.Is(err, cluster.ErrNotLeader) || len(a.worker.Done()) > 0 {
		t.Errorf("a member that does not lead: %v", err)
	}
	if err := a.member.Apply(t.Context(), cluster.Command{At: time.Now(), Remove: &cluster.Remove{ID: b.id, Why: "test"}}); err != nil {
		t.Fatal(err)
	}
	for _, path := range []string{healPath, "/internal/compare", "/internal/plan/approve", "/internal/plan/cancel"} {
		if err := b.peers.Call(t.Context(), a.id, http.MethodPost, path, "x", &struct{}{}); err == nil || !strings.Contains(err.Error(), "barred") {
			t.Errorf("a removed member at %s: %v", path, err)
		}
	}
}

package node

import (
	"context"
	"net/http"
	"path/filepath"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/config"
	"github.com/ollamamax/ollamamax/internal/datadir"
	"github.com/ollamamax/ollamamax/internal/fault/heal"
	"github.com/ollamamax/ollamamax/internal/fault/signals"
	"github.com/ollamamax/ollamamax/internal/mesh/peercall"
	"github.com/ollamamax/ollamamax/internal/plan"
)

const (
	healPath    = "/internal/heal" // POST a cluster.Remedy to the faulty node
	healTimeout = 10 * time.Minute
)

// newHealWorker returns the worker that carries out remedies on this machine.
func (n *Node) newHealWorker() *heal.Worker {
	return heal.NewWorker(heal.WorkerDeps{
		Log:     n.log,
		File:    filepath.Join(n.cfg.Node.DataDir, datadir.Remedies),
		Idle:    n.engine.Idle,
		Changed: n.invalidateView,
		Machine: func() cluster.Machine { return n.View().SelfNode().Machine },
		// These are closures because n.models is opened later.
		Free:     func(ctx context.Context) error { return n.models.FreeMemory(ctx) },
		Reload:   func(ctx context.Context, models []string) error { return n.models.Reload(ctx, models) },
		Check:    func(_ context.Context, models []string) error { return n.models.CheckNow(models) },
		Load:     n.tryLoadModels,
		Responds: n.modelsRespond,
		Restart: func(ctx context.Context, frozen bool) error {
			if n.engine.RestartHarms(frozen) {
				return heal.ErrBusy
			}
			return n.engine.Restart(ctx, frozen)
		},
		Spared:        func() bool { return heal.CanBeSpared(n.View(), n.View().SelfNode(), nil) },
		Evidence:      n.evidence,
		RepairGarbage: n.garbage.Repair,
		Has: func(class cluster.FaultClass) bool {
			return slices.ContainsFunc(n.symptoms(), func(s cluster.Symptom) bool { return s.Class == class })
		},
	})
}

func (n *Node) modelsRespond(ctx context.Context, models []string) bool {
	return !slices.ContainsFunc(models, func(model string) bool {
		_, err := n.local.TestOutput(ctx, model, false)
		return err != nil
	})
}

// tryLoadModels checks that the main engine can load and run each of the models.
func (n *Node) tryLoadModels(ctx context.Context, models []string) error {
	// If the engine does not store models as Ollama does, clients' requests will show whether they load.
	if !n.engine.Status().Engine.Can().Stores {
		return nil
	}

	for _, model := range models {
		if err := n.local.Load(ctx, model, 0); err != nil {
			return err
		}

		// A runner may load, and fail every prompt. Other errors prove nothing: an embedding model,
		// for example, refuses the prompt.
		if _, err := n.local.TestOutput(ctx, model, false); err != nil && signals.BlamesModel(err.Error()) {
			return err
		}
		n.signals.NoteResponse(signals.Response{Model: model})
	}
	return nil
}

// remedies returns the remedies that the leader should start now, and whether a user must approve them first.
// The nodes in treated are already running a remedy, and those in resting must not get one now.
func (n *Node) remedies(treated, resting []cluster.NodeID) (due []plan.Step, needsApproval bool) {
	mode := n.settings.Current().Fault.Healing
	if mode == config.HealingOff {
		return nil, false
	}

	treatments := heal.Next(heal.Input{
		Now:        time.Now(),
		View:       n.View(),
		Incidents:  n.incidents.Incidents(),
		Treated:    treated,
		BackingOff: resting,
	})
	for _, t := range treatments {
		due = append(due, plan.Step{Remedy: t.Remedy, Kind: plan.Treat, Node: t.Node, Why: t.What})
	}
	return due, mode == config.HealingPropose
}

// applyRemedy has a node carry out a remedy.
func (n *Node) applyRemedy(ctx context.Context, id cluster.NodeID, r cluster.Remedy) error {
	if id == n.id {
		return n.healWorker.Do(ctx, r)
	}

	ctx, cancel := context.WithTimeout(ctx, healTimeout)
	defer cancel()
	err := n.peers.Call(ctx, id, http.MethodPost, healPath, r, &struct{}{})

	// The node reports what the remedy did in its description of itself.
	if node := n.View().Node(id); node != nil {
		n.refreshNode(ctx, node)
	}
	return err
}

// serveHeal carries out a remedy that the leader has ordered. On the mesh, a request's RemoteAddr is the caller's node id.
func (n *Node) serveHeal(w http.ResponseWriter, r *http.Request) {
	var remedy cluster.Remedy
	if !peercall.Read(w, r, peercall.Small, &remedy) {
		return
	}

	var err error
	switch {
	case n.View().Leader != cluster.NodeID(r.RemoteAddr):
		err = cluster.ErrNotLeader
	case n.settings.Current().Fault.Healing == config.HealingOff:
		err = cluster.Explained(cluster.ErrNotAllowed, "self-healing is turned off on this node (fault.healing)")
	default:
		err = n.healWorker.Do(r.Context(), remedy)
	}
	peercall.Respond(w, struct{}{}, err)
}

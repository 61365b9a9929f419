package node

import (
	"context"
	"net/http"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/fault/garbage"
	"github.com/ollamamax/ollamamax/internal/mesh/peercall"
)

const testOutputPath = "/internal/test-output" // POST a garbage.Request

func (n *Node) newGarbageWatch() *garbage.Watch {
	return garbage.New(garbage.Deps{
		Log:     n.log,
		View:    n.View,
		Prompt:  n.testOutput,
		Ask:     n.askToTestOutput,
		Changed: n.publishView,
		Engine:  func() cluster.EngineState { return n.engines.MainState() },
		Reload:  func(ctx context.Context, model string) error { return n.local.ReloadUnlessOwners(ctx, model) },
	})
}

// testOutput sends a test prompt to a model of the main engine, and reports whether the output is garbage. Even with mayLoad,
// it loads the model only if that cannot disturb the machine's owner.
func (n *Node) testOutput(ctx context.Context, model string, mayLoad bool) (isGarbage bool, err error) {
	ownerAllows := n.settings.Current().Schedule.BackgroundWork && !n.machine.Latest().OnBattery

	// Ollama does not list a model that it is still loading, so any request or connection may stand for one.
	mayLoad = mayLoad && ownerAllows && n.engine.Idle()
	return n.local.TestOutput(ctx, model, mayLoad && !n.hasOtherClients(ctx))
}

// askToTestOutput has any member test a model for garbage output.
func (n *Node) askToTestOutput(ctx context.Context, id cluster.NodeID, r garbage.Request) (result garbage.Result) {
	if id == n.id {
		return n.garbage.Check(ctx, r)
	}
	if err := n.peers.Call(ctx, id, http.MethodPost, testOutputPath, r, &result); err != nil {
		n.log.Debug("cannot have a model tested for garbage output", "model", r.Model, "err", err)
		return garbage.Result{}
	}

	// The node's symptom is fetched at once, because a client may send many requests before the next heartbeat would bring it.
	if node := n.View().Node(id); node != nil && !result.Passed {
		if isKnown, _ := node.Main().GeneratesGarbage(r.Model); !isKnown {
			n.refreshNode(ctx, node)
		}
	}
	return result
}

func (n *Node) serveTestOutput(w http.ResponseWriter, r *http.Request) {
	var request garbage.Request
	if peercall.Read(w, r, peercall.Small, &request) {
		peercall.Respond(w, n.garbage.Check(r.Context(), request), nil)
	}
}

// evidence returns when this machine last had evidence of a class of fault.
func (n *Node) evidence(class cluster.FaultClass) time.Time {
	if class == cluster.GarbageOutput {
		return n.garbage.Evidence()
	}
	return n.signals.Evidence(class)
}

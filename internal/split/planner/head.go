package planner

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
	"github.com/ollamamax/ollamamax/internal/mesh/peercall"
	"github.com/ollamamax/ollamamax/internal/split"
)

// splitPath takes a POST of a model's name on a node that has the model. It returns the split.Plan with that node as the head node.
const splitPath = "/internal/split"

// trySplit returns the plan for a model with this node as its head node. It changes nothing.
func (p *Planner) trySplit(ctx context.Context, model string) (split.Plan, error) {
	m, ok := p.deps.View().SelfNode().Model(cluster.CanonicalModel(model))
	if !ok {
		return split.Plan{}, cluster.ErrUnknownModel
	}
	return p.Plan(ctx, m, p.deps.Held(), nil)
}

func (p *Planner) serveSplit(w http.ResponseWriter, r *http.Request) {
	var model string
	if peercall.Read(w, r, peercall.Small, &model) {
		plan, err := p.trySplit(r.Context(), model)
		peercall.Respond(w, plan, err)
	}
}

// ChooseHead asks the nodes that have a model for their plans, before anything changes, and makes the one with the fastest plan the
// head node. It refuses a plan that is slower than reading speed. It also refuses if none of them has a plan, because the model
// would stop working. A node on whose GPUs the model fits comes first, and will run it alone.
//
// It applies when a user asks for a split, and can choose only among nodes that already have the files. If it leaves place.Nodes nil,
// as when no node has the model yet, placement.HeadNode chooses by total memory instead.
func (p *Planner) ChooseHead(ctx context.Context, place *cluster.Place, force bool) error {
	// A model that is already split is not planned again, because the memory that it uses now would count against it.
	if desired, _ := p.deps.State().DesiredModel(place.Model); desired.Split {
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, 2*planTimeout)
	defer cancel()
	chosen, _ := p.deps.View().Chosen(place.Model, "/api/tags")
	best, head, failure := p.bestPlan(ctx, place, chosen.Digest)

	// This refuses even with force, because waiting does not help.
	if err := unreadable(p.deps.View().Replicas(place.Model), chosen.Digest); err != nil && head == "" {
		return &api.Error{Code: api.CodeConflict, Message: err.Error(), Hint: "nothing was changed"}
	}
	if head == "" && failure != nil && !force {
		return &api.Error{
			Code:    api.CodeConflict,
			Message: failure.Error(),
			Hint:    "nothing was changed; check the worker nodes with `ollamamax doctor`, or choose another head node with --nodes",
		}
	}
	if best.Slow && !force {
		return &api.Error{
			Code:    api.CodeConflict,
			Message: fmt.Sprintf("%s would generate only %s", place.Model, best.Text),
			Hint:    "nothing was changed; use --force to split it anyway",
		}
	}

	if head != "" && place.Nodes == nil {
		place.Nodes = &[]cluster.NodeID{head}
	}
	return nil
}

// bestPlan asks the eligible nodes that have the model with this digest for their plans. It returns the best plan and its head node,
// which is "" if no node has a plan. firstErr is the first node's failure, even if another node has a plan.
func (p *Planner) bestPlan(ctx context.Context, place *cluster.Place, digest string) (
	best split.Plan, head cluster.NodeID, firstErr error,
) {
	for _, replica := range p.deps.View().Replicas(place.Model) {
		excludedByUser := place.Nodes != nil && !slices.Contains(*place.Nodes, replica.Node.ID)
		if !replica.Node.Serves() || replica.Model.Digest != digest || excludedByUser {
			continue
		}

		plan, err := p.planOn(ctx, replica.Node.ID, place.Model)
		firstErr = cmp.Or(firstErr, err)
		if err == nil && isBetter(plan, best) {
			best = plan
			head = replica.Node.ID
		}
	}
	return best, head, firstErr
}

// planOn returns the plan for a model with the given node as its head node.
func (p *Planner) planOn(ctx context.Context, node cluster.NodeID, model string) (split.Plan, error) {
	if node == p.deps.Self {
		return p.trySplit(ctx, model)
	}
	var plan split.Plan
	err := p.deps.Peers.Call(ctx, node, http.MethodPost, splitPath, model, &plan)
	return plan, err
}

// isBetter reports whether a is the better plan. A plan that keeps the model whole wins, and otherwise the faster one.
func isBetter(a, b split.Plan) bool {
	if a.Whole != b.Whole {
		return a.Whole
	}
	return a.Speed > b.Speed
}

// unreadable returns why a split cannot load a model, if one of its holders has seen that in the file.
func unreadable(replicas []cluster.Replica, digest string) error {
	for _, r := range replicas {
		if err := r.Model.Footprint.CannotSpread(r.Model.Name); err != nil && r.Model.Digest == digest {
			return err
		}
	}
	return nil
}

// Spread makes this node the head node of a model that a client asks for and that fits on no single machine.
func (p *Planner) Spread(ctx context.Context, model string) {
	plan, err := p.trySplit(ctx, model)
	if err == nil && (plan.Slow || plan.Whole) {
		err = errors.New(plan.Text)
	}
	if err == nil {
		err = p.deps.Place(ctx, cluster.Place{Model: model, Nodes: &[]cluster.NodeID{p.deps.Self}, Split: new(true), OrWhole: true})
	}

	if err != nil {
		p.deps.Log.Info("a model is too large for this node and cannot be split across nodes", "model", model, "why", err)
	}
}

// Await waits until the head node of a split model has reported how it runs the model, but for no longer than planTimeout, because
// it may still be fetching the files.
func (p *Planner) Await(ctx context.Context, model string) {
	ctx, cancel := context.WithTimeout(ctx, planTimeout)
	defer cancel()

	for ctx.Err() == nil {
		desired, ok := p.deps.State().DesiredModel(model)
		if !ok || !desired.Split {
			return
		}
		headHasReported := slices.ContainsFunc(p.deps.View().Replicas(model), func(r cluster.Replica) bool {
			return r.Model.Spread != "" && slices.Contains(desired.Nodes, r.Node.ID)
		})
		if headHasReported {
			return
		}

		periodic.Sleep(ctx, 100*time.Millisecond)
	}
}

package plan

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/mesh/peercall"
	"github.com/ollamamax/ollamamax/internal/plan/placement"
)

const (
	placePath    = "/internal/models/place" // POST a cluster.PlaceRequest to the leader: cluster.Placed
	stepPath     = "/internal/plan/step"    // POST a Step to the leader: a stream of its progress
	placeTimeout = 30 * time.Second
	retryDelay   = 250 * time.Millisecond
)

// RegisterPeers adds the route by which other nodes ask this one as their leader.
func (p *Planner) RegisterPeers(mux *http.ServeMux) {
	mux.HandleFunc("POST "+placePath, func(w http.ResponseWriter, r *http.Request) {
		var request cluster.PlaceRequest
		if peercall.Read(w, r, peercall.Small, &request) {
			placed, err := p.place(r.Context(), request)
			peercall.Answer(w, placed, err)
		}
	})
	p.registerList(mux)
	mux.HandleFunc("POST "+stepPath, func(w http.ResponseWriter, r *http.Request) {
		var s Step
		if peercall.Read(w, r, peercall.Small, &s) {
			peercall.AnswerStream(w, func(to func([]byte) error) error { return p.await(r.Context(), s, to) })
		}
	})
}

// Do has the leader carry out a step, or joins it if it is running, and returns when it is done. If the caller leaves, the step goes on. To gets records of its
// progress; it may be nil.
func (p *Planner) Do(ctx context.Context, s Step, to func(record []byte) error) error {
	switch leader := p.deps.View().Leader; leader {
	case "":
		return cluster.ErrNoQuorum
	case p.deps.Self:
		return p.await(ctx, s, to)
	default:
		alive, cancel := peercall.WhileAlive(ctx, p.deps.View, leader)
		defer cancel()
		err := p.deps.Peers.Stream(alive, leader, stepPath, s, to)
		if !errors.Is(err, peercall.ErrNoAnswer) {
			p.deps.Refresh(ctx, s.Node) // so that the caller sees what it did
		}
		return err
	}
}

func (p *Planner) await(ctx context.Context, s Step, to func(record []byte) error) error {
	steps := p.steps.Load()
	if steps == nil {
		return cluster.ErrNotLeader
	}
	return steps.await(ctx, s, to)
}

// Place has the leader agree on a wish, choose the nodes and bring the model there. It returns when that has begun. If the response of the leader is lost,
// Place asks again: the same wish changes nothing the second time.
func (p *Planner) Place(ctx context.Context, request cluster.PlaceRequest) (cluster.Placed, error) {
	ctx, cancel := context.WithTimeout(ctx, placeTimeout)
	defer cancel()
	for {
		placed, err := p.askLeader(ctx, request)
		if !peercall.LeaderLost(err) || errors.Is(err, cluster.ErrNoQuorum) && !p.deps.View().Quorum {
			return placed, err
		}
		select {
		case <-time.After(retryDelay):
		case <-ctx.Done():
			return cluster.Placed{}, err
		}
	}
}

func (p *Planner) askLeader(ctx context.Context, request cluster.PlaceRequest) (placed cluster.Placed, err error) {
	view := p.deps.View()
	switch view.Leader {
	case "":
		var voters []string
		up := 0
		for _, n := range view.Nodes {
			if n.Role == cluster.Voter {
				voters = append(voters, n.Name)
				if n.Condition != cluster.Dead {
					up++
				}
			}
		}
		return placed, cluster.NoMajority(voters, up)
	case p.deps.Self:
		return p.place(ctx, request)
	}
	if err := p.deps.Peers.Call(ctx, view.Leader, http.MethodPost, placePath, request, &placed); err != nil {
		return cluster.Placed{}, err
	}
	peercall.CatchUp(ctx, p.deps.State, placed.Version) // so that the caller sees what it did
	return placed, nil
}

// place does what Place promises, on the leader.
func (p *Planner) place(ctx context.Context, request cluster.PlaceRequest) (placed cluster.Placed, err error) {
	if p.deps.View().Leader != p.deps.Self {
		return placed, cluster.ErrNotLeader
	}
	name := request.Place.Model
	if request.Place.Made && request.Manifest != p.deps.Self { // that node has just made the model: its replica counts
		p.deps.Refresh(ctx, request.Manifest)
	}
	view, state := p.deps.View(), p.deps.State()
	if now := state.Models[cluster.CanonicalModel(name)]; request.Deferred && now.Version != request.Place.Seen {
		return placed, fmt.Errorf("place model %s: a different model with that name was placed in the meantime: %w", name, cluster.ErrChanged)
	}
	in := placement.Input{View: view, Asked: request.Asked, Puller: puller(request), Runner: request.Runner, Requires: request.Requires, Awake: request.Awake}
	in.Requested = !request.Awake && !request.Update && (request.Place.Digest != nil || request.Strict || len(request.Place.Also) > 0)
	steps := p.steps.Load()
	if steps != nil {
		in.Running = steps.running()
	}
	cfg := p.deps.Config()
	if request.Update {
		in.Now = time.Now()
	} else {
		cfg.RepairAfter = 0 // somebody asks for the model now: a replica on a dead node does not count
	}
	if split := request.Place.Split; split != nil && *split && request.Place.Nodes == nil {
		if request, err = spread(cfg, in, state, request); err != nil {
			return placed, err
		}
	}
	desired, err := desiredAfter(state, request.Place)
	if err != nil {
		return placed, err
	}
	nodes, refusals, err := placement.Choose(cfg, in, desired, request.Size, request.Footprint)
	if noRoom, is := errors.AsType[*placement.NoRoomError](err); is && request.Update && noRoom.Later > 0 {
		err = nil // the nodes follow when they are back
	}
	// Only a user splits a model that has whole copies. Their machines may just be away, and would lose the copies when they return.
	_, managed := state.DesiredModel(name)
	hasCopies := request.Update || managed && len(view.Replicas(name)) > 0
	var noSplit error // why several machines do not run the model together
	if len(nodes) == 0 && !request.Strict && len(desired.Nodes) == 0 && !hasCopies {
		if over, impossible := spread(cfg, in, state, request); impossible == nil { // it fits nowhere whole
			request = over
			if desired, err = desiredAfter(state, request.Place); err != nil {
				return placed, err
			}
			nodes, refusals, err = placement.Choose(cfg, in, desired, request.Size, request.Footprint)
		} else if errors.Is(impossible, cluster.ErrTooLarge) {
			err, noSplit = impossible, impossible
		}
	}
	if len(nodes) == 0 && !request.Strict && in.Puller != "" {
		nodes, refusals, err = chooseAnyway(cfg, in, desired, request)
	}
	warnings := placement.Warnings(cfg, in, desired, request.Size, request.Footprint, nodes)
	if len(warnings) > 0 && noSplit != nil {
		warnings = append(warnings, noSplit.Error())
	}
	for _, r := range refusals {
		if slices.Contains(request.Place.Also, r.Node) {
			return placed, fmt.Errorf("place model %s: cannot add a replica on %s: %s", name, r.Name, r.Why)
		}
	}
	if err != nil && (request.Strict || len(nodes) == 0) {
		return placed, err
	}
	if err := p.deps.Apply(ctx, cluster.Command{At: time.Now(), Place: &request.Place}); err != nil {
		return placed, err
	}
	agreed, ok := p.deps.State().DesiredModel(name)
	if !ok {
		return placed, fmt.Errorf("place model %s: the model was deleted", name)
	}
	for _, id := range nodes {
		if steps != nil && !p.deps.View().Holds(id, desired.Name, desired.Digest) {
			steps.begin(Step{Manifest: request.Manifest, Action: placement.Action{
				Kind: placement.Fetch, Node: id, Name: desired.Name, Digest: desired.Digest, Size: request.Size, Why: "the placement asks for a replica there",
			}})
		}
	}
	if desired.Replicas != cluster.EveryNode {
		refusals = nil // nobody expects a replica on every node
	}
	return cluster.Placed{Nodes: nodes, Version: agreed.Version, Refusals: refusals, Warnings: warnings}, nil
}

// Without is placement.Without for what this node sees now.
func (p *Planner) Without(w cluster.Desired, id cluster.NodeID) (change *cluster.Place, possible bool) {
	return placement.Without(p.deps.Config(), placement.Input{View: p.deps.View(), Now: time.Now()}, w, id)
}

// puller returns the machine through which a user pulls the model; "" if the wish is no pull.
func puller(request cluster.PlaceRequest) cluster.NodeID {
	if request.Place.Made || request.Awake || request.Update { // Awake: a machine that leaves hands its models over
		return ""
	}
	return cmp.Or(request.Asked, request.Manifest)
}

// chooseAnyway chooses one machine for a pulled model that fits nowhere: an Ollama alone never refuses a pull for memory. It is the machine
// where the user pulls. If that has no Ollama, it is the one with the most memory.
func chooseAnyway(cfg placement.Config, in placement.Input, w cluster.Desired, request cluster.PlaceRequest) (
	nodes []cluster.NodeID, refusals []cluster.Refusal, err error,
) {
	tried := []cluster.NodeID{in.Puller}
	if own := in.View.Node(in.Puller); own == nil || !own.Engine.Has("/api/pull") {
		for _, n := range in.View.ByMemory() {
			tried = append(tried, n.ID)
		}
	}
	for _, in.Anyway = range tried {
		if nodes, refusals, err = placement.Choose(cfg, in, w, request.Size, request.Footprint); len(nodes) > 0 {
			break
		}
	}
	return nodes, refusals, err
}

// desiredAfter returns what would be wanted of a model after a change.
func desiredAfter(state *cluster.State, change cluster.Place) (cluster.Desired, error) {
	next, err := state.Apply(cluster.Command{At: time.Now(), Place: &change})
	if err != nil {
		return cluster.Desired{}, err
	}
	desired, ok := next.DesiredModel(change.Model)
	if !ok {
		return desired, fmt.Errorf("place model %s: %w", change.Model, cluster.ErrUnknownModel)
	}
	return desired, nil
}

// spread returns the wish for a model that runs on several machines, with the one that leads them.
func spread(cfg placement.Config, in placement.Input, state *cluster.State, request cluster.PlaceRequest) (cluster.PlaceRequest, error) {
	whole := request.Place
	whole.Split = nil
	desired, err := desiredAfter(state, whole)
	if err != nil {
		return request, err
	}
	desired.Nodes = nil
	lead, err := placement.HeadNode(cfg, in, desired, request.Size, request.Footprint)
	if err != nil {
		return request, err
	}
	one, split := cluster.Replicas(1), true
	request.Place.Replicas, request.Place.Nodes, request.Place.Split = &one, &[]cluster.NodeID{lead}, &split
	return request, nil
}

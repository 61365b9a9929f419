package plan

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/mesh/peercall"
)

// State is the progress of a step.
type State string

// The states of a step.
const (
	Proposed  State = "proposed" // waits for a user's approval
	Running   State = "running"
	Done      State = "done"
	Failed    State = "failed" // will be retried later
	Cancelled State = "cancelled"
)

// Entry is a step as List shows it.
type Entry struct {
	Step
	ID    string    `json:"id"`
	State State     `json:"state"`
	Since time.Time `json:"since"`
	Ended time.Time `json:"ended,omitzero"`
	Error string    `json:"error,omitempty"`
}

// errCancelled ends a step that a user has cancelled.
var errCancelled = cluster.Explained(cluster.ErrChanged, "cancelled by an operator")

const (
	listPath    = "/internal/plan/steps"   // GET the leader's list of steps
	approvePath = "/internal/plan/approve" // POST the id of a proposed step
	cancelPath  = "/internal/plan/cancel"  // POST the id of a proposed or running step
)

// id returns the id by which users approve or cancel the step. A different step for the same target has a different id, so nobody can
// approve a step that they have not seen.
func (s Step) id() string {
	key := s.target()
	sum := sha256.Sum256(fmt.Append(nil, key.node, "\n", key.model, "\n", s.Kind, "\n", s.Remedy.Kind))
	return hex.EncodeToString(sum[:4])
}

// propose replaces the steps that wait for an approval.
func (e *executor) propose(steps []Step) {
	e.mu.Lock()
	defer e.mu.Unlock()

	before := e.proposed
	e.proposed = map[target]Entry{}
	for _, s := range steps {
		key := s.target()
		if a := e.last[key]; a != nil && a.run != nil {
			continue
		}

		// A remedy that was already proposed keeps its entry, which shows how long it has waited.
		entry := Entry{Step: s, ID: s.id(), State: Proposed, Since: time.Now().UTC()}
		if old, ok := before[key]; ok && old.Remedy.Kind == s.Remedy.Kind {
			entry = old
		}
		e.proposed[key] = entry
	}
}

// list returns all steps: the proposed ones, the running ones, and those that have ended lately.
func (e *executor) list() []Entry {
	e.mu.Lock()
	defer e.mu.Unlock()

	all := slices.AppendSeq([]Entry{}, maps.Values(e.proposed))
	for _, a := range e.last {
		entry := Entry{Step: a.step, ID: a.step.id(), State: Done, Since: a.began.UTC(), Ended: a.ended.UTC()}
		switch {
		case a.run != nil:
			entry.State = Running
			entry.Ended = time.Time{}
		case errors.Is(a.err, cluster.ErrChanged):
			// A user has cancelled the step here, or its transfer on the node.
			entry.State = Cancelled
		case a.err != nil:
			entry.State = Failed
			entry.Error = a.err.Error()
		}
		all = append(all, entry)
	}

	order := []State{Proposed, Running, Failed, Done, Cancelled}
	slices.SortFunc(all, func(a, b Entry) int {
		byState := cmp.Compare(slices.Index(order, a.State), slices.Index(order, b.State))
		newestFirst := b.Since.Compare(a.Since)
		return cmp.Or(byState, newestFirst, strings.Compare(a.ID, b.ID))
	})
	return all
}

// approve begins a proposed step.
func (e *executor) approve(id string) error {
	e.mu.Lock()
	var found *Entry
	for key, p := range e.proposed {
		if p.ID == id {
			found = &p
			delete(e.proposed, key)
		}
	}
	e.mu.Unlock()

	if found == nil {
		return cluster.ErrUnknownPlan
	}
	e.begin(found.Step)
	return nil
}

// cancel ends a step, or resumes routing to a node that a remedy has paused. Nothing is done to the same target for an hour.
func (e *executor) cancel(id string) error {
	e.mu.Lock()
	defer e.mu.Unlock()

	for key, p := range e.proposed {
		if p.ID == id {
			delete(e.proposed, key)
			e.last[key] = &attempt{step: p.Step, began: time.Now(), ended: time.Now(), err: errCancelled}
			return nil
		}
	}

	for _, a := range e.last {
		if a.step.id() != id {
			continue
		}
		if a.run != nil {
			a.run.cancel(errCancelled)
			return nil
		}

		// The remedy Rest pauses routing to a node. That pause outlasts the step, so it must be undone.
		isLeader := e.ctx.Err() == nil
		if a.step.Remedy.Kind == cluster.Rest && isLeader {
			a.ended = time.Now()
			a.err = errCancelled
			e.resumeRouting(a.step)
			return nil
		}
	}
	return cluster.ErrUnknownPlan
}

// resumeRouting undoes a step with the remedy cluster.Rest, in the background.
func (e *executor) resumeRouting(s Step) {
	s.Remedy.Kind = cluster.EndRest
	e.work.Go(func() {
		if err := e.deps.Do(e.ctx, s, nil); err != nil {
			e.deps.Log.Warn("cannot resume routing to a paused node; it will resume by itself",
				"node", e.deps.Peers.Name(s.Node), "err", err)
		}
	})
}

// registerList adds the routes by which other nodes list, approve and cancel the leader's steps. A node that is not the leader does not
// forward these calls, because two nodes that take each other for the leader would pass them back and forth.
func (p *Planner) registerList(mux *http.ServeMux) {
	mux.HandleFunc("GET "+listPath, func(w http.ResponseWriter, _ *http.Request) {
		if steps := p.steps.Load(); steps != nil {
			peercall.Respond(w, steps.list(), nil)
		} else {
			peercall.Respond(w, nil, cluster.ErrNotLeader)
		}
	})

	mux.HandleFunc("POST "+approvePath, p.stepIDHandler((*executor).approve))
	mux.HandleFunc("POST "+cancelPath, p.stepIDHandler((*executor).cancel))
}

// stepIDHandler returns a handler that calls do with the step id in the request, if this node is the leader.
func (p *Planner) stepIDHandler(do func(e *executor, id string) error) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		var id string
		if !peercall.Read(w, r, peercall.Small, &id) {
			return
		}

		err := cluster.ErrNotLeader
		if steps := p.steps.Load(); steps != nil {
			err = do(steps, id)
		}
		peercall.Respond(w, struct{}{}, err)
	}
}

// List returns the steps of the leader.
func (p *Planner) List(ctx context.Context) (list []Entry, err error) {
	if steps := p.steps.Load(); steps != nil {
		return steps.list(), nil
	}
	err = p.callLeader(ctx, http.MethodGet, listPath, nil, &list)
	return list, err
}

// Approve has the leader begin a proposed step. The error wraps cluster.ErrUnknownPlan if there is none with this id.
func (p *Planner) Approve(ctx context.Context, id string) error {
	return p.untilLeaderResponds(ctx, func(ctx context.Context) error {
		if steps := p.steps.Load(); steps != nil {
			return steps.approve(id)
		}
		return p.callLeader(ctx, http.MethodPost, approvePath, id, &struct{}{})
	})
}

// Cancel has the leader end a running step, or drop a proposed one. Nothing is done to the same model on the same machine for an hour.
func (p *Planner) Cancel(ctx context.Context, id string) error {
	return p.untilLeaderResponds(ctx, func(ctx context.Context) error {
		if steps := p.steps.Load(); steps != nil {
			return steps.cancel(id)
		}
		return p.callLeader(ctx, http.MethodPost, cancelPath, id, &struct{}{})
	})
}

// callLeader sends a call to the leader, on behalf of a node that runs no executor.
func (p *Planner) callLeader(ctx context.Context, method, path string, body, result any) error {
	leader := p.deps.View().Leader
	if leader == "" {
		return cluster.ErrNoQuorum
	}

	// This node has just been elected, and has not started its executor yet.
	if leader == p.deps.Self {
		return cluster.ErrNotLeader
	}
	return p.deps.Peers.Call(ctx, leader, method, path, body, result)
}

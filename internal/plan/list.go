package plan

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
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
	Failed    State = "failed" // and is tried again later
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
	of := s.target()
	sum := sha256.Sum256(fmt.Append(nil, of.node, "\n", of.model, "\n", s.Kind, "\n", s.Remedy.Kind))
	return hex.EncodeToString(sum[:4])
}

// propose replaces the steps that wait for an approval.
func (e *executor) propose(steps []Step) {
	e.mu.Lock()
	defer e.mu.Unlock()
	before := e.proposed
	e.proposed = map[target]Entry{}
	for _, s := range steps {
		of := s.target()
		if a := e.last[of]; a != nil && a.run != nil {
			continue
		}
		entry := Entry{Step: s, ID: s.id(), State: Proposed, Since: time.Now().UTC()}
		if old, ok := before[of]; ok && old.Remedy.Kind == s.Remedy.Kind {
			entry = old
		}
		e.proposed[of] = entry
	}
}

// list returns all steps: the proposed ones, the running ones, and those that have ended lately.
func (e *executor) list() []Entry {
	e.mu.Lock()
	defer e.mu.Unlock()
	all := []Entry{}
	for _, p := range e.proposed {
		all = append(all, p)
	}
	for _, a := range e.last {
		entry := Entry{Step: a.step, ID: a.step.id(), State: Done, Since: a.began.UTC(), Ended: a.ended.UTC()}
		switch {
		case a.run != nil:
			entry.State, entry.Ended = Running, time.Time{}
		case errors.Is(a.err, errCancelled):
			entry.State = Cancelled
		case a.err != nil:
			entry.State, entry.Error = Failed, a.err.Error()
		}
		all = append(all, entry)
	}
	order := []State{Proposed, Running, Failed, Done, Cancelled}
	slices.SortFunc(all, func(a, b Entry) int {
		return cmp.Or(cmp.Compare(slices.Index(order, a.State), slices.Index(order, b.State)), b.Since.Compare(a.Since),
			strings.Compare(a.ID, b.ID))
	})
	return all
}

// approve begins a proposed step.
func (e *executor) approve(id string) error {
	e.mu.Lock()
	var found *Entry
	for of, p := range e.proposed {
		if p.ID == id {
			found = &p
			delete(e.proposed, of)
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
	for of, p := range e.proposed {
		if p.ID == id {
			delete(e.proposed, of)
			e.last[of] = &attempt{step: p.Step, began: time.Now(), ended: time.Now(), err: errCancelled}
			return nil
		}
	}
	for _, a := range e.last {
		switch {
		case a.step.id() != id:
		case a.run != nil:
			a.run.cancel(errCancelled)
			return nil
		case a.step.Remedy.Kind == cluster.Rest && e.ctx.Err() == nil:
			a.ended, a.err = time.Now(), errCancelled
			undo := a.step
			undo.Remedy.Kind = cluster.EndRest
			e.work.Go(func() {
				if err := e.deps.Do(e.ctx, undo, nil); err != nil {
					e.deps.Log.Warn("cannot resume routing to a paused node; it will resume by itself",
						"node", e.deps.Peers.Name(undo.Node), "err", err)
				}
			})
			return nil
		}
	}
	return cluster.ErrUnknownPlan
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
	for path, do := range map[string]func(*executor, string) error{approvePath: (*executor).approve, cancelPath: (*executor).cancel} {
		mux.HandleFunc("POST "+path, func(w http.ResponseWriter, r *http.Request) {
			var id string
			if !peercall.Read(w, r, peercall.Small, &id) {
				return
			}
			err := cluster.ErrNotLeader
			if steps := p.steps.Load(); steps != nil {
				err = do(steps, id)
			}
			peercall.Respond(w, struct{}{}, err)
		})
	}
}

// List returns the steps of the leader.
func (p *Planner) List(ctx context.Context) (list []Entry, err error) {
	if steps := p.steps.Load(); steps != nil {
		return steps.list(), nil
	}
	return list, p.askPlan(ctx, http.MethodGet, listPath, nil, &list)
}

// Approve has the leader begin a proposed step. The error wraps cluster.ErrUnknownPlan if there is none with this id.
func (p *Planner) Approve(ctx context.Context, id string) error {
	if steps := p.steps.Load(); steps != nil {
		return steps.approve(id)
	}
	return p.askPlan(ctx, http.MethodPost, approvePath, id, &struct{}{})
}

// Cancel has the leader end a running step, or drop a proposed one. Nothing is done to the same model on the same machine for an hour.
func (p *Planner) Cancel(ctx context.Context, id string) error {
	if steps := p.steps.Load(); steps != nil {
		return steps.cancel(id)
	}
	return p.askPlan(ctx, http.MethodPost, cancelPath, id, &struct{}{})
}

func (p *Planner) askPlan(ctx context.Context, method, path string, body, result any) error {
	leader := p.deps.View().Leader
	if leader == "" {
		return cluster.ErrNoQuorum
	}
	if leader == p.deps.Self {
		return cluster.ErrNotLeader // it has just been elected
	}
	return p.deps.Peers.Call(ctx, leader, method, path, body, result)
}

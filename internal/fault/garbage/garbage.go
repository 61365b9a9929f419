// Package garbage finds an Ollama that answers every prompt with one repeated token, as a GPU can after a suspend.
//
// A client's response only raises a suspicion, because its prompt may be the cause. A fixed test prompt decides:
//
//  1. The entry node sees a response that is garbage, and asks the engine's node to test the model.
//  2. If the test prompt yields garbage too, that node reports a symptom, and all schedulers prefer other nodes.
//  3. If another node passes the test with the same model, the symptom says so, and becomes a fault.
//  4. Further requests for the model have the test repeated. The first pass ends the symptom.
//
// There is no timer, so an idle model gets no test prompts, and expires after its keep-alive.
//
// Start reading at Watch.NoteRequest for the entry node, and at Watch.Check for the engine's node.
package garbage

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// checkTimeout bounds a check, whose prompt may have to wait for clients' responses.
const checkTimeout = 5 * time.Minute

// Request asks a node to test a model in its main engine.
type Request struct {
	Model string `json:"model"` // as CanonicalModel returns it
	// Compares marks the request of a node that has failed the test itself. It loads no model, and leads to no further request.
	Compares bool `json:"compares,omitempty"`
}

// Result is the response to a Request.
type Result struct {
	Passed bool `json:"passed"` // false also if the model could not be tested
}

// Deps is what a Watch needs of its node.
type Deps struct {
	Log  *slog.Logger
	View func() *cluster.View
	// Engine returns the state of the main engine.
	Engine func() cluster.EngineState
	// Prompt sends the test prompt to the main engine. It fails if that could disturb the machine's owner.
	Prompt func(ctx context.Context, model string, mayLoad bool) (isGarbage bool, err error)
	// Reload unloads a model and loads it again, unless it is the owner's.
	Reload func(ctx context.Context, model string) error
	// Ask calls Check on a node, which may be this one.
	Ask func(context.Context, cluster.NodeID, Request) Result
	// Changed publishes the result of Symptoms.
	Changed func()
}

// Watch has suspect engines tested, and remembers the tests of this node's engine. It is safe for concurrent use.
type Watch struct {
	deps     Deps
	suspects chan suspect
	testing  *semaphore.Weighted // held during a test or a repair

	mu       sync.Mutex
	verdicts map[string]verdict // by CanonicalModel
}

// suspect is a model on a node that is to be tested.
type suspect struct {
	node  cluster.NodeID
	model string
}

// New returns a Watch that suspects nothing yet.
func New(deps Deps) *Watch {
	const maxQueuedSuspects = 16
	return &Watch{
		deps:     deps,
		suspects: make(chan suspect, maxQueuedSuspects),
		testing:  semaphore.NewWeighted(1),
		verdicts: map[string]verdict{},
	}
}

// NoteRequest is called when a client's request for a model has ended. garbageFrom is the engine that has answered it with garbage,
// or the zero value. NoteRequest never blocks.
func (w *Watch) NoteRequest(model string, garbageFrom cluster.EngineID) {
	holders := w.deps.View().Holders(model)
	isAlternative := func(r cluster.Replica) bool { return r.ID() != garbageFrom && (r.Serves() || r.Node.Wakeable()) }

	for _, holder := range holders {
		// The only engine with a model must serve it in any case, so a test would change nothing.
		isNewSuspect := holder.ID() == garbageFrom && holder.IsMain() && slices.ContainsFunc(holders, isAlternative)
		isAvoided, _ := holder.GeneratesGarbage(model)
		needsTest := isNewSuspect || isAvoided
		if !needsTest || !holder.Serves() {
			continue
		}

		// If the channel is full, the next request raises the suspicion again.
		select {
		case w.suspects <- suspect{holder.Node.ID, model}:
		default:
		}
	}
}

// Run has the suspects tested until ctx ends.
func (w *Watch) Run(ctx context.Context) {
	var calls sync.WaitGroup
	defer calls.Wait()

	var asking sync.Map
	for {
		select {
		case <-ctx.Done():
			return
		case s := <-w.suspects:
			_, isBeingAsked := asking.LoadOrStore(s, true)
			if isBeingAsked {
				continue
			}

			calls.Go(func() {
				defer asking.Delete(s)
				ctx, cancel := context.WithTimeout(ctx, checkTimeout)
				defer cancel()
				w.deps.Ask(ctx, s.node, Request{Model: s.model})
			})
		}
	}
}

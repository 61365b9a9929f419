// Package selftest proves with real prompts that a cluster works on its hardware.
//
// Its prompts pass through the gateway like a client's, so the scheduler learns their speeds. It
// wakes no node, leaves busy engines alone, and unloads what it has loaded.
//
//   - choose.go: which model an engine is tested with, and when it is left alone.
//   - engine.go, cluster.go: the checks. prompt.go sends their prompts.
//
// Start reading at Tester.Run.
package selftest

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
	"github.com/ollamamax/ollamamax/internal/lib/plaintext"
)

const (
	checkTimeout  = 5 * time.Minute // as long as Ollama waits for a load
	unloadTimeout = 30 * time.Second
)

// Tester runs one self-test at a time. Its fields are what it needs of its node.
type Tester struct {
	View func() *cluster.View
	// Refresh returns once the View has an engine's current model lists.
	Refresh func(context.Context, cluster.Target)
	// Generates reports whether a model generates text.
	Generates func(cluster.Model) bool
	// AsLoaded sets the options of a request so that the engine does not reload the model. See local.AsLoaded.
	AsLoaded func(t cluster.Target, model string, body []byte) []byte
	// Probe serves a request on one engine, and makes it fail over if the second engine differs. It reports whether the response was
	// resumed. See gateway.Gateway.Probe.
	Probe func(w http.ResponseWriter, r *http.Request, from, to cluster.EngineID, admitted func()) (bool, error)
	// TryCache saves a model's KV cache and restores it. See promptcache.Keeper.Trial.
	TryCache func(ctx context.Context, id cluster.EngineID, model string) (tokens int, skipped string, err error)
	// Network and Requests ask the nodes for their links and their requests. See survey.Survey.
	Network  func(context.Context) api.Network
	Requests func(ctx context.Context, recent, all bool) ([]api.Request, []string)

	running sync.Mutex
}

// run is one self-test.
type run struct {
	*Tester
	remoteAddr string
	stop       context.CancelCauseFunc
	progress   func(api.SelftestRecord)
	report     api.Selftest
	reported   int           // the number of checks that were passed to progress
	subjects   []*subject    // the subjects that were sent a prompt
	earlier    []api.Request // the requests from before the test
}

// A subject is what the checks test: one model in one engine.
type subject struct {
	cluster.Target        // as last seen
	model          string // canonical
	loadedByTest   bool
	works          bool // it has passed the check "prompt"

	baseTokens    int     // tokens of the short prompt with its template
	bytesPerToken float64 // measured for the text that filler returns
	prefill       float64 // tokens a second
}

// Run tests the cluster with a model, or with models of its own choice if that is "". It calls progress before each check.
// A failed check is not an error, but reaching the caller's rate limit or quota is. The prompts are sent on behalf of the caller in ctx,
// whose address is remoteAddr.
func (t *Tester) Run(ctx context.Context, model, remoteAddr string, progress func(api.SelftestRecord)) (api.Selftest, error) {
	if !t.running.TryLock() {
		return api.Selftest{}, &api.Error{Code: api.CodeConflict, Message: "a self-test is already running", Hint: "wait until it ends"}
	}
	defer t.running.Unlock()

	models, err := t.candidates(model)
	if err != nil {
		return api.Selftest{}, err
	}

	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	r := &run{Tester: t, remoteAddr: remoteAddr, stop: stop, progress: progress}
	r.earlier, _ = t.Requests(ctx, true, true)
	r.preferShared(ctx, models)

	for _, n := range t.View().Nodes {
		r.testNode(ctx, n, models, model != "")
	}
	r.check(ctx, "", "links", r.links)
	r.check(ctx, "", "failover", r.failover)

	// After a cancellation, an engine needs a moment to notice that its request has ended.
	if ctx.Err() != nil {
		periodic.Sleep(context.WithoutCancel(ctx), time.Second)
	}
	r.unload(context.WithoutCancel(ctx))
	return r.report, context.Cause(ctx)
}

// testNode tests the engines of a node. An engine that may charge money is tested only if the user has named the model.
func (r *run) testNode(ctx context.Context, n *cluster.Node, models []string, namedByUser bool) {
	if n.Engine == nil && len(n.OtherEngines) == 0 {
		check := absence(n)
		if check.Result == "" {
			check = skipped("it has no engine")
		}
		r.add(n.Name, "prompt", check)
	}

	for engine := range n.Targets() {
		if engine.IsFallback() || engine.Standby {
			continue
		}
		if !namedByUser && mayCharge(engine.Engine) {
			r.add(engine.Name(), "prompt", skipped("it may charge for prompts; name one of its models to test it"))
			continue
		}
		r.testEngine(ctx, &subject{Target: engine}, models)
	}
}

// check runs one check, and reports whether it has passed.
func (r *run) check(ctx context.Context, node, name string, do func(context.Context) api.Check) bool {
	if ctx.Err() != nil {
		return false
	}
	r.progress(api.SelftestRecord{Status: cmp.Or(node, "cluster") + ": " + name, Finished: r.report.Checks[r.reported:]})
	r.reported = len(r.report.Checks)

	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	c := do(ctx)

	// A prompt that has run out of time gets a more specific remedy than reading the engine's log.
	if c.Remedy == readLogRemedy && ctx.Err() != nil {
		c.Remedy = "If another program uses this engine directly, test again when it has finished; otherwise try a smaller model"
	}
	r.add(node, name, c)
	return c.Result == api.CheckPassed
}

func (r *run) add(node, name string, c api.Check) {
	c.Node = node
	c.Name = name
	c.Detail = plaintext.Line(c.Detail)
	r.report.Add(c)
}

// owns reports whether the test has loaded the subject's model, and no client has used it since.
func (r *run) owns(ctx context.Context, s *subject) bool {
	if !s.loadedByTest {
		return false
	}
	requests, _ := r.Requests(ctx, true, true)
	return !slices.ContainsFunc(requests, func(q api.Request) bool {
		byClient := q.Node == s.Node.Name && cluster.CanonicalModel(q.Model) == s.model && !strings.HasPrefix(q.ID, idPrefix)
		return byClient && !slices.ContainsFunc(r.earlier, func(old api.Request) bool { return old.ID == q.ID })
	})
}

// unload unloads the models that the test has loaded, unless somebody has used or pinned them.
func (r *run) unload(ctx context.Context) {
	for _, s := range r.subjects {
		if !r.owns(ctx, s) {
			continue
		}
		if err := r.unloadFrom(ctx, s); err != nil {
			r.add(s.Name(), "unload", skipped("%s stays loaded for up to %s: %v", s.model, keepAlive, err))
		}
	}
}

func (r *run) unloadFrom(ctx context.Context, s *subject) error {
	ctx, cancel := context.WithTimeout(ctx, unloadTimeout)
	defer cancel()
	r.refresh(ctx, s)

	loaded, isLoaded := s.LoadedModel(s.model)
	if !isLoaded || !s.Serves() || s.isPinned(loaded) {
		return nil
	}
	_, err := r.send(ctx, s, s, s.encode(map[string]any{"keep_alive": 0}))
	return err
}

// refresh reads the state of the subject's engine again.
func (r *run) refresh(ctx context.Context, s *subject) {
	if s.Node.Condition != cluster.Dead {
		r.Refresh(ctx, s.Target)
	}
	if t, found := r.View().Target(s.ID()); found {
		s.Target = t
	}
}

func passed(format string, args ...any) api.Check {
	return api.Check{Result: api.CheckPassed, Detail: fmt.Sprintf(format, args...)}
}

func skipped(format string, args ...any) api.Check {
	return api.Check{Result: api.CheckSkipped, Detail: fmt.Sprintf(format, args...)}
}

func failed(detail, remedy string) api.Check {
	return api.Check{Result: api.CheckFailed, Detail: detail, Remedy: remedy}
}

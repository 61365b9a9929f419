// Package engine connects a node to its inference server: an Ollama, a llama-server or another OpenAI-compatible server.
// It can also start and supervise the server. It watches the server's condition and models, and sends requests to it.
//
// The package never changes the body of a request or a response, keeps no queue and chooses no node.
//
// Start reading at Engine, then kind, probeV1 and supervise.
package engine

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/engine/runner"
	"github.com/ollamamax/ollamamax/internal/lib/plaintext"
	"github.com/ollamamax/ollamamax/internal/netx"
	"github.com/ollamamax/ollamamax/internal/netx/socket"
)

const (
	probeInterval      = time.Second
	fullProbeEvery     = 5  // probes
	internetProbeEvery = 60 // probes; the list of a hosted service is large
	// silentAfter is the time without any response after which an engine is silent. It is also the timeout of a probe.
	silentAfter    = 7 * time.Second
	goneAfter      = 20 * time.Second
	refreshTimeout = 3 * time.Second // short, because a client waits for Refresh
	dialTimeout    = 2 * time.Second
)

// Deps are the values and functions that an Engine needs from its node.
type Deps struct {
	Log *slog.Logger
	// Network leads to the engine; nil means netx.System.
	Network netx.Network
	// Name is "" for the node's main engine. An engine with a name and without Config.Kind finds out its kind whenever it comes up.
	Name string
	// OtherCluster lets the engine be an OllamaMax; nil forbids that. It gets the header of each response of an OllamaMax to a probe, and
	// returns an error if that one must not be used.
	OtherCluster func(http.Header) error
	// DataDir contains the record of a supervised engine and, by default, its models.
	DataDir string
	// Environ is the base of a supervised engine's environment, in the form of os.Environ.
	Environ []string
	// SavesIn is the node's data directory if a supervised engine may save the caches of prompts there; else "".
	SavesIn string
	// Changed is called after every change of Status. It must not block.
	Changed func()
	// Held are the engine's models at the last stop of this node. They count until the engine answers. Otherwise
	// clients would hear that a model does not exist while the engine is still starting. Their contexts count until the engine shows others.
	Held []cluster.Model
	// Hidden reports whether Status must not include a model. It may be nil.
	Hidden func(name string) bool
	// Answered is called after each response to a client's prompt. It must not block. It may be nil.
	Answered func(Response)
	// Elsewhere is for an engine whose model runs on several machines; else nil. It returns a number that grows while the others work, and whether any of the
	// machines has a GPU.
	Elsewhere func() (work float64, gpus bool)
}

// Status describes the engine at one moment. It is immutable.
type Status struct {
	Engine cluster.Engine
	Models []cluster.Model
	Loaded []cluster.Loaded
	Slots  int // number of requests that the engine serves at once; 0 means unknown
}

// Engine is the inference server beside this node.
type Engine struct {
	cfg  Config
	deps Deps
	connections
	currentKind  atomic.Pointer[kind]    // read it with kind
	baseURL      atomic.Pointer[url.URL] // the engine's address; nil while it is not running
	status       atomic.Pointer[Status]
	resolvedSite atomic.Pointer[cluster.Site] // see findSite; nil until then

	configuredKind *kind       // by the settings
	candidateKinds []*kind     // what the engine may turn out to be
	omitsV1        atomic.Bool // its address stands for /v1
	onInternet     atomic.Bool // see locate
	lookupIP       func(ctx context.Context, network, host string) ([]netip.Addr, error)
	lastModel      atomic.Pointer[string] // of its last response, if the kind has loadsLast

	probeLock     chan struct{}  // a lock whose wait a context can end
	lastResponses probeResponses // guarded by probing
	recognized    bool           // the kind was found out since the last failure; guarded by probing

	contexts *contexts
	digests  runner.Digests // of a llama-server's files

	showCache map[string]shownModel // an Ollama's models, by digest; guarded by probing

	created         time.Time
	lastHeardAt     atomic.Int64 // last time when the engine sent anything, in nanoseconds since created
	busy            atomic.Int64 // clients' requests that need a slot
	served          atomic.Int64 // see Served
	openRequests    atomic.Int64 // all clients' requests
	ownRequests     atomic.Int64 // the node's, on Own
	awaited         atomic.Int64 // of busy, those of which the node waits for the next bytes
	chunksRead      atomic.Int64 // of clients' answers, since somebody last looked whether the engine hangs
	restarts        atomic.Int64 // see noteRestart
	activeResponses responseCounter

	alternateURL   *url.URL    // see probeDefaults; guarded by probing
	atAlternateURL atomic.Bool // the engine was found there

	// For a supervised engine.
	pid             atomic.Int64               // 0: it does not run
	runners         runners                    // guarded by probing
	hangs           atomic.Bool                // see Hangs
	hadInput        atomic.Bool                // a request with a body was sent since its last start
	exitReason      atomic.Pointer[string]     // why it ended by itself; nil if it did not
	crashes         atomic.Int64               // how often it ended by itself
	restartRequests chan struct{}              // a value restarts it
	reloadLock      chan struct{}              // a lock like probing
	starts          atomic.Int64               // number of starts, including failed ones
	slotFolder      atomic.Pointer[slotFolder] // nil before the first start
	multiModel      atomic.Bool                // it is a llama-server with several models
}

// ErrDown is the error for a request while the engine is not running.
var ErrDown = errors.New("engine is not running")

// New returns an Engine. Run must be called to connect to the server.
func New(cfg Config, deps Deps) (*Engine, error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	k := cfg.kind()
	if deps.Name != "" && cfg.Kind == "" && cfg.URL != "" {
		k = unknownKind
	}
	var otherDefault *url.URL
	if cfg.Command == "" && cfg.URL == "" && k.newerURL != "" {
		otherDefault, _ = url.Parse(k.newerURL) // a constant
	}
	if cfg.Command == "" {
		cfg.URL = cmp.Or(cfg.URL, k.defaultURL)
	}
	if deps.Hidden == nil {
		deps.Hidden = func(string) bool { return false }
	}
	deps.Network = netx.OrSystem(deps.Network)
	e := &Engine{
		cfg:             cfg,
		deps:            deps,
		configuredKind:  k,
		candidateKinds:  possibleKinds(k),
		lookupIP:        deps.Network.LookupNetIP,
		created:         time.Now(),
		contexts:        newContexts(deps.Held),
		probeLock:       make(chan struct{}, 1),
		restartRequests: make(chan struct{}, 1),
		reloadLock:      make(chan struct{}, 1),
	}
	e.currentKind.Store(k)
	e.alternateURL = otherDefault
	e.connections = e.newConnections()
	condition := cluster.EngineDown
	why := cluster.Reason{Cause: cluster.CauseNotAsked, Text: "not yet reached"}
	if cfg.Command != "" {
		condition, why = cluster.EngineStarting, cluster.Reason{Cause: cluster.CauseStarting, Text: "starting"}
	} else if cfg.HasEngine() {
		text, _, _ := strings.Cut(cfg.URL, "?") // requests have their own queries
		text = strings.TrimSuffix(text, "/")
		if !k.can.AnyRoute {
			text = strings.TrimSuffix(text, "/v1") // users often include it in the address
		}
		u, err := url.Parse(text)
		if err != nil {
			return nil, errors.New("parse engine.url: not a valid URL") // err has the password
		}
		e.baseURL.Store(u)
	}
	e.status.Store(&Status{
		Engine: cluster.Engine{Kind: k.id, Abilities: &k.can, Condition: condition, Why: why.Text, Cause: why.Cause, Folder: e.Folder() != "",
			Routes: presumedRoutes(k, deps.Held)},
		Models: append([]cluster.Model{}, deps.Held...), Loaded: []cluster.Loaded{},
	})
	return e, nil
}

// Run keeps Status up to date until ctx ends. With engine.command it also keeps the engine running. It returns after a
// supervised engine and all its child processes have ended.
func (e *Engine) Run(ctx context.Context) error {
	if !e.cfg.HasEngine() {
		<-ctx.Done()
		return nil
	}
	group, ctx := errgroup.WithContext(ctx)
	if e.cfg.Command != "" {
		group.Go(func() error { return e.supervise(ctx) })
	}
	e.poll(ctx)
	err := group.Wait()
	e.closeIdle()
	return err
}

// probeEvery returns the number of probeIntervals from one probe to the next.
func (e *Engine) probeEvery() int {
	ready, far := e.Status().Engine.Condition == cluster.EngineReady, e.onInternet.Load()
	switch {
	case e.kind().probedEverySecond, !ready && !far:
		return 1
	case ready && far:
		return internetProbeEvery
	}
	return fullProbeEvery
}

// Status returns the engine's current status, never nil.
func (e *Engine) Status() *Status { return e.status.Load() }

// kind returns what the engine is.
func (e *Engine) kind() *kind { return e.currentKind.Load() }

// Slots returns the number of requests that the engine serves at once: the configured number, or the engine's own
// report. 0 means unknown.
func (e *Engine) Slots() int { return cmp.Or(e.cfg.Slots, e.Status().Slots) }

// Where returns the engine's URL or command, for a user. It has no secret.
func (e *Engine) Where() string {
	if !e.cfg.HasEngine() {
		return "none: all requests go to the other nodes"
	}
	if e.cfg.Command != "" {
		return e.cfg.Command
	}
	if e.atAlternateURL.Load() {
		return e.baseURL.Load().String()
	}
	return HideSecrets(e.cfg.URL)
}

// Refresh updates Status. Call it after a request that changes the engine's models. For other changes, Run checks the
// loaded models every second, and everything every five seconds, unless the node is idle.
func (e *Engine) Refresh(ctx context.Context) {
	if !e.cfg.HasEngine() {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, refreshTimeout)
	defer cancel()
	e.update(ctx, true)
}

// update probes the engine and updates the status. If full is false, it checks only the loaded models, and so also
// whether the engine is alive.
func (e *Engine) update(ctx context.Context, full bool) {
	select {
	case e.probeLock <- struct{}{}:
		defer func() { <-e.probeLock }()
	case <-ctx.Done():
		return
	}
	shown := e.contexts.shown()
	next, err := e.probeDefaults(ctx, full)
	if at, limited := ctx.Deadline(); ctx.Err() != nil || limited && !time.Now().Before(at) { // a dial may time out just before the context does
		if next != nil {
			e.forget() // or the next probe would find no change
		}
		return // the caller has left, or the node is stopping; this says nothing about the engine
	}
	previous := e.Status()
	if err == nil && (next != nil || len(shown) > 0) {
		if learned := e.contexts.learn(cmp.Or(next, previous), shown); learned != previous {
			next = learned
		}
	}
	if e.lookAtRunners(ctx); err == nil && e.Hangs() {
		err = errHangs
	}
	if err != nil {
		next = e.statusAfterFailure(cmp.Or(next, previous), err) // an engine that hangs still tells its models
	}
	if next != nil {
		e.setStatus(previous, next)
	}
}

// setStatus replaces the previous status. If the status has changed in the meantime, the engine has answered a client,
// and next is outdated.
func (e *Engine) setStatus(previous, next *Status) {
	if !e.status.CompareAndSwap(previous, next) {
		return
	}
	if a, b := next.Engine, previous.Engine; a.Condition != b.Condition || a.Called()+a.Version != b.Called()+b.Version || a.Why != b.Why {
		log := e.deps.Log.Info
		if a.Condition == cluster.EngineDown {
			log = e.deps.Log.Warn
		}
		if a.Cause == cluster.CauseRefused {
			log("no " + a.Called() + " at " + e.Where() + ": start it, or " + e.either("pass its URL with --engine-url", "run `ollamamax engine remove "+e.deps.Name+"`"))
		} else {
			log("engine status changed", "where", e.Where(), "condition", a.Condition, "kind", a.Called(), "version", a.Version, "why", a.Why)
		}
	}
	if leftOut := next.Engine.LeftOut; leftOut != "" && leftOut != previous.Engine.LeftOut {
		e.deps.Log.Warn("ignoring some of the engine's models", "where", e.Where(), "why", leftOut)
	}
	e.deps.Changed()
}

// statusAfterFailure returns the status after a failed probe, or nil if the status does not change.
func (e *Engine) statusAfterFailure(previous *Status, err error) *Status {
	next := *previous // keep the models, so that clients do not hear that a model does not exist
	next.Engine.Condition, next.Engine.Cause, next.Engine.Why = cluster.EngineDown, cluster.CauseOther, plaintext.Line(err.Error())
	switch ended := e.exitReason.Load(); {
	case errors.Is(err, errHangs):
		next.Engine.Condition, next.Engine.Cause = cluster.EngineSilent, cluster.CauseHangs
	case e.isGone(err):
		next.Engine.Why = "cannot connect to " + e.Where() + ": its machine may be off, asleep or behind a firewall"
	case timedOut(err): // the engine may only be slow
		if previous.Engine.Condition == cluster.EngineStarting || e.silentFor() < silentAfter {
			return nil
		}
		next.Engine.Condition, next.Engine.Why = cluster.EngineSilent, "it is not responding: it may be overloaded or stuck"
	case errors.Is(err, errLoading):
		next.Engine.Condition = cluster.EngineStarting
	case e.cfg.Command != "" && neverSent(err): // the process is not running or not listening yet
		next.Engine.Condition, next.Engine.Cause, next.Engine.Why = cluster.EngineStarting, cluster.CauseStarting, "starting"
		if ended != nil {
			next.Engine.Cause, next.Engine.Why = cluster.CauseOther, "starting again: "+*ended
		}
	case socket.Refused(err):
		next.Engine.Cause = cluster.CauseRefused
	case errors.Is(err, ErrKeyRefused):
		next.Engine.Cause = cluster.CauseKeyRefused
	}
	if next.Engine.Condition != cluster.EngineSilent {
		e.forget()
	}
	if dir := e.Folder(); dir != "" {
		next.Models = slices.DeleteFunc(slices.Clone(next.Models), func(m cluster.Model) bool { return !hasModel(dir, m.Name) })
	}
	if reflect.DeepEqual(next.Engine, previous.Engine) && len(next.Models) == len(previous.Models) {
		return nil
	}
	return &next
}

// isGone reports whether a probe's error shows that the box of an added engine is away. Such a box does not even refuse a connection.
// A server that works on one request at a time may look the same, so the engine must have none.
func (e *Engine) isGone(err error) bool {
	return e.deps.Name != "" && e.onOtherMachine() && neverSent(err) && timedOut(err) && e.Idle() && e.silentFor() >= goneAfter
}

// silentFor returns the time since the engine last sent something.
func (e *Engine) silentFor() time.Duration {
	return time.Since(e.created) - time.Duration(e.lastHeardAt.Load())
}

// noteResponse records that the engine has sent something. A silent engine becomes ready again.
func (e *Engine) noteResponse() {
	e.lastHeardAt.Store(int64(time.Since(e.created)))
	if previous := e.Status(); previous.Engine.Condition == cluster.EngineSilent && !e.Hangs() {
		next := *previous
		next.Engine.Condition, next.Engine.Cause, next.Engine.Why = cluster.EngineReady, "", ""
		e.setStatus(previous, &next)
	}
}

// timedOut reports whether a request failed because of a timeout.
func timedOut(err error) bool {
	var slow net.Error
	return errors.As(err, &slow) && slow.Timeout()
}

// neverSent reports whether a request failed before any byte was sent.
func neverSent(err error) bool {
	var op *net.OpError
	return errors.As(err, &op) && op.Op == "dial"
}

// ModelsDir returns the engine's model folder according to the configuration, or "" if unknown.
func (e *Engine) ModelsDir() string {
	if e.cfg.ModelsDir == "" && e.cfg.Command != "" {
		return filepath.Join(e.deps.DataDir, "models")
	}
	return e.cfg.ModelsDir
}

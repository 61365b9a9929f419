// Package gateway serves the clients of the cluster. It has every route of Ollama, OpenAI and Anthropic that an Ollama has. If the engine
// has the client's route, its bytes are passed on unchanged. If not, request and response are translated.
//
// The gateway does not declare the engine's types. dialect.ReadRequest reads the few fields of a body that routing needs, and the
// body is sent on as it came. Deps.Scheduler chooses the engine, and Deps.Peers reaches its node.
//
// Invariants: a client gets one response, even if several nodes generate it. A request that changes an engine (pull, push, create, copy,
// delete) is never sent twice. Every response ends once, and a broken one never looks complete.
//
// The package uses these terms:
//
//   - An engine is an inference server, such as an Ollama. A holder is an engine that has a given model.
//   - The entry node is the node that has received the client's request. The View is its snapshot of the cluster.
//   - A slot is an engine's capacity for one request. The gateway asks the scheduler for one with a claim, and gets a lease.
//   - A record is one line or event of a stream.
//   - A hedge is a copy of a request, which a second engine gets while the first one is silent.
//
// Start reading at job.run, the failover loop. A request goes through these files:
//
//   - route.go, exchange.go: the route's handler gets an exchange, which is the client's side of the request.
//   - body.go, request_read.go: the body becomes a request, which never changes.
//   - dispatch.go: each model of an alias gets a job.
//   - job.go: the loop. It carries out an action, and after a failure asks failover.Decide for the next one.
//   - lease.go: the scheduler grants a slot of an engine. lease_no_engine.go says why there is none.
//   - attempt.go: one engine is asked once, and the beginning of its response is read.
//   - send.go: every request passes the guards, and goes to package local on this node or on the engine's (peer_routes.go).
//   - attempt_classify.go: a failure gets its failover.Kind. A new reason to retry belongs here.
//   - stream.go, stream_sink.go: the records of a stream go to the client, or into one body. response_deliver.go copies other responses.
//
// Files of one subject share a prefix. These join in when they are needed:
//
//   - guard_*.go: an API key keeps to its models and rate limits, an added engine is never changed, and a prompt that must stay in the
//     cluster does.
//   - job_*.go: the loop's actions, such as a retry, leaving a drained node, or pausing a background job for a higher priority.
//   - hedge*.go: a second engine is asked while the first is silent.
//   - resume_*.go: another engine resumes a stream. Start at resume_continuation.go.
//   - fallback_*.go: a request goes to a fallback provider. Start at fallback_permit.go.
//   - translate.go, body_rewrite.go, request_model_name.go: the body is changed where it must be.
//   - context_*.go: a long prompt gets the context window that it needs, or the client is told that it was truncated.
//   - kv_cache.go: the engine's node restores the KV cache of a long prompt.
//   - batch*.go: a large batch of embeddings goes to all engines with its model, in pieces.
//   - stream_keepalive.go: a silent stream gets keep-alives.
//   - models*.go: the routes that list, describe, change and unload models.
//   - speed_probe.go: the scheduler measures an engine with a synthetic prompt.
//   - view_refresh.go: the first request after an idle period waits for a fresh View.
//   - ollama_port*.go: the port that the node has taken over behaves like this machine's Ollama, and falls back on it.
//   - relay*.go: the same loop outside the cluster, for `ollamamax connect`.
//   - report_*.go: operators see the request and its error, in lists, the history, metrics and traces.
package gateway

import (
	"context"
	"errors"
	"fmt"
	"hash/maphash"
	"log/slog"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.opentelemetry.io/otel/trace"
	"golang.org/x/sync/singleflight"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/gateway/catalog"
)

// Config bounds what a client may ask of the gateway.
type Config struct {
	// MaxBodyBytes is the maximum size of a request body. Blob uploads are streamed and have no limit. Default 1 GiB.
	MaxBodyBytes int64 `yaml:"max_body_bytes" reload:"live"`
	// BodyBudgetBytes limits the memory of all request bodies together, not counting the first 64 KiB of each. It is at most a fifth of
	// the machine's or the container's RAM. A body that does not fit waits its turn, in a temporary file if it is large. Small and waiting
	// bodies may take a quarter more, and one body from another node may exceed the limit. Queued requests may use as much again, and at
	// least 256 MiB, for those 64 KiB, their headers and their connections. Above that, they are rejected with 503. Default 1 GiB.
	BodyBudgetBytes int64 `yaml:"body_budget_bytes"`
	// Timeouts protect against clients that are slow or gone.
	Timeouts Timeouts `yaml:"timeouts"`
	// Retry limits how many requests are retried.
	Retry Retry `yaml:"retry"`
	// Resume configures mid-stream failover, in which another node resumes an interrupted response.
	Resume Resume `yaml:"resume" reload:"live"`
	// Stall controls when a request is also sent to a second node because the first one has stopped sending.
	Stall Stall `yaml:"stall" reload:"live"`
}

// Timeouts bound how long the gateway waits for a client.
type Timeouts struct {
	// Header is the time allowed for a request's headers to arrive. Default 10s.
	Header time.Duration `yaml:"header"`
	// Read is the time allowed for each chunk of a body to arrive. The whole body may take one more second per KiB.
	// Default 60s.
	Read time.Duration `yaml:"read" reload:"live"`
	// Write is the time allowed for a client to accept each chunk of a response. Default 60s.
	Write time.Duration `yaml:"write" reload:"live"`
	// Idle is how long an idle connection is kept open. Default 2m.
	Idle time.Duration `yaml:"idle"`
}

// Default returns the defaults.
func Default() Config {
	return Config{
		MaxBodyBytes:    1 << 30,
		BodyBudgetBytes: 1 << 30,
		Timeouts:        Timeouts{Header: 10 * time.Second, Read: time.Minute, Write: time.Minute, Idle: 2 * time.Minute},
		Retry:           Retry{Budget: 0.2, Floor: 1},
		Resume:          defaultResume(),
		Stall:           defaultStall(),
	}
}

// Validate returns what is wrong with the configuration, for an operator.
func (c Config) Validate() error {
	if c.MaxBodyBytes < 1024 {
		return fmt.Errorf("gateway.max_body_bytes is %d: it must be at least 1024", c.MaxBodyBytes)
	}
	if c.BodyBudgetBytes < 1024 {
		return fmt.Errorf("gateway.body_budget_bytes is %d: it must be at least 1024", c.BodyBudgetBytes)
	}

	timeouts := map[string]time.Duration{
		"header": c.Timeouts.Header,
		"read":   c.Timeouts.Read,
		"write":  c.Timeouts.Write,
		"idle":   c.Timeouts.Idle,
	}
	for name, d := range timeouts {
		if d <= 0 {
			return fmt.Errorf("gateway.timeouts.%s is %v: use a positive duration, such as 60s", name, d)
		}
	}

	return errors.Join(c.Retry.Validate(), c.Resume.Validate(), c.Stall.Validate())
}

// Scheduler chooses the nodes for requests.
type Scheduler interface {
	// Acquire leases a slot of the best engine that is not in tried, and waits for one if necessary. Its error is
	// cluster.ErrNobody, a *cluster.NoRoomError or the context's.
	Acquire(ctx context.Context, c *cluster.Claim, tried []cluster.EngineID) (*cluster.Lease, error)
	// Try leases a slot without waiting. It returns nil if no node is left, or if none has a free slot and the claim does
	// not leave a drained node.
	Try(c *cluster.Claim, tried []cluster.EngineID) *cluster.Lease
	// Admit leases a slot of an own engine for another gateway's request, nil if none is free. With try, the request is a trial of
	// whether the engine can run one more at once.
	Admit(c *cluster.Claim, engine cluster.Target, try bool) (*cluster.Lease, cluster.Slots)
	// Resolve returns the models of an alias, in the order to try them, nil for other names.
	Resolve(model string) []string
	// Shed refuses a waiting request, to free memory for a caller whose request holds held bytes. It returns false if no other waiting
	// caller holds more.
	Shed(caller string, held int64) bool
	// Explain returns the facts on which the choice of a node for the request would rest.
	Explain(c *cluster.Claim) cluster.Explanation
}

// Deps is what the gateway needs of its node.
type Deps struct {
	Log      *slog.Logger
	Registry prometheus.Registerer
	// View returns the current View of the cluster, which is never nil.
	View func() *cluster.View
	Scheduler
	// Aliases returns the configured aliases with all their models. The caller must not change the map. It may be nil.
	Aliases func() map[string][]string
	// AliasThink returns an alias's default for thinking, or "". It may be nil.
	AliasThink func(alias string) dialect.Think
	// Waiting returns the place in the queue of each waiting request, by the request's id.
	Waiting func() map[string]int
	Engines Engines
	// Peers carries requests to the handlers that RegisterPeerRoutes adds on other nodes. The URL's host is the node's id.
	Peers http.RoundTripper
	// WasPunched reports whether the last path to a node was punched through a NAT. It may be nil.
	WasPunched func(cluster.NodeID) bool
	// WatchRunner calls worked whenever the process that runs a model in an own engine has made progress. It returns when ctx ends, or if
	// it cannot tell. It may be nil.
	WatchRunner func(ctx context.Context, engine, model string, worked func()) error
	// Refresh reads the lists of an engine again. It returns when the View shows them.
	Refresh func(context.Context, cluster.Target)
	// KeepViewFresh keeps the View fresh until release is called. After an idle period, it is outdated until ready is closed.
	// It may be nil.
	KeepViewFresh func() (ready <-chan struct{}, release func())
	// IsOutdated reports whether the View is outdated for a model of this node's main engine. It may be nil.
	IsOutdated func(cluster.Model) bool
	// Models manages the cluster's models. If it is nil, each engine manages its own.
	Models Models
	// Prompts finds saved KV caches. It may be nil.
	Prompts Prompts
	// Ledger counts prompts. It may be nil.
	Ledger Ledger
	// ResponseLedger returns the Ledger for one prompt that may resume the named response of a lost entry node. It may be nil.
	ResponseLedger func(name string) Ledger
	// Tracer records the spans of prompts: see report_traces.go. It is nil if traces are off.
	Tracer trace.Tracer
	// NoteTruncation is called for each prompt that an engine has truncated although its client has not asked for that. It gets
	// the CanonicalModel, the prompt's approximate tokens, the window, and the request's num_ctx or 0. It may be nil.
	NoteTruncation func(model string, tokens, context, numCtx int)
	// NoteRequest is called at the end of each prompt, with the CanonicalModel and the engine whose response was garbage, if any.
	// It must not wait, and may be nil.
	NoteRequest func(model string, garbageFrom cluster.EngineID)
	// RAM is the bytes of memory that this process can have, or 0 if that is unknown.
	RAM int64
	// Scratch is a folder for files that may be lost. If it is "", temporary files go to the system's folder for them.
	Scratch string
	// Stopping reports whether the node is shutting down and takes no new requests.
	Stopping func() bool
	// LogRequests logs each prompt at level info instead of debug.
	LogRequests bool
	// Record adds a finished prompt to the history. It must not wait, and may be nil.
	Record func(api.HistoryEntry)
}

// Ledger counts each user's usage, and enforces their limits.
type Ledger interface {
	// Begin admits a prompt, and returns the rest of the caller's quota. Its error is a *cluster.LimitError or the context's.
	Begin(ctx context.Context, c cluster.Caller, address string) (cluster.Quota, error)
	// Check reports whether an admitted prompt may go to an engine now. It returns how long the prompt must wait, or a
	// *cluster.LimitError.
	Check(c cluster.Caller, address string) (wait time.Duration, err error)
	// End follows each successful Begin. Model is "" if no engine has worked on the prompt.
	End(c cluster.Caller, address, model string, spent cluster.Spent)
}

// Gateway serves clients.
type Gateway struct {
	rechecks singleflight.Group // see recheck

	config        atomic.Pointer[Config]
	tokens        atomic.Int64 // sent to clients in streams
	deps          Deps
	metrics       *metrics
	budget        *retryBudget
	bodies        bodyBudget
	requests      *requests
	drains        drains
	paces         paces
	debts         debts
	portUses      portUses
	tempFileBytes atomic.Int64 // the sizes of all tempFiles
	outages       atomic.Pointer[catalog.Outages]
	shows         atomic.Pointer[showCache]
	stalls        sync.Map     // time.Time by runner; see hedge_frozen_engine.go
	shortening    sync.Map     // a set of models; see preferHereIfShortens
	modelFacts    sync.Map     // resume.Facts by a model's digest
	seed          maphash.Seed // for hashes that stay in this process

	probesEnd chan struct{} // see EndSpeedProbes
}

// New returns a gateway.
func New(cfg Config, deps Deps) (*Gateway, error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}

	g := &Gateway{
		deps:      deps,
		metrics:   newMetrics(deps.Registry),
		budget:    newBudget(cfg.Retry),
		bodies:    newBodyBudget(budgetWithin(cfg.BodyBudgetBytes, deps.RAM), deps.Shed),
		requests:  &requests{},
		drains:    newDrains(),
		seed:      maphash.MakeSeed(),
		probesEnd: make(chan struct{}),
	}
	g.config.Store(&cfg)
	g.shows.Store(&showCache{})
	return g, nil
}

func (g *Gateway) cfg() *Config { return g.config.Load() }

// Tokens returns how many tokens this gateway has sent to clients in streams.
func (g *Gateway) Tokens() int64 { return g.tokens.Load() }

// Configure sets a new configuration, which must be valid. The budgets do not change.
func (g *Gateway) Configure(cfg Config) {
	g.config.Store(&cfg)
}

// Routes is where routes are registered, by the patterns of http.ServeMux.
type Routes interface {
	Handle(pattern string, serve http.Handler)
}

// Register adds the clients' routes.
func (g *Gateway) Register(to Routes) {
	for _, rt := range routes() {
		to.Handle(rt.path, g.handler(rt))
	}
}

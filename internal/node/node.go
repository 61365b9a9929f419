// Package node builds a node from its rooms, runs it and stops it.
//
// It is the only package that knows all the others: what one room needs of another it declares
// itself, and is introduced here. `serve` and every test with several nodes use this same wiring,
// so nothing here is global to the process.
//
// Start reading at Open, then Run: the order of stopping is there, with its reasons.
package node

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"go.opentelemetry.io/otel/trace"
	"golang.org/x/sync/errgroup"

	"github.com/ollamamax/ollamamax/internal/access"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/config"
	"github.com/ollamamax/ollamamax/internal/config/settings"
	"github.com/ollamamax/ollamamax/internal/control/survey"
	"github.com/ollamamax/ollamamax/internal/datadir"
	"github.com/ollamamax/ollamamax/internal/engine"
	"github.com/ollamamax/ollamamax/internal/fallback"
	"github.com/ollamamax/ollamamax/internal/fault/heal"
	"github.com/ollamamax/ollamamax/internal/fault/health"
	"github.com/ollamamax/ollamamax/internal/fault/incident"
	"github.com/ollamamax/ollamamax/internal/fault/predict"
	"github.com/ollamamax/ollamamax/internal/fault/signals"
	"github.com/ollamamax/ollamamax/internal/fault/webhook"
	"github.com/ollamamax/ollamamax/internal/gateway"
	"github.com/ollamamax/ollamamax/internal/gateway/local"
	"github.com/ollamamax/ollamamax/internal/history"
	"github.com/ollamamax/ollamamax/internal/ledger"
	"github.com/ollamamax/ollamamax/internal/lib/atomicfile"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
	"github.com/ollamamax/ollamamax/internal/machine"
	"github.com/ollamamax/ollamamax/internal/member"
	"github.com/ollamamax/ollamamax/internal/member/presence"
	"github.com/ollamamax/ollamamax/internal/mesh"
	"github.com/ollamamax/ollamamax/internal/mesh/heartbeat"
	"github.com/ollamamax/ollamamax/internal/mesh/links"
	"github.com/ollamamax/ollamamax/internal/mesh/peercall"
	"github.com/ollamamax/ollamamax/internal/models"
	"github.com/ollamamax/ollamamax/internal/netx/hostaddr"
	"github.com/ollamamax/ollamamax/internal/plan"
	"github.com/ollamamax/ollamamax/internal/promptcache"
	"github.com/ollamamax/ollamamax/internal/schedule"
	"github.com/ollamamax/ollamamax/internal/schedule/availability"
	"github.com/ollamamax/ollamamax/internal/split"
	"github.com/ollamamax/ollamamax/internal/split/lend"
	"github.com/ollamamax/ollamamax/internal/split/planner"
	"github.com/ollamamax/ollamamax/internal/view"
	"github.com/ollamamax/ollamamax/internal/wake"
)

// Node is one OllamaMax node.
type Node struct {
	log      *slog.Logger
	version  string
	computer Host
	cfg      config.Config      // at the start
	settings *settings.Settings // with what has changed since
	id       cluster.NodeID
	boot     uint64 // the number of this start

	engines         *engine.Set
	engine          *engine.Engine // the main one
	split           *split.Runner  // of models that are larger than a machine
	lender          *lend.Lender   // of memory for them
	lendOffer       *lend.Offer
	splitMeter      *split.Meter // of the machines that may run them
	splitPlanner    *planner.Planner
	models          *models.Models
	plan            *plan.Planner
	local           *local.Engines
	promptCache     *promptcache.Keeper
	cacheCheck      atomic.Pointer[cacheCheck] // nil before the first check
	scheduler       *schedule.Scheduler
	machine         *machine.Meter
	view            *view.Builder
	health          *health.Detector
	incidents       *incident.Watcher
	webhook         *webhook.Caller
	forecasts       *predict.Watch
	healWorker      *heal.Worker
	signals         *signals.Watch
	reservation     availability.Hold
	unavailable     atomic.Pointer[cluster.Reason] // why the owner keeps the engine from the cluster; nil: nothing does
	stillLoaded     atomic.Pointer[[]string]       // see cluster.Node
	claims          savedClaims
	engineElsewhere bool // the main engine runs on another host

	// Idle periods.
	pace      periodic.Pace
	fresh     freshness
	lastView  atomic.Pointer[cluster.View] // see activateOnNews
	lastState atomic.Pointer[cluster.State]

	// Sleep.
	waker   *wake.Waker
	sleeper *wake.Sleeper

	// For clients and operators.
	listener         net.Listener
	apiTLS           atomic.Pointer[tls.Config]
	clientListener   net.Listener // listener, with TLS if the API speaks HTTPS
	server           *http.Server
	serverResult     chan error                   // gets the result of the server, once it has been started
	startGate        *startGate                   // before door
	apiFileRemovers  []func()                     // remove the files that announce has written
	originCheck      atomic.Pointer[http.Handler] // before guard
	accessGuard      *access.Guard
	metrics          metrics
	sessions         access.Sessions
	localAdminSecret string // makes the commands on this machine an administrator's
	gateway          *gateway.Gateway
	ledger           *ledger.Ledger
	ledgers          ledger.Cluster
	history          history.Cluster
	fallbacks        *fallback.Guard

	tracer     trace.Tracer // nil if traces are off
	stopTracer func()

	// For other nodes.
	meshHost     *mesh.Host
	finder       *mesh.Finder
	heartbeats   *heartbeat.Heartbeats
	linkMeter    *links.Meter
	survey       *survey.Survey
	peerListener net.Listener // of members' HTTP
	peerHTTP     *http.Server
	toPeers      *peercall.Transport
	peers        peercall.Caller // over toPeers

	presence  *presence.Tracker
	member    *member.Member
	newMember bool // it has joined at this start

	unready  atomic.Bool // the node was told to stop; it serves as usual until stopping
	stopping atomic.Bool
	hurried  context.Context // ends when Hurry is called
	hurry    context.CancelFunc
	handlers sync.WaitGroup // short work that must end before Run returns

	viewChanged chan struct{} // for Gateway.CacheShows
}

// Open takes the node's data directory and its ports, and finds its cluster: it comes back to the
// one it knows, joins with a token, or founds one. On error nothing stays taken.
func Open(ctx context.Context, cfg config.Config, version string, log *slog.Logger) (*Node, error) {
	return OpenOn(ctx, ThisHost(), cfg, version, log)
}

// OpenOn is Open on a given host.
func OpenOn(ctx context.Context, on Host, cfg config.Config, version string, log *slog.Logger) (_ *Node, err error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	if err := datadir.Prepare(cfg.Node.DataDir, log); err != nil {
		return nil, err
	}
	n := &Node{computer: on, cfg: cfg, version: version, log: log.With("node", cfg.Node.Name)}
	n.fresh.rounds = make(chan struct{}, 1)
	if err := n.reservation.Open(filepath.Join(cfg.Node.DataDir, datadir.Reserved)); err != nil {
		n.log.Warn("cannot read until when this node is reserved: repeat `ollamamax drain --for 3h` if you need the machine", "err", err)
	}
	n.signals = n.newSignals()
	n.log = slog.New(n.signals.Listen(n.log.Handler()))
	n.health, n.webhook = n.newHealth(), n.newWebhook()
	n.waker, n.sleeper = n.newWaker(), n.newSleeper()
	n.view, n.incidents, n.forecasts = n.newView(), n.newIncidents(), n.newForecasts()
	n.hurried, n.hurry = context.WithCancel(context.WithoutCancel(ctx))
	if n.cfg.Node.Labels == nil {
		n.cfg.Node.Labels = map[string]string{} // a list, also on the wire
	}
	n.settings = n.newSettings()
	n.presence = n.newPresence()
	defer func() {
		if err != nil {
			err = errors.Join(err, n.close())
		}
	}()
	if n.member, err = n.openMember(ctx); err != nil {
		return nil, err
	}
	if n.boot, err = datadir.NextBoot(cfg.Node.DataDir, time.Now()); err != nil && !atomicfile.DiskFull(err) { // then the clock alone numbers the starts
		return nil, err
	}
	n.engines, err = engine.OpenSet(cfg.Engine, cfg.Engines, engine.Deps{
		Log: n.log, Network: on.Network, DataDir: cfg.Node.DataDir, Environ: os.Environ(),
		Changed: n.engineChanged, Hidden: isTemporaryName, SavesIn: n.savesIn(),
		Answered:     func(a engine.Response) { n.signals.Answered(signals.Response(a)) },
		OtherCluster: func(h http.Header) error { return fallback.CheckOther(n.View(), h) },
	})
	if err != nil {
		return nil, err
	}
	n.engine = n.engines.Main()
	n.fallbacks = fallback.Open(fallback.Deps{
		Log: n.log, File: filepath.Join(cfg.Node.DataDir, datadir.Ledger, "reserves.json"),
		Engines: n.engines, Fallback: n.engines.Fallback, Changed: n.touch,
	})
	n.split = n.newSplit()
	n.engines.AddSplit(n.split)
	n.healWorker = n.newWorker()
	if err := n.openMesh(); err != nil {
		return nil, err
	}
	n.linkMeter = n.newLinkMeter()
	n.survey = n.newSurvey()
	n.lender, n.splitMeter = n.newLender(), split.NewMeter(n.meshHost, n.linkMeter)
	if err := n.openModels(); err != nil {
		return nil, err
	}
	n.promptCache = n.newPrompts()
	n.local = n.newLocal()
	n.machine = n.newMachine(ctx)
	n.splitPlanner = n.newSplitPlanner()
	n.openTracer(ctx)
	if err := n.openAPI(); err != nil {
		return nil, err
	}
	if n.heartbeats, err = heartbeat.New(heartbeat.Config{Boot: n.boot}, n.meshHost, n.heartbeatDeps()); err != nil {
		return nil, err
	}
	n.rebuild() // the agreement asks the View who is well
	n.serveClients()
	if n.newMember, err = n.member.FindCluster(ctx); err != nil {
		return nil, err
	}
	dir := cfg.Node.DataDir // which is this process's alone by now
	if err := atomicfile.Clean(dir, filepath.Join(dir, datadir.Peers), filepath.Join(dir, datadir.Ledger)); err != nil {
		n.log.Warn("cannot remove temporary files left by a crash", "err", err)
	}
	// An engine counts as down until it is checked, and the first clients would get a 503. Prompts wait for an engine that Run starts.
	n.engines.RefreshAttached(ctx)
	n.rebuild()
	return n, nil
}

// openMesh takes the ports for other nodes.
func (n *Node) openMesh() error {
	key, err := mesh.LoadIdentity(filepath.Join(n.cfg.Node.DataDir, member.IdentityFile))
	if err != nil {
		return err
	}
	if n.id, err = mesh.NodeID(key); err != nil {
		return err
	}
	if n.sessions, err = newSessions(key, n.id); err != nil {
		return err
	}
	n.meshHost, err = mesh.Open(n.cfg.P2P.Config, key, n.log, mesh.Deps{
		Network: n.computer.Network, Admit: n.member.Admit, Name: n.cfg.Node.Name, Found: n.found, AddrsChanged: n.touch,
	})
	if err != nil {
		return err
	}
	n.toPeers = peercall.NewTransport(n.meshHost.Dial)
	n.peers = peercall.Caller{Transport: n.toPeers, Name: n.nameOf}
	n.finder = mesh.NewFinder(n.cfg.P2P.Discovery, n.meshHost, n.member.Members)
	if err := n.member.Attach(n.meshHost, n.peers); err != nil {
		return err
	}
	n.peerListener, err = n.meshHost.Listen(peercall.Protocol)
	return err
}

// Follow has the node read its configuration again when it changes, and when somebody asks for that. It comes before Run.
func (n *Node) Follow(f settings.File) { n.settings.Follow(f) }

// Hurry makes a node that is being stopped skip its delay and cut the responses that still run, instead of waiting for them.
func (n *Node) Hurry() { n.hurry() }

// Run serves until ctx ends. Then it stops in an order that harms nobody:
//  1. For node.stop_delay, the node serves as usual but is not ready, so that a load balancer takes it out.
//  2. The other nodes hear that this one is about to go, and send nothing new here.
//  3. The running responses end, within node.stop_grace. The caches of their prompts are saved.
//  4. The leadership and the vote are handed over, which needs the other nodes.
//  5. The node falls silent, and the engine stops, which the responses needed.
func (n *Node) Run(ctx context.Context) error {
	base, stopBase := context.WithCancel(context.WithoutCancel(ctx)) // outlives the responses
	defer stopBase()
	group, groupCtx := errgroup.WithContext(ctx)
	n.pace.Activate()
	n.settings.Sync()
	n.start(periodic.WithPace(base, &n.pace), group)
	if n.newMember {
		n.member.Introduce(groupCtx) // so that all nodes know this one when its API answers
	}
	n.writeAPIFiles()
	n.startGate.open() // last: a command that waited for the API reads the address and the secret at once
	group.Go(func() error { return <-n.serverResult })
	n.log.Info("serving", "api", n.scheme()+hostaddr.Local(n.Addr()), "listen", n.Addr(), "engine", n.engine.Where(),
		"data_dir", n.cfg.Node.DataDir, "id", n.id, "version", n.version)
	n.logAccess()

	<-groupCtx.Done()
	limits := n.settings.Now().Node
	n.unready.Store(true)
	if ctx.Err() != nil { // else a component has failed
		n.delayStop(limits.StopDelay)
	}
	n.stopping.Store(true)
	n.gateway.EndSpeedProbes()
	n.pace.Activate()
	n.heartbeats.Notify()
	n.member.AnnounceStop()
	announced := time.Now()
	n.removeAPIFiles()
	n.endResponses(base, limits.StopGrace)
	n.savePrompts(base)
	n.saveLastClaims(base)
	if n.cfg.Cluster.Secret != "" { // see consensus.Deps.IsScalable
		n.hearOtherStops(announced)
	}
	n.member.HandOver(base)
	stopBase()
	err := group.Wait()
	n.handlers.Wait()
	return errors.Join(err, n.close())
}

// start starts everything but the API.
func (n *Node) start(ctx context.Context, group *errgroup.Group) {
	for _, run := range []func(context.Context) error{
		n.engines.Run, n.models.Run, n.lender.Run, n.splitMeter.Run, n.linkMeter.Run, n.promptCache.Run,
		n.meshHost.Run, n.finder.Run, n.heartbeats.Run, n.member.Run, n.member.ServeNewcomers,
	} {
		group.Go(func() error { return run(ctx) })
	}
	for _, run := range []func(context.Context){
		n.presence.Run, n.waker.Run, n.sleeper.Run, n.fallbacks.Run, n.local.Run, n.ledgers.Run, n.history.Own.Run,
		n.keepPace, n.keepLastUsed, n.runRounds, n.settings.FollowCluster,
		func(ctx context.Context) { n.gateway.CacheShows(ctx, n.viewChanged) },
		n.view.Run, n.health.Run, n.signals.Run, n.incidents.Run, n.forecasts.Run, n.healWorker.Run, n.machine.Run, n.gateway.Run, n.runSplit,
		n.keepAvailable, n.keepName, n.keepSpeeds, n.reportDemand, n.watchCache, n.survey.Run, n.settings.Run, n.webhook.Run,
	} {
		group.Go(func() error { run(ctx); return nil })
	}
	group.Go(func() error { return serve(n.peerHTTP, n.peerListener) })
}

func serve(s *http.Server, l net.Listener) error {
	if err := s.Serve(l); !errors.Is(err, http.ErrServerClosed) {
		return fmt.Errorf("serve %s: %w", l.Addr(), err)
	}
	return nil
}

// close releases what Open took.
func (n *Node) close() error {
	var errs []error
	if n.member != nil {
		errs = append(errs, n.member.Close())
	}
	if n.models != nil {
		errs = append(errs, n.models.Close())
	}
	if n.toPeers != nil {
		n.toPeers.CloseIdleConnections()
	}
	n.removeAPIFiles()
	if n.server != nil {
		_ = n.server.Close() // ends the requests that waited for a start that has failed; the listener's error follows
	}
	if n.listener != nil {
		if err := n.listener.Close(); !errors.Is(err, net.ErrClosed) {
			errs = append(errs, err)
		}
	}
	if n.meshHost != nil {
		errs = append(errs, n.meshHost.Close())
	}
	if n.stopTracer != nil {
		n.stopTracer()
	}
	return errors.Join(errs...)
}

// Package node builds a node from its components, runs it and stops it.
//
// It is the only package that knows all the others. Each component declares what it needs in its own Deps, and this package connects
// them. `serve` and every test with several nodes use the same wiring, so nothing here is global to the process.
//
// Start reading at Open, then Run, which explains the order of the shutdown.
package node

import (
	"context"
	"crypto/tls"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"go.opentelemetry.io/otel/trace"

	"github.com/ollamamax/ollamamax/internal/access"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/config"
	"github.com/ollamamax/ollamamax/internal/config/settings"
	"github.com/ollamamax/ollamamax/internal/control/survey"
	"github.com/ollamamax/ollamamax/internal/datadir"
	"github.com/ollamamax/ollamamax/internal/engine"
	"github.com/ollamamax/ollamamax/internal/engine/manifestwatch"
	"github.com/ollamamax/ollamamax/internal/fallback"
	"github.com/ollamamax/ollamamax/internal/fault/garbage"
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
	computer Host               // the real or simulated computer on which the node runs
	cfg      config.Config      // the configuration at startup
	settings *settings.Settings // the current configuration, including later changes
	id       cluster.NodeID
	boot     uint64 // identifies this start of the node, and grows with each start

	// Membership, and what this node knows about the cluster.
	member      *member.Member
	newMember   bool // the node joined its cluster during this start
	presence    *presence.Tracker
	view        *view.Builder
	viewChanged chan struct{} // tells Gateway.CacheShows that there is a new View

	// This machine and its engines.
	machine         *machine.Meter
	engines         *engine.Set
	manifests       *manifestwatch.Watch
	engine          *engine.Engine // the main engine
	engineElsewhere bool           // the main engine runs on another machine
	local           *local.Engines
	claims          savedClaims // which of the loaded models belong to the cluster, as last saved to disk
	fallbacks       *fallback.Guard

	// Models and their KV caches.
	models      *models.Models
	plan        *plan.Planner
	promptCache *promptcache.Keeper
	cacheCheck  atomic.Pointer[cacheCheck] // whether the persistent KV cache works; nil before the first check

	// Split models, which fit on no single node.
	split        *split.Runner // runs the split models of which this node is the head node
	splitPlanner *planner.Planner
	splitMeter   *split.Meter // measures the nodes that may take part
	lender       *lend.Lender // lends this machine's memory to other head nodes
	lendOffer    *lend.Offer  // how much memory the owner has offered at run time

	// Fault detection and self-healing.
	health     *health.Detector
	signals    *signals.Watch
	garbage    *garbage.Watch
	incidents  *incident.Watcher
	forecasts  *predict.Watch
	healWorker *heal.Worker
	webhook    *webhook.Caller

	// Availability, which the machine's owner controls.
	reservation availability.Hold              // until when the owner has reserved the machine
	unavailable atomic.Pointer[cluster.Reason] // why the cluster may not use the engine now; nil or empty if it may
	stillLoaded atomic.Pointer[[]string]       // see cluster.Node.StillLoaded

	// Idle periods, in which the periodic loops slow down.
	pace      periodic.Pace
	fresh     freshness
	lastView  atomic.Pointer[cluster.View]  // what activateOnChange saw last
	lastState atomic.Pointer[cluster.State] // likewise

	// Whether this machine's Ollama accepts connections from the network: see watchOpenPort.
	isPortOpen    atomic.Bool
	portMayDiffer chan struct{}

	// Sleep and Wake-on-LAN.
	waker   *wake.Waker
	sleeper *wake.Sleeper

	// The API's server, for clients and operators.
	listener        net.Listener
	clientListener  net.Listener // listener, wrapped in TLS if the API uses HTTPS
	apiTLS          atomic.Pointer[tls.Config]
	server          *http.Server
	serverResult    chan error // receives the server's error, or nil, when it stops serving
	apiFileRemovers []func()   // remove the files that writeAPIFiles has written

	// The handlers through which a client's request passes, in this order.
	startGate    *startGate   // holds requests until the node has started
	ollamaServer *http.Server // for the port that the node may have taken over from Ollama
	ollamaGuard  *access.Guard
	portSharer   PortSharer                   // nil unless another process serves that port while the node is down
	originCheck  atomic.Pointer[http.Handler] // applies the CORS and Host rules; replaced when the configuration changes
	accessGuard  *access.Guard                // authenticates the caller, and checks its role
	gateway      *gateway.Gateway
	scheduler    *schedule.Scheduler

	// Credentials other than API keys.
	sessions         access.Sessions
	localAdminSecret string // gives commands on this machine an administrator's rights

	// Records and telemetry.
	ledger     *ledger.Ledger // this node's usage and audit log
	ledgers    ledger.Cluster // those of all nodes
	history    history.Cluster
	metrics    metrics
	tracer     trace.Tracer // nil if tracing is off
	stopTracer func()

	// The mesh, which connects the nodes.
	meshHost     *mesh.Host
	finder       *mesh.Finder
	heartbeats   *heartbeat.Heartbeats
	linkMeter    *links.Meter
	survey       *survey.Survey
	peerListener net.Listener // accepts the connections of other nodes for peerHTTP
	peerHTTP     *http.Server
	toPeers      *peercall.Transport
	peers        peercall.Caller // calls other nodes over toPeers

	// Shutdown. Run describes its phases.
	unready  atomic.Bool        // the node was told to stop and reports that it is not ready, but still serves
	stopping atomic.Bool        // node.stop_delay is over, and the node is shutting down
	hurried  context.Context    // ends when Hurry is called
	hurry    context.CancelFunc // ends hurried
	handlers sync.WaitGroup     // short background work that must end before Run returns
}

// Open locks the node's data directory, binds its ports and finds its cluster: it rejoins the cluster that it knows, joins one with a
// token, or founds a new one. After an error, everything is released again.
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
	n.garbage = n.newGarbageWatch()
	n.health = n.newHealth()
	n.webhook = n.newWebhook()
	n.waker = n.newWaker()
	n.sleeper = n.newSleeper()
	n.view = n.newView()
	n.incidents = n.newIncidents()
	n.forecasts = n.newForecasts()

	n.hurried, n.hurry = context.WithCancel(context.WithoutCancel(ctx))
	// An empty map is encoded as {} in JSON, but a nil map as null.
	if n.cfg.Node.Labels == nil {
		n.cfg.Node.Labels = map[string]string{}
	}
	n.settings = n.newSettings()
	n.presence = n.newPresence()

	// The remaining steps acquire resources, which must be released if a later step fails.
	defer func() {
		if err != nil {
			err = errors.Join(err, n.close())
		}
	}()
	n.member, err = n.openMember(ctx)
	if err != nil {
		return nil, err
	}

	// On a full disk, the boot number is taken from the clock alone.
	n.boot, err = datadir.NextBoot(cfg.Node.DataDir, time.Now())
	if err != nil && !atomicfile.DiskFull(err) {
		return nil, err
	}

	if err := n.openEngines(); err != nil {
		return nil, err
	}
	n.healWorker = n.newHealWorker()

	if err := n.openMesh(); err != nil {
		return nil, err
	}
	n.linkMeter = n.newLinkMeter()
	n.survey = n.newSurvey()
	n.lender = n.newLender()
	n.splitMeter = split.NewMeter(n.meshHost, n.linkMeter)

	if err := n.openModels(); err != nil {
		return nil, err
	}
	n.promptCache = n.newPromptCache()
	n.machine = n.newMachine(ctx)
	n.local = n.newLocal()
	n.splitPlanner = n.newSplitPlanner()

	n.openTracer(ctx)
	if err := n.openAPI(); err != nil {
		return nil, err
	}
	n.heartbeats, err = heartbeat.New(heartbeat.Config{Boot: n.boot}, n.meshHost, n.heartbeatDeps())
	if err != nil {
		return nil, err
	}

	// Consensus needs a View to know which nodes are healthy.
	n.publishView()
	n.serveClients()
	n.newMember, err = n.member.FindCluster(ctx)
	if err != nil {
		return nil, err
	}

	// No other process can be using the data directory by now, so any temporary file is left over from a crash.
	dir := cfg.Node.DataDir
	if err := atomicfile.Clean(dir, filepath.Join(dir, datadir.Peers), filepath.Join(dir, datadir.Ledger)); err != nil {
		n.log.Warn("cannot remove temporary files left by a crash", "err", err)
	}

	// An engine that a user has started counts as down until it is probed, so without this probe the first clients would get a 503.
	// An engine that the node starts needs none, because requests wait for it while it starts.
	n.engines.RefreshAttached(ctx)
	n.publishView()
	return n, nil
}

// openEngines creates the node's engines, the guard of its fallback providers and the runner of split models. Run starts them.
func (n *Node) openEngines() (err error) {
	n.manifests = &manifestwatch.Watch{Notify: n.computer.Machine.WatchFolder, Log: n.log}
	n.engines, err = engine.OpenSet(n.cfg.Engine, n.cfg.Engines, engine.Deps{
		Log:          n.log,
		Network:      n.computer.Network,
		Runners:      n.computer.Commands,
		DataDir:      n.cfg.Node.DataDir,
		Environ:      os.Environ(),
		Changed:      n.engineChanged,
		Hidden:       isTemporaryName,
		Manifests:    n.manifests,
		SavesIn:      n.cacheDataDir(),
		Answered:     func(r engine.Response) { n.signals.NoteResponse(signals.Response(r)) },
		OtherCluster: func(h http.Header) error { return fallback.CheckOther(n.View(), h) },
	})
	if err != nil {
		return err
	}
	n.engine = n.engines.Main()

	n.fallbacks = fallback.Open(fallback.Deps{
		Log:      n.log,
		File:     filepath.Join(n.cfg.Node.DataDir, datadir.Ledger, "reserves.json"),
		Engines:  n.engines,
		Fallback: n.engines.Fallback,
		Changed:  n.invalidateView,
	})

	n.split = n.newSplit()
	n.engines.AddSplit(n.split)
	return nil
}

// openMesh loads the node's identity, and binds the ports for other nodes if the configuration calls for them. Otherwise the
// Member does so when it needs them.
func (n *Node) openMesh() error {
	key, err := mesh.LoadIdentity(filepath.Join(n.cfg.Node.DataDir, member.IdentityFile))
	if err != nil {
		return err
	}
	n.id, err = mesh.NodeID(key)
	if err != nil {
		return err
	}
	n.sessions, err = n.newSessions(key)
	if err != nil {
		return err
	}

	n.meshHost, err = mesh.New(n.cfg.P2P.Config, key, n.log, mesh.Deps{
		Network:      n.computer.Network,
		Admit:        n.member.Admit,
		Name:         n.cfg.Node.Name,
		Found:        n.peerDiscovered,
		AddrsChanged: n.invalidateView,
	})
	if err != nil {
		return err
	}
	if n.cfg.ExpectsPeers() {
		if err := n.meshHost.OpenPort(); err != nil {
			return err
		}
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

// WatchConfigFile makes the node reload its configuration file when the file changes, and on request. It must be called before Run.
func (n *Node) WatchConfigFile(f settings.File) { n.settings.Follow(f) }

package ordinary

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"os"
	"reflect"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/fstest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/shirou/gopsutil/v4/sensors"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/config"
	"github.com/ollamamax/ollamamax/internal/engine"
	"github.com/ollamamax/ollamamax/internal/fault/health"
	"github.com/ollamamax/ollamamax/internal/fault/signals"
	"github.com/ollamamax/ollamamax/internal/gateway"
	"github.com/ollamamax/ollamamax/internal/gateway/local"
	"github.com/ollamamax/ollamamax/internal/netx"
	"github.com/ollamamax/ollamamax/internal/netx/httppool"
	"github.com/ollamamax/ollamamax/internal/netx/memnet"
	"github.com/ollamamax/ollamamax/internal/schedule"
)

// machine is a node like those of internal/node, but without Raft, and with pipes instead of sockets.
type machine struct {
	id        cluster.NodeID
	engine    *engine.Engine
	scheduler *schedule.Scheduler
	gateway   *gateway.Gateway
	engines   *local.Engines
	day       *day
	all       []*machine
	api, mesh *memoryListener // where clients and the other nodes connect
	peers     *httppool.Transport
	view      atomic.Pointer[cluster.View]
	changed   chan struct{}

	mu     sync.Mutex // guards rebuild
	health *health.Detector

	signals *signals.Watch
	dead    []string // machines that were called dead, though they were not off

	isUnplugged atomic.Bool // cuts the last machine off, apart from the day's plan
}

// openCluster starts a node for each engine, and returns a function that stops them all.
func openCluster(t *testing.T, d *day, engines []*memoryListener) ([]*machine, func()) {
	all := make([]*machine, len(engines))
	for i := range all {
		all[i] = &machine{id: cluster.NodeID('a' + rune(i)), all: all, api: newMemoryListener(), mesh: newMemoryListener(), changed: make(chan struct{}, 1), day: d}
		all[i].health = health.New(health.Deps{Log: slog.New(slog.DiscardHandler), Changed: all[i].notifyChange})
	}
	for i, m := range all {
		m.open(t, engines[i])
	}
	for _, m := range all {
		m.rebuild()
	}
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	var closers []func()
	for _, m := range all {
		running.Go(func() { _ = m.engine.Run(ctx) }) // ends with ctx
		running.Go(func() { m.keepView(ctx) })
		running.Go(func() { m.health.Run(ctx) })
		running.Go(func() { m.gateway.Run(ctx) })
		running.Go(func() { m.engines.Run(ctx) })
		running.Go(func() { m.signals.Run(ctx) })
		clients, peers := http.NewServeMux(), http.NewServeMux()
		m.gateway.Register(clients)
		m.gateway.RegisterPeerRoutes(peers)
		closers = append(closers, m.api.serve(clients), m.mesh.serve(peers))
	}
	return all, func() {
		for _, stop := range closers {
			stop()
		}
		cancel()
		running.Wait()
		for _, m := range all {
			m.peers.CloseIdleConnections()
		}
	}
}

// open creates the components of a node and connects them, like Node.openAPI.
func (m *machine) open(t *testing.T, beside *memoryListener) {
	cfg := config.Default()
	log := slog.New(slog.DiscardHandler)
	if os.Getenv("ORDINARY_LOG") != "" {
		log = slog.New(slog.NewTextHandler(t.Output(), &slog.HandlerOptions{Level: slog.LevelDebug})).With("node", m.id)
	}
	var err error
	m.engine, err = engine.New(cfg.Engine, engine.Deps{Log: log, DataDir: t.TempDir(), Changed: m.notifyChange, Answered: func(a engine.Response) { m.signals.NoteResponse(signals.Response(a)) }})
	if err != nil {
		t.Fatal(err)
	}
	m.signals = m.watch(t)
	connect(m.engine, beside)
	m.peers = httppool.New(httppool.Config{Dial: m.dial})
	m.scheduler, err = schedule.New(cfg.Schedule.Config, cfg.Gateway.Queue, schedule.Deps{
		View: m.view.Load, Busy: func(string) int { return m.engine.Busy() }, Freed: m.announceSlots, Lifetime: t.Context,
		Gauges: func(ctx context.Context, _ string) (cluster.Gauges, error) { return m.engine.Gauges(ctx) },
	})
	if err != nil {
		t.Fatal(err)
	}
	m.engines = local.New(local.Deps{
		Log: log, View: m.view.Load, Engines: m.engine, Own: m.engine, Refresh: m.refresh, Busy: m.engine.Busy, Changed: m.notifyChange,
		MayBeLoading: func(context.Context) bool { return true },
	})
	m.gateway, err = gateway.New(cfg.Gateway.Config, gateway.Deps{
		Log: log, Registry: prometheus.NewRegistry(), View: m.view.Load, Engines: m.engines, Peers: m.peers,
		Scheduler: m.scheduler, Waiting: m.scheduler.Waiting, Refresh: m.refresh, Stopping: func() bool { return false },
	})
	if err != nil {
		t.Fatal(err)
	}
}

// watch returns a Watch that fails the test if it finds anything wrong with the engine, which is healthy. The engine may only be as slow as
// the day's slowest request has it.
func (m *machine) watch(t *testing.T) (w *signals.Watch) {
	slowest := time.Second
	for _, a := range m.day.requests {
		slowest = max(slowest, a.every)
	}
	w = signals.New(signals.Deps{
		Engine: func() signals.Engine {
			now := m.engine.Status()
			return signals.Engine{Engine: now.Engine, Loaded: now.Loaded, Busy: !m.engine.Idle()}
		},
		Machine: func() cluster.Machine { return cluster.Machine{} }, Root: fstest.MapFS{}, OpenForWriting: func() error { return nil },
		Temperatures: func(context.Context) ([]sensors.TemperatureStat, error) { return nil, nil },
		Changed: func() {
			for _, s := range w.Symptoms() {
				t.Errorf("node %s tells that something is wrong: %+v", m.id, s)
			}
			for _, p := range w.Paces() {
				if p.Now < min(p.Usual, 1/slowest.Seconds())/2 {
					t.Errorf("node %s tells that its engine is slow: %+v", m.id, p)
				}
			}
		},
	})
	return w
}

// connect makes an engine.Engine use pipes, because a socket would stop the virtual time. It replaces an unexported field.
func connect(e *engine.Engine, to *memoryListener) {
	client := httppool.New(httppool.Config{Dial: func(ctx context.Context, _ string) (net.Conn, error) { return to.dial(ctx) }})
	*(**httppool.Transport)(reflect.ValueOf(e).Elem().FieldByName("client").Addr().UnsafePointer()) = client
}

func (m *machine) notifyChange() {
	select {
	case m.changed <- struct{}{}:
	default:
	}
}

// keepView builds a new View after each change of the engine, and after the heartbeats of the other nodes once a second.
func (m *machine) keepView(ctx context.Context) {
	ticker := time.NewTicker(time.Second)
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-m.changed:
		case <-ticker.C:
			for _, other := range m.all {
				if other != m && !m.cutOff(other) && !other.isLate() {
					m.scheduler.ApplyHeartbeat(other.id, other.engine.Busy(), other.scheduler.Slots())
					m.health.Heard(other.id, false, time.Now())
				}
			}
		}
		m.rebuild()
		m.scheduler.Notify()
	}
}

// announceSlots reports this machine's slots to the others at once.
func (m *machine) announceSlots([]cluster.NodeID) {
	time.AfterFunc(time.Millisecond, func() {
		for _, other := range m.all {
			if other != m && !m.cutOff(other) {
				other.scheduler.ApplyHeartbeat(m.id, m.engine.Busy(), m.scheduler.Slots())
			}
		}
	})
}

func (m *machine) rebuild() {
	m.mu.Lock()
	defer m.mu.Unlock()
	nodes := make([]*cluster.Node, 0, len(m.all))
	for _, other := range m.all {
		status := other.engine.Status()
		beside, condition, why := status.Engine, cluster.Alive, cluster.Reason{}
		if other != m {
			condition, why, _ = m.health.Judge(other.id)
		}
		if condition == cluster.Dead && !m.cutOff(other) && time.Since(m.day.begins.Add(m.day.cutOff.to)).Abs() > time.Second {
			m.dead = append(m.dead, fmt.Sprintf("%s of %s after %v: %s", other.id, m.id, time.Since(m.day.begins), why.Text))
		}
		nodes = append(nodes, &cluster.Node{
			ID: other.id, Name: string(other.id), Condition: condition, Cause: why.Cause, Why: why.Text, State: cluster.Active, LastSeen: time.Now(),
			Engine: &beside,
			Models: slices.Clone(status.Models),
			Loaded: status.Loaded,
			Slots:  cluster.Slots{Busy: other.engine.Busy(), Total: other.engine.Slots()}, Queue: other.scheduler.Length(),
		})
		if condition == cluster.Late {
			nodes[len(nodes)-1].Condition, nodes[len(nodes)-1].IsLate = cluster.Alive, true
		}
		other.engines.Describe(nodes[len(nodes)-1])
	}
	m.view.Store(cluster.NewView(m.id, time.Now(), nodes))
}

// cutOff reports whether the network between two machines is down now.
func (m *machine) cutOff(other *machine) bool {
	last := m.all[len(m.all)-1]
	return (m == last || other == last) && m.outageLeft() > 0
}

// outageLeft returns how much longer the last machine's network is down.
func (m *machine) outageLeft() time.Duration {
	if m.all[len(m.all)-1].isUnplugged.Load() {
		return 2 * time.Hour
	}
	return m.day.left(m.day.cutOff)
}

// isLate reports whether the machine's next heartbeat does not come now. While its disk is busy, one comes every 8 s.
func (m *machine) isLate() bool {
	return m == m.all[0] && m.day.left(m.day.busyDisk) > 0 && time.Since(m.day.begins)/time.Second%8 != 0
}

// dial connects to another node.
func (m *machine) dial(ctx context.Context, addr string) (net.Conn, error) {
	id, _, _ := net.SplitHostPort(addr)
	i := slices.IndexFunc(m.all, func(other *machine) bool { return string(other.id) == id })
	if m.cutOff(m.all[i]) {
		select {
		case <-time.After(dialTimeout):
			return nil, &net.OpError{Op: "dial", Err: os.ErrDeadlineExceeded}
		case <-ctx.Done():
			return nil, &net.OpError{Op: "dial", Err: ctx.Err()}
		}
	}
	conn, err := m.all[i].mesh.dial(ctx)
	if err != nil {
		return nil, err
	}
	return &link{Conn: conn, m: m, to: m.all[i], closed: make(chan struct{})}, nil
}

// dialTimeout is the same as in internal/mesh.
const dialTimeout = 10 * time.Second

// link is a connection between two nodes. It blocks while the network between them is down.
type link struct {
	net.Conn
	m, to  *machine
	once   sync.Once
	closed chan struct{}
}

func (l *link) Read(p []byte) (int, error) {
	n, err := l.Conn.Read(p)
	l.wait()
	return n, err
}

func (l *link) Write(p []byte) (int, error) {
	l.wait()
	return l.Conn.Write(p)
}

func (l *link) wait() {
	if l.m.cutOff(l.to) {
		select {
		case <-time.After(l.m.outageLeft()):
		case <-l.closed:
		}
	}
}

func (l *link) Close() error {
	l.once.Do(func() { close(l.closed) })
	return l.Conn.Close()
}

// refresh updates the engine's status. A peer has updated its own before the end of its response.
func (m *machine) refresh(ctx context.Context, t cluster.Target) {
	n := t.Node
	if n.ID == m.id {
		m.engine.Refresh(ctx)
	}
	m.rebuild()
}

// memoryListener is a listener in memory, and the way to it.
type memoryListener struct {
	net.Listener
	connect netx.DialFunc
}

func newMemoryListener() *memoryListener {
	listener, connect := memnet.Endpoint(80)
	return &memoryListener{listener, connect}
}

func (p *memoryListener) dial(ctx context.Context) (net.Conn, error) { return p.connect(ctx, "", "") }

// serve starts an HTTP server, and returns a function that stops it.
func (p *memoryListener) serve(h http.Handler) (stop func()) {
	server := &http.Server{Handler: h, ErrorLog: slog.NewLogLogger(slog.DiscardHandler, 0)}
	var serving sync.WaitGroup
	serving.Go(func() { _ = server.Serve(p) }) // ends when it is closed
	return func() {
		_ = server.Close() // closes connections in memory
		serving.Wait()
	}
}

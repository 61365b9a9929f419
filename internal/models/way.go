package models

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/atomicfile"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
	"github.com/ollamamax/ollamamax/internal/models/install"
	"github.com/ollamamax/ollamamax/internal/models/manifest"
	"github.com/ollamamax/ollamamax/internal/models/registry"
	"github.com/ollamamax/ollamamax/internal/netx"
)

const (
	// probeTimeout ends a probe to which the engine has not responded; such a probe proves nothing. If packets are
	// dropped, Ollama reports that after 30 s.
	probeTimeout = 2 * time.Minute
	wayEvery     = time.Second // how often the node checks whether its engine is back
	// The pause before a blocked route is tried again. It doubles each time, because each attempt keeps the machine from sleeping.
	firstWayPause = 10 * time.Second
	lastWayPause  = 4 * time.Hour
)

// way finds the address at which the engine reaches the node's registry. Loopback is used until the engine fails there. Then the registry
// listens on every address that may work (its entrances), the engine tries them all, and the first that works stays open.
type way struct {
	log        *slog.Logger
	network    netx.Network
	engineHost string // "": the way is always loopback
	configured netip.AddrPort
	listener   *registry.Listener
	registry   *registry.Registry
	pull       func(context.Context, manifest.Name) error
	survey     func(ctx context.Context, on netx.Network, engineHost string, configured netip.AddrPort) (registry.Surroundings, error)
	changed    func()

	searching chan struct{} // one search at a time
	found     atomic.Pointer[finding]
}

// finding is the result of a search. It is never changed.
type finding struct {
	host     string // as written in a model's name; "": none was found
	shut     func() // closes the entrance of host; may be nil
	apart    bool   // the engine has another loopback than this process
	local    bool   // the engine runs on this machine
	obstacle *cluster.Obstacle
}

// attempt is a host that the engine was asked to reach.
type attempt struct {
	host     string
	entrance registry.Entrance
	shut     func()
	registry.Probe
	failure string // the engine's error if it could not connect; "": it arrived, or the result is unknown
}

// listenRegistry opens the registry on loopback: at the configured address, else at the one saved in file, else at a free one, which it
// saves. On Windows it prefers port 80: see needsPort80.
func listenRegistry(n netx.Network, configured netip.AddrPort, file string) (*registry.Listener, error) {
	if configured.Addr().IsLoopback() {
		l, err := registry.Listen(n, configured)
		if err != nil {
			return nil, fmt.Errorf("listen on models.registry_listen %s: %w: choose another port, or remove the setting", configured, err)
		}
		return l, nil
	}
	data, _ := atomicfile.Read(file) // without it any port will do
	kept, _ := netip.ParseAddrPort(string(data))
	l, err := registry.Listen(n, loopbackAddrs(runtime.GOOS, kept)...)
	if err != nil {
		return nil, fmt.Errorf("listen for this node's engine: %w", err)
	}
	if l.Loopback() == kept {
		return l, nil
	}
	if err := os.WriteFile(file, []byte(l.Loopback().String()), 0o600); err != nil {
		return nil, errors.Join(fmt.Errorf("save the registry's address: %w", err), l.Close())
	}
	return l, nil
}

// loopbackAddrs returns where the registry may listen, the best address first.
func loopbackAddrs(system string, kept netip.AddrPort) (addrs []netip.AddrPort) {
	if system == "windows" {
		addrs = registry.AtPort80()
	}
	if kept.Addr().IsLoopback() && (system != "windows" || kept.Port() == 80) {
		addrs = append([]netip.AddrPort{kept}, addrs...)
	}
	return append(addrs, netip.MustParseAddrPort("127.0.0.1:0"))
}

// hostAt returns a host as it is written in a model's name, which omits the default port 80.
func hostAt(host string, port uint16) string {
	if port == 80 {
		return host
	}
	return net.JoinHostPort(host, strconv.Itoa(int(port)))
}

func (w *way) loopbackHost() string {
	addr := w.listener.Loopback()
	return hostAt(addr.Addr().String(), addr.Port())
}

// now returns the last finding. It never waits.
func (w *way) now() finding {
	if w == nil || w.found.Load() == nil {
		return finding{}
	}
	return *w.found.Load()
}

// blocked returns an error that wraps install.ErrNoWay if the engine is known not to reach the registry.
func (w *way) blocked() error {
	if o := w.now().obstacle; o != nil {
		return fmt.Errorf("%w: %s: %s", install.ErrNoWay, o.Why, o.Remedy)
	}
	return nil
}

// use calls transfer with the registry's host. If the engine fails, and another host works, it calls transfer again with that one.
func (w *way) use(ctx context.Context, transfer func(host string) error) error {
	if err := w.blocked(); err != nil {
		return err
	}
	host := w.host()
	err := transfer(host)
	if !errors.As(err, new(*install.EngineError)) || ctx.Err() != nil {
		return err
	}
	if blocked := w.check(ctx); blocked != nil {
		return blocked
	}
	if next := w.host(); next != host {
		return transfer(next)
	}
	return err
}

func (w *way) host() string {
	if host := w.now().host; host != "" {
		return host
	}
	return w.loopbackHost()
}

// check tests the current route, and searches for another one if it fails. It returns the result of blocked.
func (w *way) check(ctx context.Context) error {
	w.exclusively(ctx, func() {
		if w.blocked() == nil { // else another search has just failed
			w.search(ctx)
		}
	})
	return w.blocked()
}

func (w *way) exclusively(ctx context.Context, search func()) {
	if w == nil || w.engineHost == "" {
		return
	}
	select {
	case w.searching <- struct{}{}:
		defer func() { <-w.searching }()
		search()
	case <-ctx.Done():
	}
}

// keep tests the route before any model is transferred, so that the cluster and the operator learn of an obstacle early. It tests when the
// engine has started and loopback may not work, and repeatedly while the route is blocked.
func (w *way) keep(ctx context.Context, isReady func() bool) {
	var wasReady bool
	var pause time.Duration
	var again time.Time
	ticker := periodic.NewTicker(ctx, wayEvery)
	defer ticker.Stop()
	for ok := w.engineHost != ""; ok; ok = ticker.Wait(ctx) {
		ready := isReady()
		started := ready && !wasReady
		if wasReady = ready; started || w.blocked() == nil {
			pause, again = firstWayPause, time.Now().Add(firstWayPause)
		}
		if (started && w.inDoubt()) || (ready && time.Now().After(again)) {
			w.exclusively(ctx, func() { w.search(ctx) })
			again, pause = time.Now().Add(pause), min(2*pause, lastWayPause)
		}
	}
}

// inDoubt reports whether anything suggests that the engine cannot use the registry on loopback.
func (w *way) inDoubt() bool {
	addr, _ := netip.ParseAddr(w.engineHost)
	elsewhere := !addr.IsLoopback() && w.engineHost != "localhost"
	lacksPort80 := runtime.GOOS == "windows" && w.listener.Loopback().Port() != 80
	return w.now().apart || elsewhere || lacksPort80 || registry.HasContainers(w.network)
}

// search tries loopback, then the last route that worked, and then all entrances. If the engine gives no clear result, nothing changes.
func (w *way) search(ctx context.Context) {
	near := w.try(ctx, attempt{host: w.loopbackHost()})
	if near.Arrived {
		w.closeEntrance()
		w.settle(finding{host: near.host, local: true, obstacle: needsPort80(near)})
		return
	}
	if !strings.Contains(near.failure, near.host) { // an engine that could not connect quotes the URL
		return
	}
	if host := w.host(); host != near.host && w.try(ctx, attempt{host: host}).failure == "" {
		return
	}
	around, err := w.survey(ctx, w.network, w.engineHost, w.configured)
	if err != nil {
		w.log.Warn("cannot find a network route from the engine to this node", "err", err)
		return
	}
	w.closeEntrance()
	tried := w.tryAll(ctx, around.Entrances)
	found := finding{apart: true, local: around.Local}
	var best attempt
	if i := slices.IndexFunc(tried, func(a attempt) bool { return a.Arrived }); i >= 0 {
		best = tried[i]
		found.host, found.shut, found.obstacle = best.host, best.shut, needsPort80(best)
	} else {
		found.obstacle = obstacleOf(around, w.configured, tried)
	}
	for _, a := range tried {
		if a.shut != nil && a.entrance.Addr != best.entrance.Addr {
			a.shut()
		}
	}
	w.settle(found)
}

func (w *way) closeEntrance() {
	if shut := w.now().shut; shut != nil {
		shut()
	}
}

// tryAll opens the entrances, and makes the engine try them all at once. It returns when one works, or all have failed.
func (w *way) tryAll(ctx context.Context, entrances []registry.Entrance) (all []attempt) {
	for _, e := range entrances {
		addr, shut, err := w.listener.Open(ctx, e)
		if err != nil {
			all = append(all, attempt{entrance: e, failure: err.Error()})
			continue
		}
		e.Addr = addr
		if !addr.Addr().IsLoopback() {
			all = append(all, attempt{host: hostAt(addr.Addr().String(), addr.Port()), entrance: e, shut: shut})
		}
		for _, name := range e.Names {
			all = append(all, attempt{host: hostAt(name, addr.Port()), entrance: e, shut: shut})
		}
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var tries sync.WaitGroup
	for i, a := range all {
		if a.host == "" {
			continue
		}
		tries.Go(func() {
			if all[i] = w.try(ctx, a); all[i].Arrived {
				cancel()
			}
		})
	}
	tries.Wait()
	return all
}

// try makes the engine send one request to a host.
func (w *way) try(ctx context.Context, a attempt) attempt {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	var err error
	a.Probe = w.registry.Probe(a.host, func(name manifest.Name) { err = w.pull(ctx, name) })
	if said := new(install.EngineError); !a.Arrived && errors.As(err, &said) && said.Began() {
		a.failure = said.Text
	}
	w.log.Debug("the engine tried to reach this node", "host", a.host, "arrived", a.Arrived, "err", err)
	return a
}

// settle publishes a finding.
func (w *way) settle(found finding) {
	was := w.now()
	w.found.Store(&found)
	switch o := found.obstacle; {
	case o != nil && (was.obstacle == nil || *was.obstacle != *o):
		w.log.Warn("models cannot be replicated to or from this node's engine", "why", o.Why, "remedy", o.Remedy)
	case found.apart && found.host != "" && found.host != was.host:
		w.log.Info("the engine runs in a separate network and can reach this node", "at", found.host)
	}
	w.changed()
}

package models

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"os"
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
	probeTimeout   = 2 * time.Minute
	routePollEvery = time.Second // how often the node checks whether its engine is back
	// The pause before a blocked route is tried again. It doubles each time, because each attempt keeps the machine from sleeping.
	firstRoutePause = 10 * time.Second
	maxRoutePause   = 4 * time.Hour
)

// defaultHTTPPort is the port that a model's name need not spell out.
const defaultHTTPPort = 80

// routeFinder finds the address at which the engine reaches the node's internal registry, from which it pulls its models. Loopback is
// used until the engine fails there, as it does in a container. Then the registry listens on every address that may work (its entrances),
// the engine tries them all, and the first that works stays open.
type routeFinder struct {
	log        *slog.Logger
	network    netx.Network
	engineHost string         // "" if the route is always loopback
	configured netip.AddrPort // models.registry_listen, if it is set
	listener   *registry.Listener
	registry   *registry.Registry

	// pull has the engine request a model, as a probe.
	pull func(context.Context, manifest.Name) error
	// survey inspects the machine's networks, and lists the possible entrances.
	survey func(ctx context.Context, on netx.Network, engineHost string, configured netip.AddrPort) (registry.Surroundings, error)
	// changed is called when a search has a result.
	changed func()
	// refusesPorts reports whether the engine cannot store a model whose host has a port.
	refusesPorts func() bool

	searching chan struct{} // one search at a time
	found     atomic.Pointer[searchResult]
}

// searchResult is the route that a search has found, or the obstacle. It is never changed.
type searchResult struct {
	host          string // as written in a model's name; "" if none was found
	closeEntrance func() // closes the entrance of host; may be nil
	isolated      bool   // the engine has another loopback than this process
	local         bool   // the engine runs on this machine
	obstacle      *cluster.Obstacle
}

// attempt is a host that the engine was asked to reach.
type attempt struct {
	host          string
	entrance      registry.Entrance
	closeEntrance func()
	arrived       bool   // the engine's request has reached the registry
	failure       string // the engine's error if it could not connect; "" if it arrived, or the result is unknown
}

// listenRegistry opens the registry on loopback: at the configured address, else at the one saved in file, else at a free one, which it
// saves.
func listenRegistry(n netx.Network, configured netip.AddrPort, file string) (*registry.Listener, error) {
	if configured.Addr().IsLoopback() {
		l, err := registry.Listen(n, configured)
		if err != nil {
			return nil, fmt.Errorf("listen on models.registry_listen %s: %w: choose another port, or remove the setting", configured, err)
		}
		return l, nil
	}

	// If the file cannot be read, any port will do.
	data, _ := atomicfile.Read(file)
	saved, _ := netip.ParseAddrPort(string(data))
	addrs := []netip.AddrPort{netip.MustParseAddrPort("127.0.0.1:0")}
	if saved.Addr().IsLoopback() {
		addrs = slices.Insert(addrs, 0, saved)
	}
	l, err := registry.Listen(n, addrs...)
	if err != nil {
		return nil, fmt.Errorf("listen for this node's engine: %w", err)
	}

	if l.Loopback() == saved {
		return l, nil
	}
	if err := os.WriteFile(file, []byte(l.Loopback().String()), 0o600); err != nil {
		return nil, errors.Join(fmt.Errorf("save the registry's address: %w", err), l.Close())
	}
	return l, nil
}

// hostAt returns a host as it is written in a model's name, which omits the default port 80.
func hostAt(host string, port uint16) string {
	if port == defaultHTTPPort {
		return host
	}
	return net.JoinHostPort(host, strconv.Itoa(int(port)))
}

func (f *routeFinder) loopbackHost() string {
	addr := f.listener.Loopback()
	return hostAt(addr.Addr().String(), addr.Port())
}

// current returns the result of the last search. It never waits.
func (f *routeFinder) current() searchResult {
	if f == nil || f.found.Load() == nil {
		return searchResult{}
	}
	return *f.found.Load()
}

// obstacle returns why the engine cannot use the registry, or nil if nothing is known to keep it from that.
func (f *routeFinder) obstacle() *cluster.Obstacle {
	if f != nil && f.refusesPorts() && strings.Contains(f.host(), ":") {
		return &outdatedOnWindows
	}
	return f.current().obstacle
}

// blocked returns an error that wraps install.ErrNoWay if there is an obstacle.
func (f *routeFinder) blocked() error {
	if o := f.obstacle(); o != nil {
		return fmt.Errorf("%w: %s: %s", install.ErrNoWay, o.Why, o.Remedy)
	}
	return nil
}

// use calls transfer with the registry's host. If the engine fails, and another host works, it calls transfer again with that one.
func (f *routeFinder) use(ctx context.Context, transfer func(host string) error) error {
	if err := f.blocked(); err != nil {
		return err
	}

	host := f.host()
	err := transfer(host)
	if !errors.As(err, new(*install.EngineError)) || ctx.Err() != nil {
		return err
	}

	if blocked := f.check(ctx); blocked != nil {
		return blocked
	}
	if next := f.host(); next != host {
		return transfer(next)
	}
	return err
}

func (f *routeFinder) host() string {
	if host := f.current().host; host != "" {
		return host
	}
	return f.loopbackHost()
}

// check tests the current route, and searches for another one if it fails. It returns the result of blocked.
func (f *routeFinder) check(ctx context.Context) error {
	f.exclusively(ctx, func() {
		// If the route is blocked, another search has just failed.
		if f.blocked() == nil {
			f.search(ctx)
		}
	})
	return f.blocked()
}

// exclusively calls search when no other search is running. It does nothing if the route is always loopback.
func (f *routeFinder) exclusively(ctx context.Context, search func()) {
	if f == nil || f.engineHost == "" {
		return
	}

	select {
	case f.searching <- struct{}{}:
		defer func() { <-f.searching }()
		search()
	case <-ctx.Done():
	}
}

// monitor tests the route before any model is transferred, so that the cluster and the operator learn of an obstacle early. It tests when
// the engine has started and loopback may not work, and repeatedly while the route is blocked.
func (f *routeFinder) monitor(ctx context.Context, isReady func() bool) {
	if f.engineHost == "" {
		return
	}
	ticker := periodic.NewTicker(ctx, routePollEvery)
	defer ticker.Stop()

	var wasReady bool
	var pause time.Duration
	var retryAt time.Time
	for {
		ready := isReady()
		started := ready && !wasReady
		wasReady = ready

		// While the route works, the retry keeps moving into the future, so it becomes due only on a blocked route.
		if started || f.current().obstacle == nil {
			pause = firstRoutePause
			retryAt = time.Now().Add(firstRoutePause)
		}

		needsFirstTest := started && f.loopbackMayFail()
		retryIsDue := ready && time.Now().After(retryAt)
		if needsFirstTest || retryIsDue {
			f.exclusively(ctx, func() { f.search(ctx) })
			retryAt = time.Now().Add(pause)
			pause = min(2*pause, maxRoutePause)
		}

		if !ticker.Wait(ctx) {
			return
		}
	}
}

// loopbackMayFail reports whether anything suggests that the engine cannot use the registry on loopback.
func (f *routeFinder) loopbackMayFail() bool {
	addr, _ := netip.ParseAddr(f.engineHost)
	elsewhere := !addr.IsLoopback() && f.engineHost != "localhost"
	if f.current().isolated || elsewhere {
		return true
	}
	return registry.HasContainers(f.network)
}

// search tries loopback, then the last route that worked, and then all entrances. If the engine gives no clear result, nothing changes.
func (f *routeFinder) search(ctx context.Context) {
	loopback := f.try(ctx, attempt{host: f.loopbackHost()})
	if loopback.arrived {
		f.closeEntrance()
		f.setResult(searchResult{host: loopback.host, local: true})
		return
	}

	// An engine that could not connect quotes the URL. Any other error says nothing about the route.
	if !strings.Contains(loopback.failure, loopback.host) {
		return
	}

	// The last route stays, unless it has clearly failed.
	if host := f.host(); host != loopback.host {
		previous := f.try(ctx, attempt{host: host})
		if previous.failure == "" {
			return
		}
	}

	surroundings, err := f.survey(ctx, f.network, f.engineHost, f.configured)
	if err != nil {
		f.log.Warn("cannot find a network route from the engine to this node", "err", err)
		return
	}
	f.closeEntrance()
	tried := f.tryAll(ctx, surroundings.Entrances)

	found := searchResult{isolated: true, local: surroundings.Local}
	var best attempt
	if i := slices.IndexFunc(tried, func(a attempt) bool { return a.arrived }); i >= 0 {
		best = tried[i]
		found.host = best.host
		found.closeEntrance = best.closeEntrance
	} else {
		found.obstacle = obstacleOf(surroundings, f.configured, tried)
	}

	// Only the entrance that works stays open.
	for _, a := range tried {
		if a.closeEntrance != nil && a.entrance.Addr != best.entrance.Addr {
			a.closeEntrance()
		}
	}
	f.setResult(found)
}

func (f *routeFinder) closeEntrance() {
	if closeEntrance := f.current().closeEntrance; closeEntrance != nil {
		closeEntrance()
	}
}

// tryAll opens the entrances, and makes the engine try them all at once. It returns when one works, or all have failed.
func (f *routeFinder) tryAll(ctx context.Context, entrances []registry.Entrance) (all []attempt) {
	for _, e := range entrances {
		addr, closeEntrance, err := f.listener.Open(ctx, e)
		if err != nil {
			all = append(all, attempt{entrance: e, failure: err.Error()})
			continue
		}

		e.Addr = addr
		if !addr.Addr().IsLoopback() {
			all = append(all, attempt{host: hostAt(addr.Addr().String(), addr.Port()), entrance: e, closeEntrance: closeEntrance})
		}
		for _, name := range e.Names {
			all = append(all, attempt{host: hostAt(name, addr.Port()), entrance: e, closeEntrance: closeEntrance})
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
			all[i] = f.try(ctx, a)
			if all[i].arrived {
				cancel()
			}
		})
	}
	tries.Wait()
	return all
}

// try makes the engine send one request to a host.
func (f *routeFinder) try(ctx context.Context, a attempt) attempt {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()

	var err error
	a.arrived = f.registry.Probe(a.host, func(name manifest.Name) { err = f.pull(ctx, name) })

	// Only the error of a pull that the engine has really begun shows that it could not connect.
	engineErr, isEngineErr := errors.AsType[*install.EngineError](err)
	if !a.arrived && isEngineErr && engineErr.Began() {
		a.failure = engineErr.Text
	}
	f.log.Debug("the engine tried to reach this node", "host", a.host, "arrived", a.arrived, "err", err)
	return a
}

// setResult stores the result of a search, and logs it if it is new.
func (f *routeFinder) setResult(found searchResult) {
	previous := f.current()
	f.found.Store(&found)

	obstacle := found.obstacle
	isNewObstacle := obstacle != nil && (previous.obstacle == nil || *previous.obstacle != *obstacle)
	isNewHost := found.host != "" && found.host != previous.host
	switch {
	case isNewObstacle:
		f.log.Warn("models cannot be replicated to or from this node's engine", "why", obstacle.Why, "remedy", obstacle.Remedy)
	case found.isolated && isNewHost:
		f.log.Info("the engine runs in a separate network and can reach this node", "at", found.host)
	}
	f.changed()
}

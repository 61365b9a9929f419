package models

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/models/install"
	"github.com/ollamamax/ollamamax/internal/models/manifest"
	"github.com/ollamamax/ollamamax/internal/models/registry"
	"github.com/ollamamax/ollamamax/internal/netx"
)

// What a probe meets, besides the text of an Ollama's error.
const (
	arrives = "arrives"
	hangs   = "hangs"
	refused = `pull model manifest: Get "http://HOST/v2/omx/m/manifests/omx": dial tcp HOST: connect: connection refused`
	proxied = `pull model manifest: 503: <html>The requested URL could not be retrieved</html>`
)

// pretendWay returns a way whose engine sends nothing: meets says what happens to a probe of a host.
func pretendWay(t *testing.T, listener *registry.Listener, meets func(host string) string, names ...string) *routeFinder {
	w := &routeFinder{
		network: netx.System{},
		log:     slog.New(slog.DiscardHandler), engineHost: "127.0.0.1", listener: listener, changed: func() {}, searching: make(chan struct{}, 1),
		registry: registry.New(registry.Default(), registry.Deps{Secret: manifest.NewSecret()}),

		refusesPorts: func() bool { return false },
	}
	w.survey = func(context.Context, netx.Network, string, netip.AddrPort) (registry.Surroundings, error) {
		s := registry.Surroundings{Local: true, Own: netip.MustParseAddr("192.168.1.5")}
		if len(names) > 0 {
			s.Entrances = []registry.Entrance{{Addr: netip.MustParseAddrPort("127.0.0.1:0"), Names: names}}
		}
		return s, nil
	}
	w.pull = func(ctx context.Context, name manifest.Name) error {
		host, _, _ := strings.Cut(name.Host, ":")
		text := meets(host)
		switch text {
		case hangs:
			<-ctx.Done()
			return ctx.Err()
		case arrives:
			req := httptest.NewRequest(http.MethodGet, fmt.Sprintf("/v2/%s/%s/manifests/omx", name.Namespace, name.Model), nil)
			w.registry.ServeHTTP(httptest.NewRecorder(), req)
		}
		return &install.EngineError{Route: "/api/pull", Status: http.StatusOK, Text: strings.ReplaceAll(text, "HOST", name.Host)}
	}
	return w
}

func loopbackListener(t *testing.T) *registry.Listener {
	listener, err := registry.Listen(netx.System{}, netip.MustParseAddrPort("127.0.0.1:0"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { listener.Close() })
	return listener
}

func TestTheWayIsFoundByTrying(t *testing.T) {
	for what, c := range map[string]struct {
		loopback, a, b string
		host           string
		cause          cluster.Cause
		line           string
	}{
		"beside the node":            {loopback: arrives, host: "127.0.0.1"},
		"one way of two":             {loopback: refused, a: hangs, b: arrives, host: "b"},
		"no way":                     {loopback: refused, a: refused, b: refused, cause: cluster.CauseNoEntrance, line: "listen: 192.168.1.5:11437"},
		"a proxy":                    {loopback: refused, a: proxied, b: proxied, cause: cluster.CauseEngineProxy, line: "NO_PROXY=a,b"},
		"another fault of an engine": {loopback: "no space left on device", a: arrives, host: "127.0.0.1"},
	} {
		meets := map[string]string{"127.0.0.1": c.loopback, "a": c.a, "b": c.b}
		w := pretendWay(t, loopbackListener(t), func(host string) string { return meets[host] }, "a", "b")
		var last string
		err := w.use(t.Context(), func(host string) error {
			last, _, _ = strings.Cut(host, ":")
			return &install.EngineError{Status: http.StatusOK}
		})
		o := w.current().obstacle
		if c.cause == "" && (o != nil || last != c.host) {
			t.Errorf("%s: used %s, obstacle %v", what, last, o)
		}
		if c.cause != "" && (!errors.Is(err, install.ErrNoWay) || o.Cause != c.cause || !strings.Contains(o.Remedy, c.line)) {
			t.Errorf("%s: %v, obstacle %v", what, err, o)
		}
	}
}

// A repair deletes models once check has succeeded.
func TestAnEngineThatRefusesPortsIsBlockedUntilItIsUpdated(t *testing.T) {
	isOutdated := true
	w := pretendWay(t, loopbackListener(t), func(string) string { return arrives })
	w.refusesPorts = func() bool { return isOutdated }
	if err := w.check(t.Context()); !errors.Is(err, install.ErrNoWay) || w.obstacle().Cause != cluster.CauseOldEngine {
		t.Errorf("got %v, want the obstacle of an outdated Ollama", err)
	}

	isOutdated = false
	if err := w.check(t.Context()); err != nil {
		t.Errorf("got %v after the update, want no obstacle", err)
	}
}

func TestAWayThatWorksIsNotProbed(t *testing.T) {
	w := pretendWay(t, loopbackListener(t), func(host string) string { t.Errorf("%s was probed", host); return arrives })
	if err := w.use(t.Context(), func(string) error { return nil }); err != nil {
		t.Error(err)
	}
}

func TestASlowEngineKeepsItsWay(t *testing.T) {
	listener := loopbackListener(t)
	synctest.Test(t, func(t *testing.T) {
		for _, loopback := range []string{hangs, refused} {
			w := pretendWay(t, listener, func(host string) string { return map[string]string{"127.0.0.1": loopback, "a": hangs}[host] })
			w.found.Store(&searchResult{host: "a:1", isolated: true, closeEntrance: func() { t.Error("the entrance was closed") }})
			if err := w.check(t.Context()); err != nil || w.host() != "a:1" {
				t.Errorf("%v; the way is %s", err, w.host())
			}
		}
	})
}

func TestABlockedWayIsTriedAgainSeldomAndWhenTheEngineIsBack(t *testing.T) {
	listener := loopbackListener(t)
	synctest.Test(t, func(t *testing.T) {
		var probes atomic.Int32
		var down, mended atomic.Bool
		w := pretendWay(t, listener, func(string) string {
			probes.Add(1)
			return map[bool]string{false: refused, true: arrives}[mended.Load()]
		})
		w.engineHost = "nas"
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		go w.monitor(ctx, func() bool { return !down.Load() })
		time.Sleep(time.Hour)
		if n := probes.Load(); w.blocked() == nil || n < 5 || n > 12 {
			t.Errorf("%d probes in an hour; %v", n, w.blocked())
		}
		down.Store(true)
		time.Sleep(3 * routePollEvery)
		mended.Store(true)
		down.Store(false)
		time.Sleep(3 * routePollEvery)
		if err := w.blocked(); err != nil {
			t.Error(err)
		}
	})
}

func TestAFirewallsRemedyNamesTheBridgeAndThePort(t *testing.T) {
	entrance := registry.Entrance{Addr: netip.MustParseAddrPort("172.17.0.1:11437"), Device: "docker0"}
	dropped := `pull model manifest: Get "http://172.17.0.1:11437/v2/omx/m/manifests/omx": dial tcp 172.17.0.1:11437: i/o timeout`
	tried := []attempt{{host: entrance.Addr.String(), entrance: entrance, failure: dropped}}
	o := obstacleOf(registry.Surroundings{Local: true}, netip.AddrPort{}, tried)
	if o == nil || o.Cause != cluster.CauseFirewall || !strings.Contains(o.Remedy, "ufw allow in on docker0 to any port 11437 proto tcp") {
		t.Errorf("the obstacle is %v", o)
	}
	if o := obstacleOf(registry.Surroundings{Local: true}, netip.AddrPort{}, append(tried, attempt{host: "silent:1"})); o != nil {
		t.Errorf("an attempt without an answer counts as failed: %v", o)
	}
}

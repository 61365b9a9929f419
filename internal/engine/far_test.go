package engine

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strings"
	"testing"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
)

// knowing returns a lookUp that gives one address for every name, or none for "".
func knowing(addr string) func(context.Context, string, string) ([]netip.Addr, error) {
	return func(context.Context, string, string) ([]netip.Addr, error) {
		if addr == "" {
			return nil, errors.New("no such host")
		}
		return []netip.Addr{netip.MustParseAddr(addr)}, nil
	}
}

// tunnelTo is a proxy that connects everybody to one address.
func tunnelTo(addr string) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		far, err := net.Dial("tcp", addr)
		if err != nil {
			return
		}
		near, _, _ := http.NewResponseController(w).Hijack()
		_, _ = io.WriteString(near, "HTTP/1.1 200 OK\r\n\r\n")
		go func() { _, _ = io.Copy(far, near); far.Close() }()
		_, _ = io.Copy(near, far)
		near.Close()
	}
}

func TestAHostedServiceIsReachedAtItsPathThroughTheProxy(t *testing.T) {
	for _, path := range []string{"/api/v1", "/v1beta/openai"} {
		list := map[string]string{path + "/models": listOf(`{"id":"m"}`)}
		service := httptest.NewTLSServer(product{gets: list, posts: []string{path + "/chat/completions"}})
		defer service.Close()
		proxy := newBox(t, tunnelTo(service.Listener.Addr().String()))
		for name, value := range map[string]string{"HTTPS_PROXY": proxy.URL, "https_proxy": proxy.URL, "NO_PROXY": "", "no_proxy": ""} {
			t.Setenv(name, value)
		}
		e := added(t, Config{URL: "https://example.com" + path + "/"}, Deps{}) // the name in httptest's certificate
		e.lookupIP, e.transport.TLSClientConfig = knowing(""), service.Client().Transport.(*http.Transport).TLSClientConfig
		e.transport.DialContext = func(_ context.Context, network, addr string) (net.Conn, error) {
			if addr != proxy.Listener.Addr().String() {
				return nil, errors.New("only the proxy leads out")
			}
			return net.Dial(network, addr)
		}
		if got := probedStatus(t, e); got.Engine.Condition != cluster.EngineReady || len(got.Models) != 1 || len(got.Engine.Routes) != 1 {
			t.Fatalf("%s: %+v", path, got)
		}
		r, _ := http.NewRequestWithContext(t.Context(), http.MethodPost, "http://engine"+dialect.ChatCompletionsRoute, strings.NewReader("{}"))
		resp, err := e.RoundTrip(r)
		if err != nil {
			t.Fatal(err)
		}
		resp.Body.Close()
		if resp.StatusCode != http.StatusBadRequest || e.probeEvery() != internetProbeEvery {
			t.Errorf("%s: a prompt gets %d; the service is asked every %d s", path, resp.StatusCode, e.probeEvery())
		}
		e.closeIdle()
		proxy.Close()
		if got := probedStatus(t, e).Engine; got.Cause != cluster.CauseOther || !strings.Contains(got.Why, "HTTPS_PROXY") {
			t.Errorf("without the proxy: %+v", got)
		}
	}
}

func TestAnEngineInTheOwnNetworkNeedsNoProxy(t *testing.T) {
	t.Setenv("HTTPS_PROXY", "http://proxy.invalid")
	t.Setenv("HTTP_PROXY", "http://proxy.invalid")
	for address, known := range map[string]string{
		"https://192.168.1.5": "", "https://[fd00::5]:8443": "", "https://100.101.1.5": "", "https://box": "", "https://Box.Local": "",
		"https://gpu.example.com": "10.0.0.5", "http://gpu.example.com": "203.0.113.5",
	} {
		e := added(t, Config{URL: address}, Deps{}) // nothing is sent
		e.lookupIP = knowing(known)
		e.detectInternet(t.Context())
		if proxy, err := e.transport.Proxy(&http.Request{URL: e.baseURL.Load()}); proxy != nil || err != nil || e.onInternet.Load() {
			t.Errorf("%s: %v, %v", address, proxy, err)
		}
	}
}

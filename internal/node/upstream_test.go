package node

import (
	"crypto/tls"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"

	"github.com/ollamamax/ollamamax/internal/netx/memnet"
)

// HTTP/2 would put all ranges of a download on one connection.
func TestRegistriesAreAskedOverHTTP1(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := memnet.New()
		listener, err := network.AddHost("example.com").Listen("tcp", ":443") // the name in httptest's certificate
		if err != nil {
			t.Fatal(err)
		}
		registry := &httptest.Server{Listener: listener, Config: &http.Server{Handler: http.NotFoundHandler()}, EnableHTTP2: true}
		registry.StartTLS()
		defer registry.Close()
		transport := (&Node{computer: Host{Network: network.AddHost("a")}}).upstreamTransport().(*http.Transport)
		defer transport.CloseIdleConnections()
		transport.Proxy = nil // this network has none, whatever the environment says
		transport.TLSClientConfig = &tls.Config{RootCAs: registry.Client().Transport.(*http.Transport).TLSClientConfig.RootCAs}
		resp, err := (&http.Client{Transport: transport}).Get("https://example.com")
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		if resp.ProtoMajor != 1 {
			t.Errorf("the registry was asked over %s", resp.Proto)
		}
	})
}

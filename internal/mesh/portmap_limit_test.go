package mesh

import (
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/huin/goupnp"
	"github.com/huin/goupnp/soap"
	natpmp "github.com/jackpal/go-nat-pmp"
)

func TestOnlyTheGatewaysDescriptionIsFetched(t *testing.T) {
	var requests atomic.Int32
	server := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { requests.Add(1) }))
	defer server.Close()
	at := &url.URL{Scheme: "http", Host: server.Listener.Addr().String()}
	for gateway, want := range map[string]int32{"192.0.2.1": 0, at.Hostname(): 1} {
		_, err := goupnp.DeviceByURLCtx(onlyFrom(t.Context(), net.ParseIP(gateway)), at)
		if got := requests.Swap(0); got != want {
			t.Errorf("with the gateway %s, the device got %d requests: %v", gateway, got, err)
		}
	}
}

func TestPortZeroOfARouterIsNoMapping(t *testing.T) {
	if _, err := grantedPort(&natpmp.AddPortMappingResult{InternalPort: 11436}); err == nil {
		t.Error("port 0 would be announced")
	}
}

func TestALargeResponseOfARouterIsRefused(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		_, _ = io.WriteString(w, strings.Repeat(" ", maxUPnPResponse)+"<root/>") // the node hangs up
	}))
	defer server.Close()
	at, err := url.Parse(server.URL)
	if err != nil {
		t.Fatal(err)
	}
	_, description := goupnp.DeviceByURLCtx(t.Context(), at)
	_, call := newUPnP("", goupnp.ServiceClient{SOAPClient: soap.NewSOAPClient(*at)}).GetExternalIPAddressCtx(t.Context())
	for _, err := range []error{description, call} {
		if err == nil || !strings.Contains(err.Error(), "limit of 1 MiB") {
			t.Error(err)
		}
	}
}

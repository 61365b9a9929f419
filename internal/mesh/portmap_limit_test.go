package mesh

import (
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"

	"github.com/huin/goupnp"
	"github.com/huin/goupnp/soap"
)

func TestALargeResponseOfARouterIsRefused(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		_, _ = io.WriteString(w, strings.Repeat(" ", maxUPnPAnswer)+"<root/>") // the node hangs up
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

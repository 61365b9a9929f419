package control

import (
	"context"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
)

func TestTheLineForARentedMachineDoesNotOpenItsAPI(t *testing.T) {
	h := newTestAPI(t)
	h.mux, h.view.SelfNode().APIAddr = http.NewServeMux(), "192.168.1.2:11435"
	New(Deps{
		Gatherer: prometheus.NewRegistry(), Now: time.Now,
		View: func() *cluster.View { return h.view }, State: func() *cluster.State { return h.state },
		Addrs: func(context.Context) ([]string, error) { return []string{"/ip4/192.168.1.2/tcp/11436/p2p/alpha"}, nil },
		Apply: func(context.Context, cluster.Command) error { return nil },
		PrepareReverseJoin: func(context.Context, string) (string, func(cluster.JoinToken), error) {
			return "/p2p/alpha", func(cluster.JoinToken) {}, nil
		},
	}).Register(h.mux)
	for body, opens := range map[string]bool{`{}`: true, `{"at":"rented.example"}`: false} {
		var token api.Token
		if w := h.ask(t, "POST", "/api/v1/tokens", body, &token); w.Code != 201 || strings.Contains(token.Command, "--listen") != opens {
			t.Errorf("%s: %d %s", body, w.Code, w.Body)
		}
	}
}

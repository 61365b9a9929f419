package node

import (
	"context"
	"log/slog"
	"strings"
	"testing"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/config"
	"github.com/ollamamax/ollamamax/internal/mesh/dnstest"
)

// hears is a log that calls a function if a reason to wait has a text.
type hears struct {
	text string
	then func()
}

func (h hears) Write(line []byte) (int, error) {
	if strings.Contains(string(line), h.text) {
		h.then()
	}
	return len(line), nil
}

func TestASecretLetsInNeitherAStrangerNorASecondMachineOfOneName(t *testing.T) {
	dns := dnstest.Start(t)
	const secret = "5f0c9a7e31b8d2466ea1c7f903d5b84e"
	settings := func(name, secret string) config.Config {
		cfg := testConfig(t.TempDir(), name, "")
		cfg.Cluster.Secret, cfg.P2P.DNS, cfg.P2P.DNSServer = secret, []string{"_pods._tcp.test."}, dns.Addr
		return cfg
	}
	first := settings("a", secret)
	first.Cluster.Founders = []string{"a"}
	dns.Add("_pods._tcp.test.", "/ip4/127.0.0.1/tcp/9") // nobody is there
	a, _ := openWith(t, first, slog.DiscardHandler)
	dns.Add("_pods._tcp.test.", a.member.Addrs()[0])
	b, stopB := openWith(t, settings("b", secret), slog.DiscardHandler)
	until(t, "that a hears b", func() bool { n := a.View().Node(b.id); return n != nil && !n.LastSeen.IsZero() })

	waits := func(cfg config.Config, why string) {
		ctx, stop := context.WithCancel(t.Context())
		n, err := Open(ctx, cfg, "test", slog.New(slog.NewTextHandler(hears{why, stop}, nil)))
		if stop(); err == nil {
			t.Errorf("%s got in, although: %s", cfg.Node.Name, why)
			_ = n.close()
		}
	}
	waits(settings("c", "0"+secret), "different or missing cluster.secret: 1")
	waits(settings("b", secret), "another node is already named b")
	waits(settings("A", secret), "another node is already named a")

	stopB() // as for a restart
	until(t, "that a misses b", func() bool { return a.View().Node(b.id).Condition == cluster.Dead })
	waits(settings("b", secret), "another node is already named b")
	if state := a.member.State(); len(state.Members) != 2 || state.Admit(b.id) != nil || len(state.Tokens) != 0 {
		t.Errorf("the members are %v, and the tokens %v", state.Members, state.Tokens)
	}
}

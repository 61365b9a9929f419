package node

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/config"
	"github.com/ollamamax/ollamamax/internal/mesh"
	"github.com/ollamamax/ollamamax/internal/mesh/dnstest"
)

// Package mesh measures the strategies alone. Here they share the processor with the start of everything else.
func TestWholeNodesFindEachOtherByEachStrategy(t *testing.T) {
	if os.Getenv("OLLAMAMAX_FIGURES") == "" || runtime.GOOS == "darwin" {
		t.Skip("for `make figures`, with many loopback addresses")
	}
	const size = 31
	nodes, configs := make([]*Node, size), make([]config.Config, size)
	allPairs := func(what string, ok func(n, other *Node) bool) {
		for _, n := range nodes {
			for _, other := range nodes {
				until(t, what, func() bool { return n == other || ok(n, other) })
			}
		}
	}
	alive := func(n, other *Node) bool {
		seen := n.View().Node(other.id)
		return seen != nil && seen.Condition == cluster.Alive && seen.Boot == other.boot
	}
	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	var stops []func()
	token := ""
	for i := range nodes {
		configs[i] = testConfig(t.TempDir(), fmt.Sprint("n", i), token)
		configs[i].Engine.Kind = cluster.NoEngine
		n, stop := openWith(t, configs[i], slog.DiscardHandler)
		if nodes[i], stops = n, append(stops, stop); i == 0 {
			token = newToken(t, n, time.Hour).Text()
		}
	}
	allPairs("a cluster", alive)
	for _, stop := range stops {
		running.Go(stop)
	}
	running.Wait()

	port := strings.Split(nodes[0].View().SelfNode().P2PAddrs[0], "/")[4]
	for round, name := range []string{"rendezvous", "dht", "SRV", "headless", "last-known"} {
		server := dnstest.Start(t)
		for i := range configs {
			if name != "last-known" {
				configs[i].P2P.Listen = []string{fmt.Sprintf("/ip4/127.3.%d.%d/tcp/%s", round, i+1, port)}
			}
			server.Add("_ollamamax._tcp.test.", configs[i].P2P.Listen[0])
			server.Add("pods.test.", configs[i].P2P.Listen[0])
		}
		observer := slices.IndexFunc(nodes, func(n *Node) bool { return n.View().SelfNode().Role == cluster.Observer }) // a leader would spread the addresses
		one := []string{configs[observer].P2P.Listen[0] + "/p2p/" + string(nodes[observer].id)}
		for i, cfg := range configs {
			cfg.Cluster.Join = ""
			cfg.P2P.Discovery = map[string]mesh.Discovery{
				"rendezvous": {Bootstrap: one, Rendezvous: true},
				"dht":        {Bootstrap: one, DHT: true},
				"SRV":        {DNS: []string{"_ollamamax._tcp.test."}, DNSServer: server.Addr},
				"headless":   {DNS: []string{"pods.test."}, DNSServer: server.Addr},
			}[name]
			var err error
			if nodes[i], err = Open(t.Context(), cfg, "test", slog.New(slog.DiscardHandler)); err != nil {
				t.Fatal(err)
			}
		}
		ctx, stop := context.WithCancel(t.Context())
		began := time.Now()
		for _, n := range nodes {
			running.Go(func() {
				if err := n.Run(ctx); err != nil {
					t.Error(err)
				}
			})
		}
		allPairs("connections by "+name, func(n, other *Node) bool { path, _ := n.host.Path(other.id); return path != "" })
		connected := time.Since(began)
		allPairs("all alive by "+name, alive)
		t.Logf("%s: %d nodes connected after %v, all alive after %v", name, size, connected.Round(time.Millisecond), time.Since(began).Round(time.Millisecond))
		stop()
		running.Wait()
	}
}

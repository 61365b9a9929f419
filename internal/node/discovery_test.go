package node_test

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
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
	"github.com/ollamamax/ollamamax/internal/node"
)

// Package mesh measures the strategies alone. Here they share the CPU with the start of everything else. This test measures
// real time, so it runs on the wall clock and on real sockets.
func TestWholeNodesFindEachOtherByEachStrategy(t *testing.T) {
	if os.Getenv("OLLAMAMAX_FIGURES") == "" || runtime.GOOS == "darwin" {
		t.Skip("for `make figures`, with many loopback addresses")
	}
	const size = 31
	nodes, configs := make([]*node.Node, size), make([]config.Config, size)
	allPairs := func(what string, ok func(n, other *node.Node) bool) {
		limit := time.Now().Add(time.Minute)
		for _, n := range nodes {
			for _, other := range nodes {
				for n != other && !ok(n, other) {
					if time.Now().After(limit) {
						t.Fatal("not seen: ", what)
					}
					time.Sleep(5 * time.Millisecond)
				}
			}
		}
	}
	alive := func(n, other *node.Node) bool {
		seen := n.View().Node(other.View().Self)
		return seen != nil && seen.Condition == cluster.Alive && seen.Boot == other.View().SelfNode().Boot
	}
	dir := t.TempDir() // first, so that it is removed after the nodes have stopped
	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	open := func(cfg config.Config) *node.Node {
		n, err := node.Open(t.Context(), cfg, "test", slog.New(slog.DiscardHandler))
		if err != nil {
			t.Fatal(err)
		}
		return n
	}
	run := func(ctx context.Context, n *node.Node) {
		running.Go(func() {
			if err := n.Run(ctx); err != nil {
				t.Error(err)
			}
		})
	}
	ctx, stop := context.WithCancel(t.Context())
	token := ""
	for i := range nodes {
		cfg := config.Default()
		cfg.Node.Name, cfg.Cluster.Join = fmt.Sprint("n", i), token
		cfg.Node.DataDir = filepath.Join(dir, cfg.Node.Name)
		cfg.API.Listen, cfg.Engine.Kind = "127.0.0.1:0", cluster.NoEngine
		cfg.P2P.Listen, cfg.P2P.MDNS = []string{fmt.Sprintf("/ip4/127.1.0.%d/tcp/0", i+1)}, false
		configs[i], nodes[i] = cfg, open(cfg)
		run(ctx, nodes[i])
		if i == 0 {
			token = newToken(t, nodes[0], time.Hour).Text()
		}
	}
	allPairs("a cluster", alive)
	stop()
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
		observer := slices.IndexFunc(nodes, func(n *node.Node) bool { return n.View().SelfNode().Role == cluster.Observer }) // a leader would spread the addresses
		one := []string{configs[observer].P2P.Listen[0] + "/p2p/" + string(nodes[observer].View().Self)}
		for i, cfg := range configs {
			cfg.Cluster.Join = ""
			cfg.P2P.Discovery = map[string]mesh.Discovery{
				"rendezvous": {Bootstrap: one, Rendezvous: true},
				"dht":        {Bootstrap: one, DHT: true},
				"SRV":        {DNS: []string{"_ollamamax._tcp.test."}, DNSServer: server.Addr},
				"headless":   {DNS: []string{"pods.test."}, DNSServer: server.Addr},
			}[name]
			nodes[i] = open(cfg)
		}
		ctx, stop := context.WithCancel(t.Context())
		began := time.Now()
		for _, n := range nodes {
			run(ctx, n)
		}
		allPairs("connections by "+name, func(n, other *node.Node) bool { path, _ := n.Mesh().Path(other.View().Self); return path != "" })
		connected := time.Since(began)
		allPairs("all alive by "+name, alive)
		t.Logf("%s: %d nodes connected after %v, all alive after %v", name, size, connected.Round(time.Millisecond), time.Since(began).Round(time.Millisecond))
		stop()
		running.Wait()
	}
}

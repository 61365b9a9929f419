package node

import (
	"context"
	"net"
	"net/url"
	"os"
	"slices"
	"strings"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/machine"
)

func (n *Node) newMachine(ctx context.Context) *machine.Meter {
	elsewhere := onAnotherHost(n.cfg.Engine.URL)
	return machine.New(ctx, machine.Deps{
		System: machine.ThisSystem(), DataDir: n.cfg.Node.DataDir, ModelsDiskFree: n.models.EngineDiskFree, Changed: n.touch,
		Engine: func() machine.Engine {
			now := n.engine.Status()
			e := machine.Engine{Engine: now.Engine, Models: now.Models, Loaded: now.Loaded, Elsewhere: elsewhere}
			e.Ours = n.cfg.Engine.Command != ""
			return e
		},
	})
}

// counted applies the setting engine.memory to what a machine reports.
func (n *Node) counted(m cluster.Machine) cluster.Machine {
	return machine.Counted(m, int64(n.now.Load().Engine.Memory), n.engine.Status().Loaded)
}

// onAnotherHost tells whether engine.url names another host. It asks no name server, so an alias of this machine counts as another host.
func onAnotherHost(engineURL string) bool {
	u, err := url.Parse(engineURL)
	if err != nil || u.Hostname() == "" {
		return false
	}
	ip := net.ParseIP(u.Hostname())
	if ip == nil {
		own, _ := os.Hostname() // "": only localhost counts
		first, _, _ := strings.Cut(u.Hostname(), ".")
		own, _, _ = strings.Cut(own, ".")
		return !strings.EqualFold(first, "localhost") && !strings.EqualFold(first, own)
	}
	addrs, _ := net.InterfaceAddrs() // nil: only loopback counts
	isOwn := slices.ContainsFunc(addrs, func(a net.Addr) bool {
		network, ok := a.(*net.IPNet)
		return ok && network.IP.Equal(ip)
	})
	return !isOwn && !ip.IsLoopback() && !ip.IsUnspecified()
}

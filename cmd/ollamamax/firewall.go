package main

import (
	"context"
	"net"
	"slices"

	psnet "github.com/shirou/gopsutil/v4/net"
	"github.com/spf13/cobra"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/config"
	"github.com/ollamamax/ollamamax/internal/doctor"
	"github.com/ollamamax/ollamamax/internal/firewall"
	"github.com/ollamamax/ollamamax/internal/netx"
	"github.com/ollamamax/ollamamax/internal/netx/hostaddr"
	"github.com/ollamamax/ollamamax/internal/portkeeper"
	"github.com/ollamamax/ollamamax/internal/setup"
)

// firewallCommand is what an unelevated install or uninstall runs behind Windows' prompt for an administrator's consent. The prompt may
// switch to another account, so the command takes nothing from its user's profile.
func firewallCommand() *cobra.Command {
	var change firewall.Change
	cmd := &cobra.Command{
		Use:    "firewall PROGRAM [PORT...]",
		Short:  "Change the rules of Windows Firewall for install and uninstall",
		Hidden: true,
		Args:   cobra.MinimumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			change.Program = args[0]
			for _, text := range args[1:] {
				port, err := firewall.ParsePort(text)
				if err != nil {
					return usageError{err}
				}
				change.Open = append(change.Open, port)
			}
			return change.Apply(cmd.Context())
		},
	}
	cmd.Flags().BoolVar(&change.Remove, "remove", false, "delete the rules that OllamaMax has added")
	return cmd
}

// examineFirewall checks the rules of Windows Firewall for the installed node, which describes itself as self.
func examineFirewall(ctx context.Context, self *cluster.Node) []doctor.Finding {
	s := thisService()
	state, err := firewall.Read(s.Program)
	if err != nil || !s.Installed() {
		return nil
	}

	found := doctor.Firewall{State: state, IsPerUser: s.IsPerUser()}
	if cfg, err := config.Load(s.Config); err == nil {
		found.Clients = setup.ExposedPorts(cfg)
		// A node that is alone has no addresses, because it does not listen for other nodes.
		if len(self.P2PAddrs) > 0 {
			found.Nodes = setup.NodePorts(cfg)
		}
		return found.Diagnose()
	}

	// Only an administrator can read the service's settings. Others see at least where it listens.
	if addr, isExposed := self.OnNetwork(); isExposed {
		found.Clients = append(found.Clients, firewall.Port{Protocol: firewall.TCP, Number: int(addr.Port())})
	}
	if exposesOllamaPort(ctx) {
		found.Clients = append(found.Clients, setup.TakenFirewallPort())
	}
	return found.Diagnose()
}

// exposesOllamaPort reports whether a node listens on port 11434 of another address than loopback.
func exposesOllamaPort(ctx context.Context) bool {
	// Without the list, nothing is known to be exposed.
	sockets, _ := psnet.ConnectionsWithContext(ctx, "tcp")
	return slices.ContainsFunc(sockets, func(socket psnet.ConnectionStat) bool {
		isListener := socket.Status == "LISTEN" && int(socket.Laddr.Port) == setup.TakenFirewallPort().Number
		if !isListener || setup.IsLoopbackIP(socket.Laddr.IP) {
			return false
		}
		address := hostaddr.Local(net.JoinHostPort(socket.Laddr.IP, netx.OllamaPort))
		return portkeeper.Identify(ctx, netx.System{}, address) == portkeeper.Node
	})
}

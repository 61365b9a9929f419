package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strconv"
	"strings"

	psnet "github.com/shirou/gopsutil/v4/net"
	"github.com/spf13/cobra"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/config"
	"github.com/ollamamax/ollamamax/internal/doctor"
	"github.com/ollamamax/ollamamax/internal/firewall"
	"github.com/ollamamax/ollamamax/internal/netx"
	"github.com/ollamamax/ollamamax/internal/netx/hostaddr"
	"github.com/ollamamax/ollamamax/internal/portkeeper"
	"github.com/ollamamax/ollamamax/internal/service"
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

// changeFirewall makes a change, with one prompt of Windows if this process is not elevated.
func changeFirewall(ctx context.Context, change firewall.Change) error {
	if !firewall.NeedsConsent() {
		return change.Apply(ctx)
	}

	args := []string{"firewall", "--remove=" + strconv.FormatBool(change.Remove), change.Program}
	for _, port := range change.Open {
		args = append(args, port.String())
	}
	return firewall.RunElevated(change.Program, args)
}

// openFirewall adds the rules that a service lacks. It reports a failure, which does not fail the installation: a node whose ports are
// closed still works, as long as it can dial the others.
func openFirewall(ctx context.Context, out io.Writer, s service.Service, cfg config.Config) {
	state, err := firewall.Read(s.Program)
	missing := state.Missing(firewallPorts(cfg))
	if errors.Is(err, errors.ErrUnsupported) || len(missing) == 0 {
		return
	}

	if err == nil {
		if firewall.NeedsConsent() {
			fmt.Fprintln(out, "Windows now asks for an administrator's consent, to let other nodes through its firewall. You may refuse.")
		}
		err = changeFirewall(ctx, firewall.Change{Program: s.Program, Open: missing})
	}
	if err != nil {
		fmt.Fprint(out, missingRulesNote(err))
	}
}

// missingRulesNote explains why the firewall has not got its rules, and what follows from that.
func missingRulesNote(err error) string {
	const consequence = "OllamaMax works without them, but other machines may be unable to connect to this one.\n"
	if errors.Is(err, firewall.ErrRefused) {
		return "No firewall rules were added. " + consequence + "To add them later, run `ollamamax install`.\n"
	}
	return fmt.Sprintf("The firewall rules could not be added: %v\n%sTo try again, run %s.\n",
		err, consequence, cluster.AsAdministrator("windows", "ollamamax install"))
}

// closeFirewall deletes the rules that install has added. If that fails, it says how the user can do it.
func closeFirewall(ctx context.Context, out io.Writer, s service.Service) {
	// Rules that cannot be read were not added either.
	if state, _ := firewall.Read(s.Program); !state.HasOurRules() {
		return
	}

	if firewall.NeedsConsent() {
		fmt.Fprintln(out, "Windows now asks for an administrator's consent, to delete the firewall rules of OllamaMax. You may refuse.")
	}
	if err := changeFirewall(ctx, firewall.Change{Program: s.Program, Remove: true}); err != nil {
		command := "netsh advfirewall firewall delete rule name=" + firewall.RuleName + " " + cluster.Quote("windows", "program="+s.Program)
		fmt.Fprintf(out, "The firewall rules were kept: %v.\nTo delete them, run %s.\n", err, cluster.AsAdministrator("windows", command))
	}
}

// firewallPorts returns the ports that need a rule. Those for clients get one even while they are on loopback, where it has no effect,
// so that exposing them later takes no second prompt.
func firewallPorts(cfg config.Config) []firewall.Port {
	ports := append(nodePorts(cfg), apiFirewallPort(cfg))
	if apiPort(cfg) != ollamaPort {
		ports = append(ports, takenFirewallPort())
	}
	return slices.DeleteFunc(ports, func(p firewall.Port) bool { return p.Number == 0 })
}

func apiFirewallPort(cfg config.Config) firewall.Port {
	number, _ := strconv.Atoi(apiPort(cfg))
	isKeyless := cfg.Access.Mode == config.AccessOpen || cfg.Access.Mode == config.AccessTrusted
	return firewall.Port{Protocol: firewall.TCP, Number: number, IsKeyless: isKeyless}
}

func takenFirewallPort() firewall.Port {
	number, _ := strconv.Atoi(ollamaPort)
	return firewall.Port{Protocol: firewall.TCP, Number: number, IsKeyless: true}
}

// nodePorts returns the ports on which other nodes reach and discover this one.
func nodePorts(cfg config.Config) (ports []firewall.Port) {
	for _, multiaddr := range cfg.P2P.Listen {
		// The form is /ip4/HOST/PROTOCOL/PORT, and may go on. No rule can name a port that is chosen at random.
		parts := strings.Split(multiaddr, "/")
		if len(parts) < 5 || isLoopbackIP(parts[2]) {
			continue
		}
		port, err := firewall.ParsePort(strings.ToUpper(parts[3]) + "/" + parts[4])
		if err == nil && !slices.Contains(ports, port) {
			ports = append(ports, port)
		}
	}

	if cfg.P2P.MDNS {
		const mdnsPort = 5353
		ports = append(ports, firewall.Port{Protocol: firewall.UDP, Number: mdnsPort})
	}
	return ports
}

// exposedPorts returns the ports on which clients reach the node from the network.
func exposedPorts(cfg config.Config) (ports []firewall.Port) {
	if !cfg.LoopbackOnly() {
		ports = append(ports, apiFirewallPort(cfg))
	}
	taken := config.Config{API: config.API{Listen: cfg.API.TakePort}}
	if cfg.API.TakePort != "" && !taken.LoopbackOnly() {
		ports = append(ports, takenFirewallPort())
	}
	return ports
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
		found.Clients = exposedPorts(cfg)
		// A node that is alone has no addresses, because it does not listen for other nodes.
		if len(self.P2PAddrs) > 0 {
			found.Nodes = nodePorts(cfg)
		}
		return found.Diagnose()
	}

	// Only an administrator can read the service's settings. Others see at least where it listens.
	if addr, isExposed := self.OnNetwork(); isExposed {
		found.Clients = append(found.Clients, firewall.Port{Protocol: firewall.TCP, Number: int(addr.Port())})
	}
	if exposesOllamaPort(ctx) {
		found.Clients = append(found.Clients, takenFirewallPort())
	}
	return found.Diagnose()
}

// exposesOllamaPort reports whether a node listens on port 11434 of another address than loopback.
func exposesOllamaPort(ctx context.Context) bool {
	// Without the list, nothing is known to be exposed.
	sockets, _ := psnet.ConnectionsWithContext(ctx, "tcp")
	return slices.ContainsFunc(sockets, func(socket psnet.ConnectionStat) bool {
		isListener := socket.Status == "LISTEN" && int(socket.Laddr.Port) == takenFirewallPort().Number
		if !isListener || isLoopbackIP(socket.Laddr.IP) {
			return false
		}
		address := hostaddr.Local(net.JoinHostPort(socket.Laddr.IP, ollamaPort))
		return portkeeper.Identify(ctx, netx.System{}, address) == portkeeper.Node
	})
}

func isLoopbackIP(text string) bool { return net.ParseIP(text).IsLoopback() }

package setup

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/config"
	"github.com/ollamamax/ollamamax/internal/firewall"
	"github.com/ollamamax/ollamamax/internal/netx"
	"github.com/ollamamax/ollamamax/internal/service"
)

// openFirewall adds the rules that a service lacks. It reports a failure, which does not fail the installation: a node whose ports are
// closed still works, as long as it can dial the others.
func (j *job) openFirewall(ctx context.Context, s service.Service, cfg config.Config) {
	state, err := j.Firewall.Read(s.Program)
	missing := state.Missing(firewallPorts(cfg))
	if errors.Is(err, errors.ErrUnsupported) || len(missing) == 0 {
		return
	}

	if err == nil {
		if j.Firewall.NeedsConsent() {
			j.Say("Windows now asks for an administrator's consent, to let other nodes through its firewall. You may refuse.\n")
		}
		err = j.Firewall.Change(ctx, firewall.Change{Program: s.Program, Open: missing})
	}
	if err != nil {
		j.Say("%s", missingRulesNote(err))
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
func (j *job) closeFirewall(ctx context.Context, s service.Service) {
	// Rules that cannot be read were not added either.
	if state, _ := j.Firewall.Read(s.Program); !state.HasOurRules() {
		return
	}

	if j.Firewall.NeedsConsent() {
		j.Say("Windows now asks for an administrator's consent, to delete the firewall rules of OllamaMax. You may refuse.\n")
	}
	if err := j.Firewall.Change(ctx, firewall.Change{Program: s.Program, Remove: true}); err != nil {
		command := "netsh advfirewall firewall delete rule name=" + firewall.RuleName + " " + cluster.Quote("windows", "program="+s.Program)
		j.Say("The firewall rules were kept: %v.\nTo delete them, run %s.\n", err, cluster.AsAdministrator("windows", command))
	}
}

// firewallPorts returns the ports that need a rule. Those for clients get one even while they are on loopback, where it has no effect,
// so that exposing them later takes no second prompt.
func firewallPorts(cfg config.Config) []firewall.Port {
	ports := append(NodePorts(cfg), apiFirewallPort(cfg))
	if APIPort(cfg) != netx.OllamaPort {
		ports = append(ports, TakenFirewallPort())
	}
	return slices.DeleteFunc(ports, func(p firewall.Port) bool { return p.Number == 0 })
}

func apiFirewallPort(cfg config.Config) firewall.Port {
	number, _ := strconv.Atoi(APIPort(cfg))
	isKeyless := cfg.Access.Mode == config.AccessOpen || cfg.Access.Mode == config.AccessTrusted
	return firewall.Port{Protocol: firewall.TCP, Number: number, IsKeyless: isKeyless}
}

func TakenFirewallPort() firewall.Port {
	number, _ := strconv.Atoi(netx.OllamaPort)
	return firewall.Port{Protocol: firewall.TCP, Number: number, IsKeyless: true}
}

// NodePorts returns the ports on which other nodes reach and discover this one.
func NodePorts(cfg config.Config) (ports []firewall.Port) {
	for _, multiaddr := range cfg.P2P.Listen {
		// The form is /ip4/HOST/PROTOCOL/PORT, and may go on. No rule can name a port that is chosen at random.
		parts := strings.Split(multiaddr, "/")
		if len(parts) < 5 || IsLoopbackIP(parts[2]) {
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

// ExposedPorts returns the ports on which clients reach the node from the network.
func ExposedPorts(cfg config.Config) (ports []firewall.Port) {
	if !cfg.LoopbackOnly() {
		ports = append(ports, apiFirewallPort(cfg))
	}
	taken := config.Config{API: config.API{Listen: cfg.API.TakePort}}
	if cfg.API.TakePort != "" && !taken.LoopbackOnly() {
		ports = append(ports, TakenFirewallPort())
	}
	return ports
}

func IsLoopbackIP(text string) bool { return net.ParseIP(text).IsLoopback() }

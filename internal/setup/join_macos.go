package setup

import (
	"context"
	"errors"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/netx"
	"github.com/ollamamax/ollamamax/internal/netx/hostaddr"
)

// macOS can block the service in either direction. Local Network privacy stops its connections to the LAN, but exempts root, and so
// `install`. The application firewall stops connections to it, by program and not by port. A remedy is named only after a failure.

const macFirewallRemedy = "If the Mac's firewall is on, allow OllamaMax there, and keep \"Block all incoming connections\" off:\n" +
	"  sudo /usr/libexec/ApplicationFirewall/socketfilterfw --add /usr/local/bin/ollamamax\n" +
	"  sudo /usr/libexec/ApplicationFirewall/socketfilterfw --unblockapp /usr/local/bin/ollamamax"

// lanDialTimeout limits a connection to another machine on the LAN.
const lanDialTimeout = 2 * time.Second

// macBlockError is the error of a join that macOS has probably blocked.
type macBlockError struct {
	error
	remedy string
}

func (e macBlockError) Error() string { return e.error.Error() + ".\n\n" + e.remedy }

func (e macBlockError) Unwrap() error { return e.error }

// withMacRemedy adds the remedy to the error of a join, if that has got no response and macOS is the likely cause.
func withMacRemedy(ctx context.Context, system string, n netx.Network, token cluster.JoinToken, err error) error {
	if system != "darwin" || !isUnexplained(err) {
		return err
	}

	// With such a token, the other node connects to this one.
	if slices.ContainsFunc(token.Addrs, func(a string) bool { return strings.HasPrefix(a, "/p2p/") }) {
		return macBlockError{err, macFirewallRemedy}
	}

	own := hostaddr.All(n)
	for _, address := range cluster.ReachableAt(token.Addrs) {
		target, parseErr := netip.ParseAddrPort(address)
		if parseErr != nil || !hostaddr.IsNeighbour(lanAddresses(own), target.Addr()) {
			continue
		}
		if conn, dialErr := netx.DialWithin(n, lanDialTimeout)(ctx, "tcp", address); dialErr == nil {
			_ = conn.Close()
			return macBlockError{err, "This command reaches " + address + ", but the service does not. " + localNetworkRemedy(own)}
		}
	}
	return err
}

// isUnexplained reports whether a join has failed without a specific code. A refusal has one, and shows that the network works.
func isUnexplained(err error) bool {
	var reply *api.Error
	return errors.As(err, &reply) && reply.Code == api.CodeInternal
}

// printMacRemedy has the service on a Mac and the other nodes connect to each other, and says what to do if macOS blocks that.
func (j *job) printMacRemedy(ctx context.Context, c *api.Client, self *cluster.Node) {
	var network api.Network
	if self.OS != "darwin" || c.Get(ctx, "/api/v1/network", &network) != nil {
		return
	}
	if remedy := macLinksRemedy(self.Name, network.Links, hostaddr.All(j.Network)); remedy != "" {
		j.Say("\n%s\n", remedy)
	}
}

// macLinksRemedy returns the remedy for a Mac whose connections on the LAN work only in one direction, and otherwise "".
func macLinksRemedy(mac string, links []api.Link, own []hostaddr.Address) string {
	var reached, noRoute, reaching, failing []string
	for _, l := range links {
		works := l.Error == ""
		isLAN := l.VPN == "" && !l.Far
		switch {
		case l.From == mac && works && isLAN:
			reached = append(reached, l.To)
		case l.From == mac && l.Cause == cluster.CauseNoLocalRoute:
			noRoute = append(noRoute, l.To)
		case l.To == mac && works:
			reaching = append(reaching, l.From)
		case l.To == mac:
			failing = append(failing, l.From)
		}
	}

	overlap := func(a, b []string) bool {
		return slices.ContainsFunc(a, func(name string) bool { return slices.Contains(b, name) })
	}
	switch {
	case len(reached) == 0 && overlap(noRoute, reaching):
		return "The service cannot connect to the other nodes. " + localNetworkRemedy(own)
	case len(reaching) == 0 && overlap(failing, reached):
		return "The other nodes cannot connect to this one. " + macFirewallRemedy
	}
	return ""
}

// localNetworkRemedy says how to exempt the networks of these addresses from Local Network privacy.
func localNetworkRemedy(own []hostaddr.Address) string {
	subnets := ""
	for _, a := range lanAddresses(own) {
		subnets += " " + a.Masked().String()
	}

	const write = "  sudo defaults write com.apple.network.local-network "
	return "macOS is probably denying it the Local Network permission.\n" +
		"Allow OllamaMax under System Settings > Privacy & Security > Local Network. If it is not listed there,\n" +
		"exempt your LAN for all programs, which needs macOS 15.5 and replaces earlier exemptions, and restart the Mac:\n" +
		write + "AllowedEthernetLocalNetworkAddresses -array" + subnets + "\n" +
		write + "AllowedWiFiLocalNetworkAddresses -array" + subnets
}

// lanAddresses returns the IPv4 addresses on Ethernet and Wi-Fi.
func lanAddresses(own []hostaddr.Address) []hostaddr.Address {
	return slices.DeleteFunc(slices.Clone(own), func(a hostaddr.Address) bool { return a.Kind != hostaddr.LAN || !a.Addr().Is4() })
}

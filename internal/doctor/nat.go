package doctor

import (
	"slices"
	"strings"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
)

// diagnoseReachability explains how nodes in different networks reach each other. It says nothing about a cluster on one LAN.
func diagnoseReachability(network api.Network, add addFunc) {
	for _, r := range network.Reachability {
		switch {
		case r.State == cluster.ReachPublic && r.Relaying:
			add(r.Node, "it is reachable from other networks, and acts as a relay for nodes that need one", "")
		case r.State == cluster.ReachPublic:
			add(r.Node, "it is reachable from other networks", "")
		case r.State == cluster.ReachPrivate:
			add(r.Node, "it is behind a NAT or a firewall", "")
		}

		if r.MappingError != "" {
			add(r.Node, "p2p.port_mapping does not work: "+r.MappingError,
				"Allow UPnP or NAT-PMP on the router that has the public address, or remove this setting")
		} else if len(r.Mapped) > 0 {
			add(r.Node, "its router forwards port "+cluster.PortOf(r.Mapped)+" of "+cluster.HostOf(r.Mapped)+" to it", "")
		}

		if r.STUNError != "" {
			add(r.Node, "no STUN server responds ("+r.STUNError+")", "Correct p2p.stun_servers, or allow outgoing UDP in its firewall")
		} else if r.Outside != "" {
			add(r.Node, "its public address is "+r.Outside, "")
		}

		diagnoseRemotePaths(network, r, add)
	}
}

// diagnoseRemotePaths says how one node reaches the nodes in other networks, and which online ones it cannot reach.
func diagnoseRemotePaths(network api.Network, r cluster.Reachability, add addFunc) {
	var paths []string
	for _, to := range r.Remote {
		if to.Lost {
			if responded(network, to.Node) {
				add(r.Node, "it cannot reach "+to.Node+", although that node is online", relayRemedy(r))
			}
			continue
		}

		switch to.Path {
		case cluster.Relayed:
			paths = append(paths, to.Node+" through the relay "+to.Relay)
		case cluster.Punched:
			paths = append(paths, to.Node+" through NAT hole punching")
		default:
			paths = append(paths, to.Node+" directly")
		}
	}

	if len(paths) > 0 {
		add(r.Node, "in other networks it reaches "+strings.Join(paths, ", "), "")
	}
}

// explainUnreachable explains why the entry node cannot reach another node, if the cause is its version, a relay or the lack of a relay.
// Otherwise it returns "".
func explainUnreachable(s api.Status, network api.Network, n *cluster.Node) (what, remedy string) {
	if n.RunsOldRelease() {
		return cluster.OldRelease, "Upgrade every node to this node's version, as described in docs/upgrade.md"
	}

	self := slices.IndexFunc(s.Nodes, func(n *cluster.Node) bool { return n.ID == s.Self })
	if n.Condition != cluster.Dead || self < 0 {
		return "", ""
	}
	own := reachabilityOf(network, s.Nodes[self].Name)
	lastPath := remoteOf(own, n.Name)

	for _, other := range s.Nodes {
		relayIsDown := other.Name == lastPath.Relay && other.Condition != cluster.Alive
		if relayIsDown && !n.Leaving {
			return "it may be healthy, but its relay " + other.Name + " is unreachable",
				"Bring " + other.Name + " back online. A second node that is reachable from other networks would take over as the relay"
		}

		_, otherReachesIt := other.PeerAddrs[n.ID]
		inAnotherNetwork := lastPath.Node != "" || seesAsRemote(network, other.Name, n.Name)
		if otherReachesIt && other.Condition == cluster.Alive && inAnotherNetwork {
			return "this node cannot reach it, but " + other.Name + " can", relayRemedy(own)
		}
	}
	return "", ""
}

func relayRemedy(r cluster.Reachability) string {
	if len(r.Relays) == 0 {
		return "No node acts as a relay for " + r.Node +
			". Open one node's peer port to the internet, or set p2p.port_mapping: true there. " +
			"p2p.relay must not be off"
	}
	return "No traffic gets through the relay " + strings.Join(r.Relays, " or ") + ": check its network, and restart OllamaMax there. " +
		"Both ends need this version, and p2p.relay must not be off"
}

// acrossNetworks reports whether a link is between different networks. There it is usual that a new TCP connection fails.
func acrossNetworks(network api.Network, l api.Link) bool {
	return seesAsRemote(network, l.From, l.To) || seesAsRemote(network, l.To, l.From)
}

// seesAsRemote reports whether the node from lists the node to among those in other networks.
func seesAsRemote(network api.Network, from, to string) bool {
	return remoteOf(reachabilityOf(network, from), to).Node != ""
}

// responded reports whether the named node has sent a report of its reachability.
func responded(network api.Network, name string) bool {
	return reachabilityOf(network, name).Node != ""
}

// reachabilityOf returns the report of the named node, or the zero value if there is none.
func reachabilityOf(network api.Network, name string) cluster.Reachability {
	for _, r := range network.Reachability {
		if r.Node == name {
			return r
		}
	}
	return cluster.Reachability{}
}

// remoteOf returns a report's path to the named node in another network, or the zero value if there is none.
func remoteOf(r cluster.Reachability, name string) cluster.Remote {
	for _, to := range r.Remote {
		if to.Node == name {
			return to
		}
	}
	return cluster.Remote{}
}

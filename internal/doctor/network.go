package doctor

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
)

const maxClockDiff = time.Minute

// diagnoseClocks reports wrong clocks. Each is compared with the entry node's. If all of them differ, the entry node's clock is wrong.
func diagnoseClocks(network api.Network, add addFunc) {
	const remedy = "Turn on time synchronization (NTP) for its clock; on Linux: sudo timedatectl set-ntp true"
	var wrong []string
	for name, ahead := range network.Clocks {
		if time.Duration(ahead).Abs() > maxClockDiff {
			wrong = append(wrong, name)
		}
	}
	slices.Sort(wrong)
	switch {
	case len(network.Clocks) == 0:
	case len(wrong) == 0:
		add("cluster", "the clocks are in sync", "")
	case len(wrong) == len(network.Clocks):
		add("this node", "its clock differs from the clock of "+strings.Join(wrong, ", ")+" by "+network.Clocks[wrong[0]].String(), remedy)
	default:
		for _, name := range wrong {
			add(name, "its clock is off by "+network.Clocks[name].String(), remedy)
		}
	}
}

// diagnoseLinks reports nodes that others cannot connect to. Such a node works as long as it connects to the others itself.
func diagnoseLinks(s api.Status, network api.Network, add addFunc) {
	for _, n := range s.Nodes {
		if n.Condition != cluster.Alive {
			continue
		}
		var reach, fail []string
		why := ""
		for _, l := range network.Links {
			switch {
			case l.To != n.Name, l.Error != "" && acrossNetworks(network, l):
			case macOSMayBlock(s, network, l.From, l.To): // diagnoseLocalNetwork reports this, and no firewall is to blame
			case l.Error != "":
				fail, why = append(fail, l.From), l.Error
			default:
				reach = append(reach, l.From)
				if l.VPN != "" {
					add(l.From, "it reaches "+l.To+" through a VPN, "+l.VPN+", so replicating models may be slow", "")
				}
			}
		}
		port := "TCP and UDP port " + cluster.PortOf(n.P2PAddrs)
		switch {
		case len(s.Nodes) > SmallCluster && len(fail) == 0 && len(reach) > 0:
			add(n.Name, fmt.Sprintf("reachable from %d of the other nodes", len(reach)), "")
		case len(fail) == 0 && len(reach) > 0:
			add(n.Name, "reachable from "+strings.Join(reach, ", "), "")
		case len(fail) > 0 && len(reach) == 0:
			add(n.Name, fmt.Sprintf("%s cannot connect to it (%s)", strings.Join(fail, ", "), why),
				"Open "+port+" in the firewall of "+n.Name)
		case len(fail) > 0:
			add(n.Name, fmt.Sprintf("%s cannot connect to it (%s); %s can", strings.Join(fail, ", "), why, strings.Join(reach, ", ")),
				"Look for a firewall between them that blocks "+port)
		}
	}
	for _, name := range network.Missing {
		if n := slices.IndexFunc(s.Nodes, func(n *cluster.Node) bool { return n.Name == name && n.Condition == cluster.Alive }); n >= 0 {
			add(name, "it did not report which nodes it can reach", "Upgrade it if its version is older, or try again")
		}
	}
}

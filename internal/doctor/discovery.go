package doctor

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
)

// diagnoseDiscovery says how the nodes discover each other, and reports discovery settings that find no node.
func diagnoseDiscovery(s api.Status, network api.Network, add addFunc) {
	var groups [][]api.Discovery // the nodes with the same setting and the same error
	for _, d := range network.Discovery {
		i := slices.IndexFunc(groups, func(g []api.Discovery) bool {
			return g[0].Strategy == d.Strategy && g[0].Name == d.Name && g[0].Error == d.Error
		})
		if i < 0 {
			i, groups = len(groups), append(groups, nil)
		}
		groups[i] = append(groups[i], d)
	}
	alive, silent := 0, []string{}
	for _, n := range s.Nodes {
		if n.Condition == cluster.Alive {
			alive++
		} else if !n.Leaving && !n.MayVanish() && !n.RunsOldRelease() {
			silent = append(silent, n.Name)
		}
	}
	var working []string
	for _, group := range groups {
		var nodes, found []string
		d, unanswered := group[0], group[0].Unanswered
		for _, d := range group { // a node behind a router may not reach its own public address, so one node that does is enough
			nodes, found, unanswered = append(nodes, d.Node), append(found, d.Found...), min(unanswered, d.Unanswered)
		}
		slices.Sort(found)
		where, setting, members := strings.Join(nodes, ", "), "p2p."+d.Strategy+" "+d.Name, strings.Join(slices.Compact(found), ", ")
		if way := strategyText(d.Strategy); members != "" && !slices.Contains(working, way) {
			working = append(working, way)
		}
		switch {
		case d.Error != "" && d.Strategy == "dns":
			add(where, setting+" finds no nodes: "+d.Error,
				"Check the name and the DNS server. In Kubernetes, the headless service needs publishNotReadyAddresses: true")
		case d.Error != "":
			add(where, setting+" finds no nodes: "+d.Error,
				"Correct the setting; `ollamamax nodes --json` shows the addresses as p2p_addrs")
		case d.Name != "" && members == "" && alive < len(s.Nodes):
			add(where, setting+" does not point to any node right now; that node may be offline", "")
		case d.Name != "" && members == "":
			add(where, setting+" does not point to any node",
				"Point it at a node's address and peer port (11436 by default), and open that port in the firewall")
		case d.Name != "" && unanswered > 0:
			add(where, fmt.Sprintf("%s points to %s; no node responds at %d of its other addresses", setting, members, unanswered), "")
		case d.Name != "":
			add(where, setting+" points to "+members, "")
		case d.Strategy == "dht" && members == "" && alive > 1 && alive == len(s.Nodes):
			add(where, "no other node takes part in the DHT", "Set `p2p: {dht: true}` on the other nodes too, and restart OllamaMax there")
		}
	}
	if len(s.Nodes) < 2 || len(working) == 0 {
		return
	}
	what := "the nodes discover each other through " + strings.Join(working, ", ")
	if len(silent) > 0 {
		what += ". None of these reaches " + strings.Join(silent, ", ") +
			". If addresses have changed, set `p2p: {dns: [\"HOST:PORT\"]}` there to the address of a node that is online"
	}
	add("cluster", what, "")
}

func strategyText(strategy string) string {
	return cmp.Or(map[string]string{
		"last-known": "their last known addresses", "mdns": "mDNS", "rendezvous": "rendezvous at another node", "dht": "the DHT",
		"bootstrap": "bootstrap addresses", "dns": "DNS",
	}[strategy], strategy)
}

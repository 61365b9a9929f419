package main

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net/http"
	"runtime"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/doctor"
	"github.com/ollamamax/ollamamax/internal/setup"
)

func statusCommand() *cobra.Command {
	var cmd *cobra.Command
	fetch := func(ctx context.Context, f *clientFlags, _ []string) ([]byte, error) {
		var body []byte
		c, err := f.client(ctx)
		if err == nil {
			body, err = c.Do(ctx, http.MethodGet, "/api/v1/cluster/status", nil)
		}

		if !f.remote {
			for _, finding := range append(examineTakenPort(ctx), examineLostPort(ctx, c, body)...) {
				fmt.Fprintf(cmd.ErrOrStderr(), "%s. %s.\n", finding.What, finding.Remedy)
			}
		}
		return body, err
	}

	cmd = showCommand("status", "Show the status of the cluster and its nodes", listArgs, fetch,
		func(w *tabwriter.Writer, s api.Status) { printStatus(w, s, isTerminal(cmd.OutOrStdout())) })
	return cmd
}

func nodesCommand() *cobra.Command {
	var cmd *cobra.Command
	cmd = listCommand("nodes", "List the nodes", "/api/v1/nodes", func(w *tabwriter.Writer, n api.Nodes) {
		printNodes(w, n.Nodes, isTerminal(cmd.OutOrStdout()))
	})
	return cmd
}

// printSummary prints how many nodes are up, and whether configuration changes are possible.
func printSummary(w *tabwriter.Writer, s api.Status) {
	// A removed node lists only itself, so there is nothing to count.
	if s.Removed() {
		fmt.Fprintln(w, "This node is no longer in the cluster, and serves only its own models. Run `ollamamax doctor` for the next steps.")
		return
	}

	var up, asleep int
	for _, n := range s.Nodes {
		if n.Condition == cluster.Alive {
			up++
		} else if n.Asleep {
			asleep++
		}
	}

	nodes := "1 node"
	if len(s.Nodes) != 1 {
		nodes = fmt.Sprintf("%d nodes", len(s.Nodes))
	}
	fmt.Fprintf(w, "%s, %d up", nodes, up)
	if asleep > 0 {
		fmt.Fprintf(w, ", %d asleep", asleep)
	}
	leaderIsKnown := slices.ContainsFunc(s.Nodes, func(n *cluster.Node) bool { return n.Name == s.Leader })
	if leaderIsKnown {
		fmt.Fprintf(w, ", leader: %s", s.Leader)
	}
	fmt.Fprintln(w)

	if s.Apart != "" {
		fmt.Fprintf(w, "This node serves requests, but cannot take part in configuration changes: %s.\n", s.Apart)
	} else if cluster.VotersToWake(s.Nodes) != nil {
		fmt.Fprintln(w, "The voters are asleep. A configuration change will wake them.")
	} else if !s.Quorum {
		fmt.Fprintln(w, "No quorum: requests are still served, but configuration changes must wait.")
		for _, advice := range doctor.QuorumAdvice(s) {
			fmt.Fprintln(w, advice)
		}
	}
}

func printStatus(w *tabwriter.Writer, s api.Status, atTerminal bool) {
	printSummary(w, s)
	fmt.Fprintln(w)
	printNodes(w, s.Nodes, atTerminal)

	online := slices.DeleteFunc(slices.Clone(s.Nodes), func(n *cluster.Node) bool { return n.Condition == cluster.Dead })
	if slices.ContainsFunc(online, hasLoadedModels) {
		fmt.Fprintln(w, "\nLoaded models:")
		printLoaded(w, api.Nodes{Nodes: online})
	}

	if lost := unavailableModels(s.Nodes); len(lost) > 0 {
		fmt.Fprintf(w, "\nNo node can serve these models now: %s\n", strings.Join(lost, ", "))
	}
	printCopies(w, s)
	if text := setup.UndecidedSharingText(s); text != "" {
		fmt.Fprintf(w, "\n%s\n%s\n", text, setup.ShareAdvice)
	}
	if s.Problems > 0 {
		fmt.Fprintf(w, "\nActive faults: %d. Run `ollamamax faults` for details and what to do.\n", s.Problems)
	}

	// The strangers that a node sees after it has left are its former cluster.
	if len(s.Pending) == 0 || s.Removed() {
		return
	}
	fmt.Fprintln(w, "\nThese nodes on the local network are not in the cluster. To add them, run `ollamamax token create`:")
	for _, p := range s.Pending {
		fmt.Fprintf(w, "%s\t%s\n", cmp.Or(p.Name, "(unnamed)"), cmp.Or(cluster.HostOf(p.Addrs), "on this machine"))
	}
}

// unavailableModels returns the models whose replicas all have an outage.
func unavailableModels(nodes []*cluster.Node) []string {
	isServed := map[string]bool{}
	for _, n := range nodes {
		for t := range n.Targets() {
			for _, m := range t.Models {
				name := cluster.CanonicalModel(m.Name)
				isServed[name] = isServed[name] || cluster.Replica{Target: t, Model: m}.Outage() == ""
			}
		}
	}

	maps.DeleteFunc(isServed, func(_ string, served bool) bool { return served })
	return slices.Sorted(maps.Keys(isServed))
}

// printNodes prints a table with a line for each node, and longer explanations below it.
func printNodes(w *tabwriter.Writer, nodes []*cluster.Node, atTerminal bool) {
	// Only a terminal gets the column for VRAM, because scripts count the columns from either end of a line.
	showsVRAM := atTerminal && slices.ContainsFunc(nodes, func(n *cluster.Node) bool { return freeVRAMText(n) != "" })
	vramCell := func(text string) string {
		if !showsVRAM {
			return ""
		}
		return text + "\t"
	}

	var notes []string
	fmt.Fprintln(w, "NAME\tSTATE\tENGINE\tMODELS\t"+vramCell("VRAM FREE")+"DISK FREE\tVERSION\tADDRESS")
	for _, n := range nodes {
		described := doctor.DescribeTarget(n.Main())
		if note := described.Note(); note != "" {
			notes = append(notes, n.Name+": "+note)
		}
		notes = append(notes, nodeNotes(n, len(nodes))...)

		disk := "-"
		if free := n.LeastDiskFree(); free > 0 {
			disk = cluster.FormatSize(free)
		}
		fmt.Fprintf(w, "%s\t%s\t%s\t%d\t%s%s\t%s\t%s\n", n.Name, doctor.StateText(n, time.Now()), described.Short, len(n.Models),
			vramCell(cmp.Or(freeVRAMText(n), "-")), disk, cmp.Or(n.Version, "-"), cmp.Or(cluster.HostOf(n.P2PAddrs), n.APIAddr, "-"))

		// The node's row shows its main engine. Each added engine gets a row below it.
		for t := range n.Targets() {
			if t.IsMain() {
				continue
			}
			described := doctor.DescribeTarget(t)
			fmt.Fprintf(w, "%s\t\t%s\t%d\t%s\t\t%s\n",
				t.Name(), described.Short, len(t.Models), vramCell(""), cmp.Or(t.Engine.Site.Address(), "-"))
			if note := described.Note(); note != "" {
				notes = append(notes, t.Name()+": "+note)
			}
		}
	}

	if text := doctor.VotersText(nodes); text != "" && len(nodes) > 1 {
		notes = append(notes, text)
	}
	if len(notes) > 0 {
		fmt.Fprintln(w, "\n"+strings.Join(notes, "\n"))
	}
}

// freeVRAMText returns a node's free and total VRAM, or "" if it has none or is offline.
func freeVRAMText(n *cluster.Node) string {
	vram := n.ForModels().Fast
	if vram.Total == 0 || n.Condition == cluster.Dead {
		return ""
	}
	return cluster.FormatMemory(vram.Free) + " of " + cluster.FormatMemory(vram.Total)
}

// nodeNotes returns the lines below the table that describe a node's GPUs, version, availability and sleep.
func nodeNotes(n *cluster.Node, clusterSize int) []string {
	var notes []string
	add := func(text string) { notes = append(notes, n.Name+": "+text) }
	isOnline := n.Condition != cluster.Dead

	if isOnline {
		for _, a := range n.Accelerators {
			add(doctor.AcceleratorText(a))
		}
		for _, text := range doctor.ModelFailures(n) {
			add(text)
		}
	}
	if text := doctor.PresenceText(n); text != "" && clusterSize > 1 {
		add(text)
	}
	if n.RunsOldRelease() {
		add(n.Why + ": upgrade every node, as described in docs/upgrade.md")
	}

	if n.Unavailable != "" && isOnline {
		add("its engine is currently unavailable to the cluster: " + n.Unavailable)
		for _, why := range n.StillLoaded {
			add(why)
		}
	}

	if n.NoWake != "" {
		add(n.NoWake)
	} else if n.Sleep != nil && n.Sleep.StaysAwake != "" && isOnline {
		notes = append(notes, n.Name+" stays awake: "+n.Sleep.StaysAwake)
	}
	if n.Sleep != nil && n.Sleep.Refused != "" {
		add(n.Sleep.Refused + "; see `ollamamax doctor`")
	}
	return notes
}

// dnsCommand prints DNS records for networks with a DNS server of their own. On other networks, the nodes themselves answer for
// ollamamax.local.
func dnsCommand() *cobra.Command {
	return listCommand("dns", "Print DNS records that point one host name at all nodes", "/api/v1/nodes", printDNSRecords)
}

func printDNSRecords(w *tabwriter.Writer, l api.Nodes) {
	found := false
	for _, n := range l.Nodes {
		addr, ok := n.OnNetwork()
		if !ok {
			continue
		}

		kind := "A"
		if addr.Addr().Unmap().Is6() {
			kind = "AAAA"
		}
		fmt.Fprintf(w, "ollamamax\t60\tIN\t%s\t%s\t; %s, port %d\n", kind, addr.Addr().Unmap(), n.Name, addr.Port())
		found = true
	}

	if !found {
		expose := cluster.ExposeCommand(runtime.GOOS, false)
		if thisService().Installed() {
			expose = asAdministrator("ollamamax install --listen :11435")
		}
		fmt.Fprintln(w, "; no node is exposed on the network: expose one with "+expose)
	}
}

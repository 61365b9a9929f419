package main

import (
	"cmp"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
)

func statusCommand() *cobra.Command {
	return listCommand("status", "Show the cluster and its machines", "/api/v1/cluster/status", printStatus)
}

func nodesCommand() *cobra.Command {
	return listCommand("nodes", "List the machines", "/api/v1/nodes", func(w *tabwriter.Writer, n api.Nodes) {
		printNodes(w, n.Nodes)
	})
}

// printSummary prints how many machines are up, and whether the cluster can be changed.
func printSummary(w *tabwriter.Writer, s api.Status) {
	if removed(s) { // such a machine lists only itself
		fmt.Fprintln(w, "This machine is no longer in the cluster.")
		return
	}
	up, asleep := 0, 0
	for _, n := range s.Nodes {
		if n.Condition == cluster.Alive {
			up++
		} else if n.Asleep {
			asleep++
		}
	}
	machines := "1 machine"
	if len(s.Nodes) != 1 {
		machines = fmt.Sprintf("%d machines", len(s.Nodes))
	}
	fmt.Fprintf(w, "%s, %d up", machines, up)
	if asleep > 0 {
		fmt.Fprintf(w, ", %d asleep", asleep)
	}
	if slices.ContainsFunc(s.Nodes, func(n *cluster.Node) bool { return n.Name == s.Leader }) { // false while the leader's name is not known yet
		fmt.Fprintf(w, ", led by %s", s.Leader)
	}
	fmt.Fprintln(w)
	if s.Apart != "" {
		fmt.Fprintf(w, "This machine answers prompts, but takes no part in changes to the cluster: %s.\n", s.Apart)
	} else if cluster.VotersToWake(s.Nodes) != nil {
		fmt.Fprintln(w, "The machines that vote are asleep. A change to the cluster wakes them.")
	} else if !s.Quorum {
		fmt.Fprintln(w, "No leader now: prompts are answered; changes to the cluster must wait.")
	}
}

func printStatus(w *tabwriter.Writer, s api.Status) {
	printSummary(w, s)
	fmt.Fprintln(w)
	printNodes(w, s.Nodes)
	if removed(s) {
		return
	}
	if s.Problems > 0 {
		fmt.Fprintf(w, "\nProblems now: %d. `ollamamax faults` says what the cluster does, and what you can do.\n", s.Problems)
	}
	if len(s.Pending) == 0 {
		return
	}
	fmt.Fprintln(w, "\nOther machines on the local network. `ollamamax token create` lets them join:")
	for _, p := range s.Pending {
		fmt.Fprintf(w, "%s\t%s\n", cmp.Or(p.Name, "a machine without a name"), cmp.Or(hostOf(p.Addrs), "on this machine"))
	}
}

// printNodes prints a table with a line for each machine, and longer explanations below it.
func printNodes(w *tabwriter.Writer, nodes []*cluster.Node) {
	var notes []string
	fmt.Fprintln(w, "NAME\tSTATE\tENGINE\tMODELS\tDISK FREE\tVERSION\tADDRESS")
	for _, n := range nodes {
		described := describeEngine(n)
		engine, note := described.short, described.note()
		if note != "" {
			notes = append(notes, n.Name+": "+note)
		}
		for _, a := range n.Accelerators {
			if n.Condition != cluster.Dead {
				notes = append(notes, n.Name+": "+acceleratorText(a))
			}
		}
		if n.RunsOldRelease() {
			notes = append(notes, n.Name+": "+n.Why)
		}
		if n.Unavailable != "" && n.Condition != cluster.Dead {
			notes = append(notes, n.Name+": the cluster does not use its engine now: "+n.Unavailable)
		}
		if n.NoWake != "" {
			notes = append(notes, n.Name+": "+n.NoWake)
		} else if n.Sleep != nil && n.Sleep.StaysAwake != "" && n.Condition != cluster.Dead {
			notes = append(notes, n.Name+" stays awake: "+n.Sleep.StaysAwake)
		}
		if n.Sleep != nil && n.Sleep.Refused != "" {
			notes = append(notes, n.Name+": "+n.Sleep.Refused+"; see `ollamamax doctor`")
		}
		disk := "-"
		if free := leastDisk(n); free > 0 {
			disk = cluster.FormatSize(free)
		}
		fmt.Fprintf(w, "%s\t%s\t%s\t%d\t%s\t%s\t%s\n", n.Name, stateText(n, time.Now()), engine, len(n.Models), disk, cmp.Or(n.Version, "-"), cmp.Or(hostOf(n.P2PAddrs), n.APIAddr, "-"))
	}
	if len(notes) > 0 {
		fmt.Fprintln(w, "\n"+strings.Join(notes, "\n"))
	}
}

// leastDisk returns the free bytes of the fuller one of a machine's two disks: one has the data of OllamaMax, the other one the engine's models.
func leastDisk(n *cluster.Node) int64 {
	if n.ModelsDiskFree > 0 && (n.DiskFree == 0 || n.ModelsDiskFree < n.DiskFree) { // 0: unknown, or the same disk
		return n.ModelsDiskFree
	}
	return n.DiskFree
}

// stateText describes the state of a machine. It writes times in the time zone of now.
func stateText(n *cluster.Node, now time.Time) string {
	switch {
	case n.State == cluster.Removed:
		return "not in the cluster"
	case n.RunsOldRelease():
		return "version too old"
	case n.Condition == cluster.Dead:
		return n.Unreachable(now)
	case n.Condition == cluster.Suspect:
		return "does not answer"
	case n.Leaving:
		return "stopping"
	case n.State == cluster.Draining, n.State == cluster.Drained:
		return string(n.State)
	case n.Unavailable != "":
		return "kept by its owner"
	}
	return "up"
}

// engineState is the state of a machine's engine in words.
type engineState struct {
	short        string // for a table
	what, remedy string // of a problem; each may be ""
}

// note returns the problem with its remedy, or "".
func (s engineState) note() string {
	if s.remedy == "" {
		return s.what
	}
	return s.what + ": " + s.remedy
}

func describeEngine(n *cluster.Node) engineState {
	e := n.Engine
	if e == nil {
		return engineState{short: "none"}
	}
	kind := string(e.Kind)
	switch {
	case n.Condition == cluster.Dead:
		return engineState{short: "-"}
	case e.Condition == cluster.EngineReady:
		return engineState{short: strings.TrimSpace(kind + " " + e.Version)}
	case e.Condition == cluster.EngineStarting && (e.Why == "" || e.Cause == cluster.CauseStarting):
		return engineState{short: "starting"}
	case e.Condition == cluster.EngineStarting:
		return engineState{short: "starting", what: kind + " is not ready yet: " + e.Why}
	case e.Cause == cluster.CauseHangs:
		return engineState{short: "hangs", what: e.Why}
	case e.Condition == cluster.EngineSilent:
		return engineState{short: "slow", what: kind + " has not answered for some seconds. It may be busy or stuck; other machines are asked first"}
	case e.Cause == cluster.CauseRefused && e.Kind == cluster.Ollama && e.Version != "": // it has answered at this address
		return engineState{"not running", "ollama is not running", n.HowToRestartEngine()}
	case e.Cause == cluster.CauseRefused, e.Cause == cluster.CauseNotAsked:
		return engineState{"not running", kind + " is not running, or has another address", "start it, or set its address with --engine-url or engine.url"}
	}
	return engineState{"not usable", kind + " cannot be used", e.Why}
}

// dnsCommand prints DNS records for networks with a DNS server of their own. On other networks, the nodes themselves answer for
// ollamamax.local.
func dnsCommand() *cobra.Command {
	return listCommand("dns", "Print DNS records that give all machines one name", "/api/v1/nodes", func(w *tabwriter.Writer, l api.Nodes) {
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
			fmt.Fprintln(w, "; the network cannot reach any machine: let it in with "+
				cluster.AsAdministrator(runtime.GOOS, "ollamamax install --listen :11435")+" or `ollamamax serve --listen :11435`")
		}
	})
}

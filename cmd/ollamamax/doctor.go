package main

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"runtime"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/spf13/cobra"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/config"
	"github.com/ollamamax/ollamamax/internal/node"
	"github.com/ollamamax/ollamamax/internal/plaintext"
)

func doctorCommand() *cobra.Command {
	var f clientFlags
	cmd := &cobra.Command{
		Use:   "doctor",
		Short: "Find out what is wrong with the machines, and what to do",
		Long: "Checks the settings, engines, graphics cards, disks and clocks of all machines, and whether all machines reach each other. It changes nothing.\n" +
			"The exit status is 1 if there is something to fix.",
		Args: noArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			var status api.Status
			var network api.Network
			var faults api.Faults
			c, err := f.client()
			if err == nil {
				err = c.Get(cmd.Context(), "/api/v1/cluster/status", &status)
			}
			if err == nil {
				err = c.Get(cmd.Context(), "/api/v1/network", &network)
			}
			if err == nil {
				err = c.Get(cmd.Context(), "/api/v1/faults", &faults)
			}
			var apiError *api.Error
			if err != nil && (errors.As(err, &apiError) || errors.As(err, new(usageError)) || f.remote) {
				return err
			}
			findings := diagnose(status, network, faults.Faults)
			if err != nil {
				findings = notRunning(err)
			}
			if wrong := report(cmd.OutOrStdout(), findings); wrong > 0 {
				return fmt.Errorf("problems to fix: %d", wrong)
			}
			return nil
		},
	}
	f.add(cmd)
	return cmd
}

// finding is the result of one check.
type finding struct {
	where, what string
	remedy      string // "": all is well
}

// report prints the findings and returns the number of problems. Problems come last, where people look first.
func report(out io.Writer, findings []finding) (wrong int) {
	for _, f := range findings {
		if f.remedy == "" {
			fmt.Fprintf(out, "ok    %s: %s\n", f.where, f.what)
		}
	}
	for _, f := range findings {
		if f.remedy != "" {
			wrong++
			fmt.Fprintf(out, "FIX   %s: %s.\n      %s.\n", f.where, plaintext.Message(f.what), f.remedy)
		}
	}
	return wrong
}

// capital returns a text with its first letter in upper case.
func capital(text string) string {
	_, size := utf8.DecodeRuneInString(text)
	return strings.ToUpper(text[:size]) + text[size:]
}

// notRunning finds out why no node answers on this machine.
func notRunning(err error) []finding {
	s := thisService()
	if !s.Installed() {
		f := finding{"this machine", "OllamaMax is not running", "Start it with `ollamamax serve`, or install it as a service with " +
			cluster.AsAdministrator(runtime.GOOS, "ollamamax install")}
		if err := node.PortsFree(config.Default()); err != nil {
			f.what += ", and cannot start: " + err.Error()
		}
		return []finding{f}
	}
	cfg, problem := config.Load(s.Config)
	if errors.Is(problem, fs.ErrPermission) {
		return []finding{{"this machine", "the service is not running",
			cluster.AsAdministrator(runtime.GOOS, "ollamamax doctor") + " finds the cause; `" + s.Restart + "` restarts it"}}
	}
	if problem == nil {
		problem = cfg.Check()
	}
	if problem != nil {
		return []finding{{"this machine", "the service cannot read its settings: " + problem.Error(), "Correct " + s.Config + "; the service then starts by itself"}}
	}
	if problem := node.PortsFree(cfg); problem != nil {
		return []finding{{"this machine", "the service cannot start: " + problem.Error(), "The service starts by itself when the port is free"}}
	}
	return []finding{{"this machine", "the service does not answer: " + err.Error(), "`" + s.Log + "` shows its log; `" + s.Restart + "` restarts it"}}
}

const (
	littleDisk   = 10 << 30 // bytes free; many models are larger
	maxClockDiff = time.Minute
)

// diagnose checks the machines of a running cluster.
func diagnose(s api.Status, network api.Network, faults []cluster.Incident) (all []finding) {
	add := func(where, what, remedy string) { all = append(all, finding{where, what, remedy}) }
	if s.Apart != "" {
		add("this machine", "it answers prompts, but takes no part in changes to the cluster", capital(s.Apart))
	} else if !s.Quorum && !slices.ContainsFunc(s.Nodes, func(n *cluster.Node) bool { return n.Condition != cluster.Alive || n.State == cluster.Removed }) {
		add("cluster", "all machines are on, but this one knows no leader: it answers prompts, and cannot change anything",
			"Wait a minute. If that does not help, look for a copy of this machine's data directory that runs on another machine, and stop it. Then restart OllamaMax here")
	} else if !s.Quorum && cluster.VotersToWake(s.Nodes) != nil {
		add("cluster", "the machines that vote are asleep; a change wakes them", "")
	} else if !s.Quorum && slices.ContainsFunc(s.Nodes, (*cluster.Node).RunsOldRelease) {
		add("cluster", "there is no leader: prompts are answered, but nothing can be changed", "Upgrade the machines that are too old")
	} else if !s.Quorum && !removed(s) {
		add("cluster", "there is no leader: prompts are answered, but nothing can be changed", "Start the machines that are off. If most machines are lost for good, see `ollamamax recover --help`")
	}
	for _, n := range s.Nodes {
		if n.Sleep != nil && len(n.Neighbours(s.Nodes)) == 0 && !slices.ContainsFunc(s.Nodes, func(o *cluster.Node) bool { return o.Wakeable() && !n.Asleep }) {
			add(n.Name, cluster.NoNeighbour, "Keep a machine with this version of OllamaMax on in the same IPv4 network, or turn off sleep.wake")
		}
		if n.Sleep != nil && n.Sleep.Refused != "" {
			add(n.Name, n.Sleep.Refused, "On Linux, type `sudo ollamamax install` there: it gives the service the rights for its sleep settings. That needs polkit (the package polkitd). If you have set sleep.command, check it")
		}
		if n.Lost() && n.NoWake != "" {
			add(n.Name, n.Why, "Check its power and its network. Turn on wake-on-LAN in its firmware and system, on Linux with `sudo ethtool -s INTERFACE wol g`")
			continue
		}
		if n.Asleep || n.Condition != cluster.Alive && n.Portable { // it sleeps
			add(n.Name, stateText(n, time.Now()), "")
			continue
		}
		if what, remedy := cutOff(s, network, n); what != "" {
			add(n.Name, what, remedy)
			continue
		}
		if n.Condition == cluster.Dead && n.Leaving {
			add(n.Name, stateText(n, time.Now()), "Start OllamaMax there again. If it is gone for good, type `ollamamax remove "+n.Name+"`")
			continue
		}
		if n.Condition == cluster.Dead && n.Cause == cluster.CauseRefused {
			add(n.Name, "OllamaMax is not running there, but the machine is on", capital(n.HowToRestartOllamaMax())+". If it is gone for good, type `ollamamax remove "+n.Name+"`")
			continue
		}
		if n.Condition != cluster.Alive {
			add(n.Name, stateText(n, time.Now()), "Check its power and its network. If it is gone for good, type `ollamamax remove "+n.Name+"`")
			continue
		}
		if n.State == cluster.Draining && !n.Leaving || n.State == cluster.Drained {
			add(n.Name, "it gets no new work, because somebody has drained it", "To give it work again, type `ollamamax undrain "+n.Name+"`")
		}
		if n.State == cluster.Removed {
			add(n.Name, "it is no longer in the cluster", "To let it join again, type there "+cluster.AsAdministrator(n.OS, "ollamamax uninstall")+
				", then "+cluster.AsAdministrator(n.OS, "ollamamax install --join TOKEN")+". Without the service, start `ollamamax serve --join TOKEN`")
		}
		if n.BadSettings != "" {
			add(n.Name, "its settings have a mistake: "+n.BadSettings,
				"Correct the file there, or OllamaMax may not start again. `ollamamax config check FILE` names the mistakes")
		}
		diagnoseEngine(n, add)
		diagnoseHardware(n, faults, add)
		diagnoseLending(n, add)
		diagnoseSplitModels(n, add)
		free := leastDisk(n)
		if free > 0 && free < littleDisk && n.ModelsDiskFree > free {
			add(n.Name, "the disk with the data of OllamaMax is almost full: "+cluster.FormatSize(free)+" free", "Delete files on it. The models are on another disk")
		} else if free > 0 && free < littleDisk {
			add(n.Name, "its disk is almost full: "+cluster.FormatSize(free)+" free", "Delete models with `ollamamax rm`, or other files")
		} else if free > 0 {
			add(n.Name, cluster.FormatSize(free)+" free on its disk", "")
		}
	}
	diagnoseContexts(s.Nodes, add)
	diagnoseVersions(s, add)
	diagnoseDiscovery(s, network, add)
	diagnoseClocks(network, add)
	diagnoseReachability(network, add)
	diagnoseLinks(s, network, add)
	diagnoseFaults(faults, add)
	return all
}

// diagnoseFaults adds what the cluster has noticed by itself, as `ollamamax faults` shows it. The doctor looks for some faults itself, and sees them
// earlier.
func diagnoseFaults(faults []cluster.Incident, add func(where, what, remedy string)) {
	own := []cluster.FaultClass{cluster.NodeDead, cluster.Partition, cluster.EngineCrashed, cluster.DiskFull, cluster.QuorumAtRisk}
	for _, f := range faults {
		if f.Ended != nil || f.Severity == cluster.Notice || slices.Contains(own, f.Class) {
			continue
		}
		where := "cluster"
		if len(f.Machines) == 1 {
			where = f.Machines[0].Name
		}
		add(where, f.What, f.Person)
	}
}

// diagnoseEngine checks a node's engine.
func diagnoseEngine(n *cluster.Node, add func(where, what, remedy string)) {
	engine := describeEngine(n)
	switch {
	case n.Engine == nil:
		return
	case n.Engine.Condition == cluster.EngineSilent:
		add(n.Name, engine.what, "")
		return
	case engine.what != "":
		add(n.Name, engine.what, capital(cmp.Or(engine.remedy, "read the log of the engine on that machine")))
		return
	}
	if n.Engine.Contained {
		add(n.Name, engine.short+" answers, in a container", "")
	} else {
		add(n.Name, engine.short+" answers", "")
	}
	if o := n.Engine.NoCopies; o != nil {
		add(n.Name, "it gets and gives no copies of models: "+plaintext.Line(o.Why), capital(plaintext.Line(cmp.Or(o.Remedy, "read its log"))))
	}
}

// diagnoseLending checks whether a node can lend the memory that its owner wants to lend.
func diagnoseLending(n *cluster.Node, add func(where, what, remedy string)) {
	switch lends, room := n.Lends, n.ForModels(); {
	case lends == nil:
	case lends.Version == "":
		add(n.Name, "it should lend "+cluster.FormatSize(lends.Total)+" of memory, but ggml-rpc-server is missing or does not start",
			"Install a release of llama.cpp there, which has this program, into a folder on the PATH of OllamaMax. On Debian 14 it is in llama.cpp-tools-extra and libggml0-backend-rpc")
	case room.All.Total > 0 && lends.Total > room.All.Total:
		add(n.Name, "it should lend "+cluster.FormatSize(lends.Total)+" of memory, and has "+cluster.FormatSize(room.All.Total)+" for models", "Lower engine.lend in its settings, or raise engine.memory if that is set")
	case room.Fast.Total > 0 && lends.Cards == 0:
		add(n.Name, "it lends "+cluster.FormatSize(lends.Total)+" of memory, but its ggml-rpc-server sees no graphics card, so its processor computes. "+
			"A release of llama.cpp for its card (CUDA, ROCm, Metal or Vulkan) is faster", "")
	default:
		add(n.Name, "it lends "+cluster.FormatSize(lends.Total)+" of memory to models that are larger than a machine", "")
	}
}

// diagnoseSplitModels finds the split models that a node leads and cannot run.
func diagnoseSplitModels(n *cluster.Node, add func(where, what, remedy string)) {
	for _, m := range n.Models {
		if m.CannotRun {
			add(n.Name, m.Name+" "+m.Spread, "Correct this, and send the model a prompt to check it")
		}
	}
}

// diagnoseVersions finds machines whose versions of llama.cpp cannot compute a model together.
func diagnoseVersions(s api.Status, add func(where, what, remedy string)) {
	var first *cluster.Node
	for _, n := range s.Nodes {
		if n.Condition != cluster.Alive || n.Lends == nil || n.Lends.Version == "" {
			continue
		}
		if first == nil {
			first = n
		}
		a, _, _ := strings.Cut(first.Lends.Version, ".")
		if b, _, _ := strings.Cut(n.Lends.Version, "."); a != b {
			add(n.Name, fmt.Sprintf("it cannot compute a model together with %s: their ggml-rpc-servers speak versions %s and %s", first.Name, n.Lends.Version, first.Lends.Version),
				"Install the same version of llama.cpp on both")
		}
	}
}

// diagnoseClocks finds wrong clocks. Clocks are compared with the asked node's. If all of them differ, the asked node's clock is wrong.
func diagnoseClocks(network api.Network, add func(where, what, remedy string)) {
	const remedy = "Let it set its clock from the internet; on Linux: sudo timedatectl set-ntp true"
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
		add("cluster", "the clocks agree", "")
	case len(wrong) == len(network.Clocks):
		add("this machine", "its clock differs from the clock of "+strings.Join(wrong, ", ")+" by "+network.Clocks[wrong[0]].String(), remedy)
	default:
		for _, name := range wrong {
			add(name, "its clock is wrong by "+network.Clocks[name].String(), remedy)
		}
	}
}

// diagnoseLinks finds machines that others cannot connect to. Such a machine works as long as it connects to the others itself.
func diagnoseLinks(s api.Status, network api.Network, add func(where, what, remedy string)) {
	for _, n := range s.Nodes {
		if n.Condition != cluster.Alive {
			continue
		}
		var reach, fail []string
		why := ""
		for _, l := range network.Links {
			switch {
			case l.To != n.Name, l.Error != "" && acrossNetworks(network, l):
			case l.Error != "":
				fail, why = append(fail, l.From), l.Error
			default:
				reach = append(reach, l.From)
				if l.VPN != "" {
					add(l.From, "it reaches "+l.To+" through a VPN, "+l.VPN+": copies of models may be slow", "")
				}
			}
		}
		port := "TCP and UDP port " + portOf(n.P2PAddrs)
		switch {
		case len(fail) == 0 && len(reach) > 0:
			add(n.Name, "reached by "+strings.Join(reach, ", "), "")
		case len(fail) > 0 && len(reach) == 0:
			add(n.Name, fmt.Sprintf("%s cannot connect to it (%s)", strings.Join(fail, ", "), why), "Open "+port+" in the firewall of "+n.Name)
		case len(fail) > 0:
			add(n.Name, fmt.Sprintf("%s cannot connect to it (%s); %s can", strings.Join(fail, ", "), why, strings.Join(reach, ", ")),
				"Look for a firewall between them that blocks "+port)
		}
	}
	for _, name := range network.Missing {
		if n := slices.IndexFunc(s.Nodes, func(n *cluster.Node) bool { return n.Name == name && n.Condition == cluster.Alive }); n >= 0 {
			add(name, "it did not say which machines it reaches", "Upgrade it if its version is older, or try again")
		}
	}
}

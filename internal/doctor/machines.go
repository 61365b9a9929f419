package doctor

import (
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/plaintext"
)

// littleDisk is the number of free bytes below which a disk counts as almost full. Many models are larger.
const littleDisk = 10 << 30

// diagnoseQuorum says why configuration changes are not possible, if that is so.
func diagnoseQuorum(s api.Status, add addFunc) {
	if s.Apart != "" {
		add("this node", "it serves requests, but takes no part in configuration changes", plaintext.Capital(s.Apart))
		return
	}
	// A node that was removed has no quorum for the few seconds until it has founded its own cluster.
	if s.Quorum || s.Removed() {
		return
	}

	const noLeader = "there is no quorum and no leader: requests are still served, but configuration changes are not possible"
	anyOffline := slices.ContainsFunc(s.Nodes, func(n *cluster.Node) bool { return n.Condition != cluster.Alive })
	switch {
	case !anyOffline:
		add("cluster", "all nodes are online, but this one sees no leader: it serves requests, but cannot make configuration changes",
			"Wait a minute. If that does not help, check whether another machine runs with a copy of this node's data directory, "+
				"and stop it. Then restart OllamaMax here")
	case cluster.VotersToWake(s.Nodes) != nil:
		add("cluster", "the voters are asleep; a configuration change will wake them", "")
	case slices.ContainsFunc(s.Nodes, (*cluster.Node).RunsOldRelease):
		add("cluster", noLeader, "Upgrade the nodes whose version is too old")
	case mayBeAway(s):
		add("this node", "it reaches no other node, so it serves only its own models, and configuration changes must wait. "+awayAdvice, "")
	default:
		add("cluster", noLeader, "Start the nodes that are offline. If most nodes are permanently lost, see `ollamamax recover --help`")
	}
}

// diagnoseSleep checks whether a node can sleep and be woken as it is configured to.
func diagnoseSleep(s api.Status, n *cluster.Node, add addFunc) {
	if n.Sleep == nil {
		return
	}

	// Only a running node in the same network can wake this one. While this one is awake, a sleeping node may still take that role.
	hasNeighbour := len(n.Neighbours(s.Nodes)) > 0
	mayGetNeighbour := !n.Asleep && slices.ContainsFunc(s.Nodes, (*cluster.Node).Wakeable)
	if !hasNeighbour && !mayGetNeighbour {
		add(n.Name, cluster.NoNeighbour,
			"Keep a node with this version of OllamaMax running in the same IPv4 network, or turn off sleep.wake")
	}

	if n.Sleep.Refused != "" {
		add(n.Name, n.Sleep.Refused,
			"On Linux, run `sudo ollamamax install` there to give the service the permissions that its sleep settings need. "+
				"That needs polkit (the package polkitd). If you have set sleep.command, check it")
	}
}

// absence explains why a node does not respond. The other rules skip an absent node, because its entry is out of date.
func absence(s api.Status, network api.Network, n *cluster.Node) (what, remedy string, absent bool) {
	state := StateText(n, time.Now())
	probablyAsleep := n.Condition != cluster.Alive && n.MayVanish()
	isOutOfReach := n.ID != s.Self && !s.Quorum && mayBeAway(s)
	knownCause, knownRemedy := explainUnreachable(s, network, n)

	// Removing a node needs a quorum.
	orRemove := ""
	if s.Quorum {
		orRemove = ". If it is permanently gone, run `ollamamax remove " + n.Name + "`"
	}

	switch {
	case n.Lost() && n.NoWake != "":
		return n.Why, "Check its power and network. Enable Wake-on-LAN in its firmware and operating system, " +
			"on Linux with `sudo ethtool -s INTERFACE wol g`", true
	case n.Asleep || probablyAsleep:
		return state, "", true
	case knownCause != "":
		return knownCause, knownRemedy, true
	case n.Condition == cluster.Dead && n.Leaving:
		return state, "Start OllamaMax there again" + orRemove, true
	case isOutOfReach:
		return "it cannot be reached from here", "", true
	case n.Condition == cluster.Dead && n.Cause == cluster.CauseRefused:
		return "the machine is on, but OllamaMax is not running on it", plaintext.Capital(n.HowToRestartOllamaMax()) + orRemove, true
	case n.Condition == cluster.Dead && n.Cause == cluster.CauseClosed:
		return "OllamaMax is not running on it: it has crashed, or the machine was shut down",
			"Check that the machine is on. If it is, " + n.HowToRestartOllamaMax() + orRemove, true
	case n.Condition == cluster.Dead && n.OS == "windows":
		// Windows Firewall sends no refusal from a closed port, so the silence says nothing about the machine.
		return state, "Check its power and network. If it is on, " + n.HowToRestartOllamaMax() + orRemove, true
	case n.Condition != cluster.Alive:
		return state, "Check its power and network, and that OllamaMax is running there" + localNetworkHint(s, network, n) + orRemove, true
	}
	return "", "", false
}

// diagnoseDrain finds a node that is drained.
func diagnoseDrain(n *cluster.Node, add addFunc) {
	if (n.State == cluster.Draining && !n.Leaving) || n.State == cluster.Drained {
		add(n.Name, "it is drained, so it gets no new requests", "To send it requests again, run `ollamamax undrain "+n.Name+"`")
	}
}

// diagnoseLeft warns of a node that has left its cluster. It serves its own clients, so its owner may want nothing more.
func diagnoseLeft(n *cluster.Node, warn addFunc) {
	if n.Left == "" {
		return
	}
	warn(n.Name, "it is no longer in the cluster, and tells load balancers that it is not ready",
		"To keep it as a single node, run `ollamamax key create NAME` there. To rejoin it, run "+
			cluster.AsInstaller(n.OS, n.PerUser, "ollamamax uninstall")+" there, which also deletes the installed program, and then "+
			cluster.AsInstaller(n.OS, n.PerUser, "ollamamax install --join TOKEN")+
			" with your download. Without the service, run `ollamamax serve --join TOKEN`")
}

// diagnoseSettingsFile reports an error in a node's configuration file.
func diagnoseSettingsFile(n *cluster.Node, add addFunc) {
	if n.BadSettings != "" {
		add(n.Name, "its configuration file has an error: "+n.BadSettings,
			"Correct the file there, or OllamaMax may not start again. Run `ollamamax config check` there to list the errors")
	}
}

// diagnoseDisk checks the fuller one of a machine's disks.
func diagnoseDisk(n *cluster.Node, add addFunc) {
	free := n.LeastDiskFree()
	isKnown := free > 0
	if !isKnown {
		return
	}

	size := cluster.FormatSize(free)
	switch {
	case free >= littleDisk:
		add(n.Name, size+" free on its disk", "")
	case n.DataDiskIsFuller():
		add(n.Name, "the disk with OllamaMax's data directory is almost full: "+size+" free",
			"Free up space on it. Deleting models will not help, because they are on another disk")
	default:
		add(n.Name, "its disk is almost full: "+size+" free",
			"Delete models there with `ollamamax place MODEL --remove "+n.Name+"`, or other files")
	}
}

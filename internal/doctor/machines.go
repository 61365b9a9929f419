package doctor

import (
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/plaintext"
)

const littleDisk = 10 << 30 // bytes free; many models are larger

// diagnoseAgreement says why the cluster cannot be changed, if that is so.
func diagnoseAgreement(s api.Status, add addFunc) {
	const noLeader = "there is no leader: prompts are answered, but nothing can be changed"
	away := func(n *cluster.Node) bool { return n.Condition != cluster.Alive }
	switch {
	case s.Apart != "":
		add("this machine", "it answers prompts, but takes no part in changes to the cluster", plaintext.Capital(s.Apart))
	case s.Quorum:
	case !slices.ContainsFunc(s.Nodes, away) && !s.Removed():
		add("cluster", "all machines are on, but this one knows no leader: it answers prompts, and cannot change anything",
			"Wait a minute. If that does not help, look for a copy of this machine's data directory that runs on another machine, "+
				"and stop it. Then restart OllamaMax here")
	case cluster.VotersToWake(s.Nodes) != nil:
		add("cluster", "the machines that vote are asleep; a change wakes them", "")
	case slices.ContainsFunc(s.Nodes, (*cluster.Node).RunsOldRelease):
		add("cluster", noLeader, "Upgrade the machines that are too old")
	case !s.Removed():
		add("cluster", noLeader, "Start the machines that are off. If most machines are lost for good, see `ollamamax recover --help`")
	}
}

// diagnoseSleep checks whether a machine can sleep and be woken, as its settings want.
func diagnoseSleep(s api.Status, n *cluster.Node, add addFunc) {
	if n.Sleep == nil {
		return
	}
	if len(n.Neighbours(s.Nodes)) == 0 && !slices.ContainsFunc(s.Nodes, func(o *cluster.Node) bool { return o.Wakeable() && !n.Asleep }) {
		add(n.Name, cluster.NoNeighbour, "Keep a machine with this version of OllamaMax on in the same IPv4 network, or turn off sleep.wake")
	}
	if n.Sleep.Refused != "" {
		add(n.Name, n.Sleep.Refused, "On Linux, type `sudo ollamamax install` there: it gives the service the rights for its sleep settings. "+
			"That needs polkit (the package polkitd). If you have set sleep.command, check it")
	}
}

// absence explains why a machine does not answer. The other rules leave out an absent machine, because its entry is old.
func absence(s api.Status, network api.Network, n *cluster.Node) (what, remedy string, absent bool) {
	state, orRemove := StateText(n, time.Now()), ". If it is gone for good, type `ollamamax remove "+n.Name+"`"
	what, remedy = cutOff(s, network, n)
	switch {
	case n.Lost() && n.NoWake != "":
		return n.Why, "Check its power and its network. Turn on wake-on-LAN in its firmware and system, " +
			"on Linux with `sudo ethtool -s INTERFACE wol g`", true
	case n.Asleep, n.Condition != cluster.Alive && n.Portable: // it sleeps
		return state, "", true
	case what != "":
		return what, remedy, true
	case n.Condition == cluster.Dead && n.Leaving:
		return state, "Start OllamaMax there again" + orRemove, true
	case n.Condition == cluster.Dead && n.Cause == cluster.CauseRefused:
		return "OllamaMax is not running there, but the machine is on", plaintext.Capital(n.HowToRestartOllamaMax()) + orRemove, true
	case n.Condition != cluster.Alive:
		return state, "Check its power and its network" + orRemove, true
	}
	return "", "", false
}

// diagnoseService finds a machine that is drained or removed, or has a mistake in its settings.
func diagnoseService(n *cluster.Node, add addFunc) {
	if n.State == cluster.Draining && !n.Leaving || n.State == cluster.Drained {
		add(n.Name, "it gets no new work, because somebody has drained it", "To give it work again, type `ollamamax undrain "+n.Name+"`")
	}
	if n.State == cluster.Removed {
		add(n.Name, "it is no longer in the cluster", "To let it join again, type there "+cluster.AsAdministrator(n.OS, "ollamamax uninstall")+
			", then "+cluster.AsAdministrator(n.OS, "ollamamax install --join TOKEN")+". Without the service, start `ollamamax serve --join TOKEN`")
	}
	if n.BadSettings != "" {
		add(n.Name, "its settings have a mistake: "+n.BadSettings,
			"Correct the file there, or OllamaMax may not start again. `ollamamax config check FILE` there names the mistakes")
	}
}

// diagnoseDisk checks the fuller one of a machine's disks.
func diagnoseDisk(n *cluster.Node, add addFunc) {
	free := n.LeastDiskFree()
	switch size := cluster.FormatSize(free); {
	case free <= 0: // unknown
	case free >= littleDisk:
		add(n.Name, size+" free on its disk", "")
	case n.DataDiskIsFuller():
		add(n.Name, "the disk with the data of OllamaMax is almost full: "+size+" free", "Delete files on it. The models are on another disk")
	default:
		add(n.Name, "its disk is almost full: "+size+" free", "Delete models with `ollamamax rm MODEL`, or other files")
	}
}

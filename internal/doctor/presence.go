package doctor

import (
	"fmt"
	"slices"
	"strings"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
)

// PresenceText says why a node counts as intermittent or as always on. It returns "" for a node that simply has not been off.
func PresenceText(n *cluster.Node) string {
	switch {
	case n.IsSetAlwaysOn():
		return "always on (node.always_on is true)"
	case !n.Intermittent:
		return ""
	case n.PresenceFrom == cluster.FromSetting:
		return "intermittent (node.always_on is false)"
	case n.PresenceFrom == cluster.FromHistory:
		return "intermittent (it was suspended or shut down repeatedly)"
	case n.PresenceFrom == cluster.FromNewness:
		return "intermittent (it is new, and another node is set to be always on)"
	case n.Portable:
		return "intermittent (it has a battery)"
	}
	return "intermittent (sleep.wake is on)"
}

// VotersText says which nodes vote on configuration changes, or returns "" if that is unknown.
func VotersText(nodes []*cluster.Node) string {
	var voters []string
	for _, n := range nodes {
		if n.Role == cluster.Voter {
			voters = append(voters, n.Name)
		}
	}

	switch len(voters) {
	case 0:
		return ""
	case 1:
		return "Voter: " + voters[0] + " (configuration changes need it)"
	}
	return fmt.Sprintf("Voters: %s (configuration changes need %d of them)", strings.Join(voters, ", "), len(voters)/2+1)
}

// awayAdvice is for a laptop that hears no other node. Recovering the cluster there, or removing a node, would harm a healthy cluster.
const awayAdvice = "No action is needed while this laptop is away. At home, check its Wi-Fi, and the power of the other nodes"

// mayBeAway reports whether this node is a laptop that cannot tell why it hears no other node. A machine that refuses connections is on.
func mayBeAway(s api.Status) bool {
	refuses := func(n *cluster.Node) bool { return n.Condition == cluster.Dead && n.Cause == cluster.CauseRefused }
	return cluster.MayBeAwayFromHome(s.Self, s.Nodes) && !slices.ContainsFunc(s.Nodes, refuses)
}

// QuorumAdvice returns sentences on how a cluster without a quorum gets it back.
func QuorumAdvice(s api.Status) (advice []string) {
	if slices.ContainsFunc(s.Nodes, (*cluster.Node).RunsOldRelease) {
		return []string{"Upgrade every node to this node's version, as described in docs/upgrade.md."}
	}
	if mayBeAway(s) {
		return []string{awayAdvice + "."}
	}

	var off []string
	for _, n := range s.Nodes {
		if n.Role == cluster.Voter && n.Condition == cluster.Dead {
			off = append(off, n.Name)
		}
	}
	if len(off) == 0 {
		return nil
	}

	advice = append(advice,
		"Start or reconnect "+strings.Join(off, ", ")+". If that is no longer possible, see `ollamamax recover --help`.")
	anyAlwaysOn := slices.ContainsFunc(s.Nodes, func(n *cluster.Node) bool { return !n.Intermittent })
	if !anyAlwaysOn {
		advice = append(advice, "No node is always on. To make changes at any hour, leave one on and set node.always_on to true there.")
	}
	return advice
}

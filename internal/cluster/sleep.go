package cluster

import (
	"slices"
	"time"
)

// Sleep is an owner's permission to wake a machine, and says how. Only the machine itself reports it.
type Sleep struct {
	Cards []NetworkCard `json:"cards,omitempty"`
	// WakeSeconds is how long the machine may take to wake.
	WakeSeconds int `json:"wake_seconds"`
	// NotDuring are the hours in which the machine must not be woken. Its time zone is UTCOffset seconds east of UTC.
	NotDuring []string `json:"not_during,omitempty"`
	UTCOffset int      `json:"utc_offset,omitempty"`
	// Announced says that the machine goes to sleep now. If its system puts it to sleep, it only falls silent.
	Announced bool `json:"announced,omitempty"`
	// StaysAwake says why the machine does not go to sleep, although the cluster has no work for it.
	StaysAwake string `json:"stays_awake,omitempty"`
	// Refused says what the machine's system does not let OllamaMax do: keep it awake, or put it to sleep.
	Refused string `json:"refused,omitempty"`
}

// NetworkCard is a network card that may wake its machine.
type NetworkCard struct {
	MAC string `json:"mac"`
	IP  string `json:"ip"`
	LAN string `json:"lan"` // such as 192.168.1.0/24
}

// MaxWakeTimeout is the longest time that anybody waits for a machine to wake.
const MaxWakeTimeout = 10 * time.Minute

// Timeout returns how long the machine may take to wake.
func (s *Sleep) Timeout() time.Duration {
	return time.Duration(min(max(s.WakeSeconds, 1), int(MaxWakeTimeout.Seconds()))) * time.Second
}

// Wakeable reports whether the node sleeps, and a request may wake it and wait for it.
func (n *Node) Wakeable() bool { return n.Asleep && n.NoWake == "" }

// Lost reports whether the node is dead and does not just sleep.
func (n *Node) Lost() bool { return n.Condition == Dead && !n.Asleep }

// Away reports whether the node is gone, and that was to be expected: it comes and goes, or somebody has stopped or drained it.
func (n *Node) Away() bool {
	return n.Condition == Dead && (n.MayVanish() || n.Asleep || n.Leaving || n.State == Draining || n.State == Drained)
}

// Neighbours returns the nodes that can wake n: they are awake, and in one of its local networks. A network at another site may have the
// same addresses; only n itself can tell.
func (n *Node) Neighbours(nodes []*Node) (found []*Node) {
	for _, other := range nodes {
		beside := func(c NetworkCard) bool {
			return slices.ContainsFunc(other.Cards, func(o NetworkCard) bool { return o.LAN == c.LAN })
		}
		if other.ID != n.ID && other.Condition != Dead && n.Sleep != nil && slices.ContainsFunc(n.Sleep.Cards, beside) {
			found = append(found, other)
		}
	}
	return found
}

// HasAlwaysOnVoter reports whether a voter has said that it stays on.
func HasAlwaysOnVoter(nodes []*Node) bool {
	return slices.ContainsFunc(nodes, func(n *Node) bool { return n.Role == Voter && n.PresenceFrom != "" && !n.Intermittent })
}

// VotersToWake returns as many sleeping voters as a majority lacks. It returns nil if none are needed, or too few can be woken. It also
// returns nil if a voter is always on, because the quorum then does not normally depend on sleeping nodes.
func VotersToWake(nodes []*Node) []*Node {
	if HasAlwaysOnVoter(nodes) {
		return nil
	}
	var sleepers []*Node
	voters, here := 0, 0
	for _, n := range nodes {
		if n.Role != Voter {
			continue
		}
		if voters++; n.Condition != Dead {
			here++
		} else if n.Wakeable() {
			sleepers = append(sleepers, n)
		}
	}
	if missing := voters/2 + 1 - here; missing > 0 && missing <= len(sleepers) {
		return sleepers[:missing]
	}
	return nil
}

// NoNeighbour explains that a machine has no Neighbours.
const NoNeighbour = "no other node in its LAN is awake to send it a Wake-on-LAN packet"

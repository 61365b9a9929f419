package cluster

import (
	"slices"
	"time"
)

// Sleep says how to wake a machine with Wake-on-LAN. Only the machine itself reports it, and only if its owner allows waking it.
type Sleep struct {
	Cards []NetworkCard `json:"cards,omitempty"`
	// WakeSeconds is how long the machine may take to wake.
	WakeSeconds int `json:"wake_seconds"`
	// NotDuring are the hours in which the machine must not be woken. Its time zone is UTCOffset seconds east of UTC.
	NotDuring []string `json:"not_during,omitempty"`
	UTCOffset int      `json:"utc_offset,omitempty"`
	// Announced says that OllamaMax is putting the machine to sleep now. If the operating system does that, there is no announcement.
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
	seconds := min(max(s.WakeSeconds, 1), int(MaxWakeTimeout.Seconds()))
	return time.Duration(seconds) * time.Second
}

// Wakeable reports whether the node sleeps, and a request may wake it and wait for it.
func (n *Node) Wakeable() bool { return n.Asleep && n.NoWake == "" }

// Lost reports whether the node is dead and does not just sleep.
func (n *Node) Lost() bool { return n.Condition == Dead && !n.Asleep }

// Away reports whether the node is gone, and that was to be expected: it comes and goes, or somebody has stopped or drained it.
func (n *Node) Away() bool {
	comesAndGoes := n.MayVanish() || n.Asleep
	takenOutOfService := n.Leaving || n.State == Draining || n.State == Drained
	return n.Condition == Dead && (comesAndGoes || takenOutOfService)
}

// Neighbours returns the nodes that can wake n: they are awake, and in one of its local networks. The result may include a node at
// another site whose network has the same addresses, because only n itself could tell the difference.
func (n *Node) Neighbours(nodes []*Node) (found []*Node) {
	if n.Sleep == nil {
		return nil
	}

	for _, other := range nodes {
		if other.ID != n.ID && other.Condition != Dead && shareLAN(n.Sleep.Cards, other.Cards) {
			found = append(found, other)
		}
	}
	return found
}

// shareLAN reports whether two machines have network cards in the same LAN.
func shareLAN(cards, others []NetworkCard) bool {
	for _, card := range cards {
		if slices.ContainsFunc(others, func(other NetworkCard) bool { return other.LAN == card.LAN }) {
			return true
		}
	}
	return false
}

// HasAlwaysOnVoter reports whether a voter has said that it stays on.
func HasAlwaysOnVoter(nodes []*Node) bool {
	return slices.ContainsFunc(nodes, func(n *Node) bool {
		// A voter that has sent no entry may be intermittent.
		hasReported := n.PresenceFrom != ""
		return n.Role == Voter && hasReported && !n.Intermittent
	})
}

// VotersToWake returns as many sleeping voters as a quorum needs. It returns nil if none are needed, or too few can be woken. It also
// returns nil if a voter is always on, because the quorum then does not normally depend on sleeping nodes.
func VotersToWake(nodes []*Node) []*Node {
	if HasAlwaysOnVoter(nodes) {
		return nil
	}

	var sleepers []*Node
	var voters, awake int
	for _, n := range nodes {
		if n.Role != Voter {
			continue
		}
		voters++
		if n.Condition != Dead {
			awake++
		} else if n.Wakeable() {
			sleepers = append(sleepers, n)
		}
	}

	quorum := voters/2 + 1
	missing := quorum - awake
	if missing > 0 && missing <= len(sleepers) {
		return sleepers[:missing]
	}
	return nil
}

// NoNeighbour explains that a machine has no Neighbours.
const NoNeighbour = "no other node in its LAN is awake to send it a Wake-on-LAN packet"

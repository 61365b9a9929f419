package consensus

import (
	"slices"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// condition is the leader's judgement of a node.
type condition int

const (
	// lost: unreachable for so long that another node may get its vote.
	lost condition = iota
	// unsteady: neither up nor lost. The node keeps its role.
	unsteady
	// up: reachable and up to date for a while.
	up
)

// situation is the input of nextChange.
type situation struct {
	servers    []raftServer     // Raft's configuration
	members    []cluster.NodeID // State's members, the oldest first
	conditions map[cluster.NodeID]condition
	uninformed map[cluster.NodeID]bool // removed members that have not yet received their removal
	self       cluster.NodeID          // the leader, a voter; always up
	leaving    bool                    // the leader will stop soon; see HandOver
	finishing  bool                    // the leader has announced its stop, and takes no commands from other nodes
	maxVoters  int                     // Config.Voters
	nonvoting  map[cluster.NodeID]bool // members that must not be voters; see Deps.Votes
	stopping   []cluster.NodeID        // voters that are not up, but still vote; see awaitDemotion
}

type raftServer struct {
	id    cluster.NodeID
	votes bool
}

// action is the kind of a change.
type action string

const (
	observe  action = "observe"  // add the node as an observer
	promote  action = "promote"  // make the observer a voter
	demote   action = "demote"   // make the voter an observer
	drop     action = "drop"     // remove the node from Raft
	transfer action = "transfer" // hand the leadership to the node
)

type change struct {
	action action
	id     cluster.NodeID
}

// nextChange returns the next change that adapts Raft's configuration to the members, if any. The leader calls it again
// after each change. The rules are:
//
//  1. Every member is a voter or an observer. Removed members leave Raft.
//  2. The voters are members. Their number is the greatest odd number that exceeds neither maxVoters nor the number of
//     members that could vote. A cluster of two nodes has one voter and one observer.
//  3. A voter loses its vote only if the voter is lost and an observer that is up has replaced it. The observer is
//     promoted first. Without such an observer, the lost node stays a voter.
//  4. After each change a majority of the voters is up, so that the cluster can commit the change.
//  5. If it is safe, a removed member loses its vote before any member does, because its machine may be switched off at
//     any moment.
//  6. A leader hands over the leadership if it is leaving, was removed, or must not vote. If no other voter is up, it
//     promotes one first. A finishing leader hands over only if the other voters are a majority.
func nextChange(p situation) (change, bool) {
	server, member := map[cluster.NodeID]bool{}, map[cluster.NodeID]bool{}
	for _, s := range p.servers {
		server[s.id] = true
	}
	for _, id := range p.members {
		member[id] = true
		if !server[id] {
			return change{observe, id}, true
		}
	}
	votes := map[cluster.NodeID]bool{}
	for _, s := range p.servers {
		if s.votes {
			votes[s.id] = true
		} else if !member[s.id] && !p.uninformed[s.id] {
			return change{drop, s.id}, true
		}
	}

	if !member[p.self] { // a removed node has forgotten the others, and would take all their votes
		p.nonvoting = nil
	}
	mustHandOver := p.leaving || !member[p.self] || p.nonvoting[p.self]
	successor, others := p.successor(votes)
	wantsHandOver := mustHandOver || p.finishing
	if wantsHandOver && successor != "" && (!member[p.self] || others >= len(votes)/2+1) {
		return change{transfer, successor}, true
	}

	desired := p.desiredVoters(votes)
	for _, id := range p.members {
		if desired[id] && !votes[id] {
			return change{promote, id}, true // the node is up, so the majority remains
		}
	}
	for _, id := range p.voters() {
		if p.uninformed[id] && !member[id] {
			return change{}, false // wait until the removed member knows
		}
	}
	// Removed members lose their votes first, then the newest members. In both groups the lost ones go first.
	worstFirst := []condition{lost, unsteady, up}
	for _, worst := range worstFirst {
		for _, id := range p.voters() {
			if !member[id] && id != p.self && p.condition(id) == worst && p.safeWithout(votes, id) {
				return change{drop, id}, true
			}
		}
	}
	var order []cluster.NodeID
	for _, worst := range worstFirst {
		for _, id := range slices.Backward(p.members) {
			if p.condition(id) == worst && !slices.Contains(p.stopping, id) {
				order = append(order, id)
			}
		}
	}
	// Stopping voters are demoted last, because they wait for their demotion, while an intermittent voter may be gone already.
	for _, id := range append(order, p.stopping...) {
		if votes[id] && !desired[id] && id != p.self && p.safeWithout(votes, id) {
			return change{demote, id}, true
		}
	}
	if mustHandOver && successor != "" {
		return change{transfer, successor}, true
	}
	return change{}, false
}

// desiredVoters returns the nodes that should be voters. It prefers current voters that are not lost, so that votes rarely
// move. Then come observers that are up, then lost voters.
func (p situation) desiredVoters(votes map[cluster.NodeID]bool) map[cluster.NodeID]bool {
	var order []cluster.NodeID
	for _, fits := range []func(cluster.NodeID) bool{
		func(id cluster.NodeID) bool { return id == p.self },
		func(id cluster.NodeID) bool { return id != p.self && votes[id] && p.condition(id) == up },
		func(id cluster.NodeID) bool { return votes[id] && p.condition(id) == unsteady },
		func(id cluster.NodeID) bool { return !votes[id] && p.condition(id) == up },
		func(id cluster.NodeID) bool { return votes[id] && p.condition(id) == lost && !p.leaving },
	} {
		for _, id := range p.members {
			if fits(id) && !p.nonvoting[id] && !(p.leaving && id == p.self) {
				order = append(order, id)
			}
		}
	}
	n := min(len(order), p.maxVoters)
	if n%2 == 0 {
		n--
	}
	desired := map[cluster.NodeID]bool{}
	for _, id := range order[:max(n, 0)] {
		desired[id] = true
	}
	return desired
}

// successor returns the voter that should lead next, or "" if no other voter is up. others is the number of other voters that are up.
func (p situation) successor(votes map[cluster.NodeID]bool) (next cluster.NodeID, others int) {
	for _, id := range p.voters() {
		if id != p.self && p.condition(id) == up {
			others++
		}
	}
	for _, id := range p.members {
		if id != p.self && votes[id] && p.condition(id) == up && !p.nonvoting[id] {
			return id, others
		}
	}
	return "", others
}

// safeWithout reports whether the voters other than id have a majority that is up. A stopping voter counts unless id is reliable.
func (p situation) safeWithout(votes map[cluster.NodeID]bool, id cluster.NodeID) bool {
	n, alive := len(votes)-1, 0
	reliable := p.condition(id) == up && !p.nonvoting[id]
	for _, v := range p.voters() {
		if v != id && (p.condition(v) == up || (!reliable && slices.Contains(p.stopping, v))) {
			alive++
		}
	}
	return alive >= n/2+1
}

func (p situation) voters() []cluster.NodeID {
	var ids []cluster.NodeID
	for _, s := range p.servers {
		if s.votes {
			ids = append(ids, s.id)
		}
	}
	return ids
}

func (p situation) condition(id cluster.NodeID) condition {
	if id == p.self {
		return up
	}
	return p.conditions[id]
}

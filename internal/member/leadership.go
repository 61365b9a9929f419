package member

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/consensus"
	"github.com/ollamamax/ollamamax/internal/member/admission"
	"github.com/ollamamax/ollamamax/internal/mesh/peercall"
)

// unknownFor is how long a member may refuse this node as unknown before this node hands the leadership over.
const unknownFor = 3 * time.Second

// newcomerFor is how long it may take until a new member and all others know of each other.
const newcomerFor = 2 * time.Minute

// lostFor is how long the leader must have heard nothing from a node that another voter reaches. After a shorter time, that node may have
// died without the voter knowing yet.
const lostFor = 30 * time.Second

// Refused is called when a peer has refused this node, with the reason that the peer gave.
func (m *Member) Refused(by cluster.NodeID, reason string) {
	why := admission.Refusal(reason)
	if _, member := m.State().Members[by]; member && errors.Is(why, cluster.ErrBarred) {
		m.heardIncarnation(admission.Incarnation(reason))
	}
	m.notAdmitted(by, why)
}

// notAdmitted handles a member's refusal to admit this node.
func (m *Member) notAdmitted(by cluster.NodeID, why error) {
	member := m.State().Members[by]
	// While there is a quorum, one member's word is not enough, because that member's State may be the one that has diverged.
	if errors.Is(why, cluster.ErrBarred) && member.ID == by && !m.Agreed().Quorum {
		m.noteRemoval("removed from the cluster, according to " + member.Name)
	}
	if errors.Is(why, cluster.ErrNotMember) {
		select {
		case m.refused <- by:
		default: // it will refuse again
		}
	}
}

// keepReachingAll runs until ctx ends. It hands the leadership over if this node has lost a member that another voter reaches, or if a
// member keeps refusing this node as unknown. If there is no leader, that member may have been restored from a backup that is older than
// this node's membership. A token then makes this node known again, and the newer State wins.
func (m *Member) keepReachingAll(ctx context.Context) {
	refused := map[cluster.NodeID]time.Time{} // since when
	advised := false
	ticker := time.NewTicker(lostFor / 3)
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
			if v := m.deps.View(); v.Leader == m.id {
				if next, lost := reachesMore(v, time.Now()); next != nil {
					m.log.Info("transferring leadership, because this node cannot reach all other nodes",
						"leader", next.Name, "lost", lost.Name)
					if err := m.Transfer(ctx, next.ID); err != nil {
						m.log.Warn("cannot transfer leadership", "leader", next.Name, "err", err)
					}
				}
			}
		case id := <-m.refused:
			if first, again := refused[id]; !again || time.Since(first) > 4*unknownFor {
				refused[id] = time.Now()
			} else if time.Since(first) > unknownFor {
				delete(refused, id)
				if m.Agreed().Quorum {
					m.letKnownLead(ctx, id)
				} else if m.askByToken(ctx) == nil && !advised && haveMet(m.State(), m.id, id, time.Now()) {
					advised = true
					m.log.Error("another node no longer knows this one: was it restored from an old backup? "+
						"To bring both back in sync, run `ollamamax token create` there, and start this node with --join and that token",
						"machine", m.State().Members[id].Name)
				}
			}
		}
	}
}

// haveMet reports whether two members have both belonged to the cluster for so long that each must have known the other. Nodes that join
// at the same moment refuse each other until both have the State.
func haveMet(state *cluster.State, a, b cluster.NodeID, now time.Time) bool {
	isSettled := func(id cluster.NodeID) bool {
		member, known := state.Members[id]
		return known && now.Sub(member.JoinedAt).Abs() > newcomerFor // the time is from another node's clock
	}
	return isSettled(a) && isSettled(b)
}

// reachesMore returns a voter that reaches a node that this one has lost, or nil. The voter must also reach every node that this one
// reaches, so that the leadership cannot go back and forth.
func reachesMore(v *cluster.View, now time.Time) (voter, lost *cluster.Node) {
	for _, lost := range v.Nodes {
		if lost.Condition != cluster.Dead || now.Sub(lost.LastSeen) < lostFor {
			continue
		}
		for _, voter := range v.Nodes {
			misses := func(node *cluster.Node) bool {
				_, reaches := voter.PeerAddrs[node.ID]
				return !reaches && node != voter && (node == lost || node.Condition == cluster.Alive)
			}
			if voter.ID != v.Self && voter.Role == cluster.Voter && voter.Condition == cluster.Alive &&
				!voter.Leaving && !slices.ContainsFunc(v.Nodes, misses) {
				return voter, lost
			}
		}
	}
	return nil, nil
}

// letKnownLead hands the leadership to the live voter that joined first, if this node leads. A member that was offline, and reaches too
// few of the voters that it knows, can learn of newer members only from a leader that it knows.
func (m *Member) letKnownLead(ctx context.Context, stranded cluster.NodeID) {
	state, v := m.State(), m.deps.View()
	if _, member := state.Members[stranded]; !member || v.Leader != m.id {
		return
	}
	for _, other := range state.Sorted() {
		if other.ID == m.id {
			return // no earlier member is a live voter
		}
		if node := v.Node(other.ID); node != nil && node.Condition == cluster.Alive && node.Role == cluster.Voter {
			m.log.Info("transferring leadership, because a node that was offline does not know this one",
				"leader", other.Name, "away", state.Members[stranded].Name)
			if err := m.Transfer(ctx, other.ID); err != nil {
				m.log.Warn("cannot transfer leadership", "leader", other.Name, "err", err)
			}
			return
		}
	}
}

func (m *Member) serveTransfer(w http.ResponseWriter, r *http.Request) {
	var to api.NodeName
	if !peercall.Read(w, r, peercall.Small, &to) {
		return
	}
	err := cluster.ErrNotLeader
	if c := m.consensus.Load(); c != nil {
		err = c.Transfer(r.Context(), cluster.NodeID(to.Node))
	}
	peercall.Respond(w, applied{}, err)
}

// Transfer hands the leadership over, through the leader. It waits a while for one to be elected.
func (m *Member) Transfer(ctx context.Context, to cluster.NodeID) error {
	ctx, cancel := context.WithTimeout(ctx, TransferTimeout)
	defer cancel()
	for {
		err := m.askToTransfer(ctx, to)
		if !errors.Is(err, cluster.ErrNotLeader) && !errors.Is(err, cluster.ErrNoQuorum) {
			return err
		}
		select {
		case <-ctx.Done():
			return err
		case <-time.After(transferAgain):
		}
	}
}

const (
	// TransferTimeout is how long Transfer waits for the election of a leader.
	TransferTimeout = 5 * time.Second
	transferAgain   = 100 * time.Millisecond
)

func (m *Member) askToTransfer(ctx context.Context, to cluster.NodeID) error {
	c := m.consensus.Load()
	if c == nil {
		return cluster.ErrNotMember
	}
	leader := c.Status().Leader
	switch leader {
	case "":
		return cluster.ErrNoQuorum
	case m.id:
		return c.Transfer(ctx, to)
	}
	return m.peers.Call(ctx, leader, http.MethodPost, transferPath, api.NodeName{Node: string(to)}, &applied{})
}

// stepDown hands the leadership over before this node is removed. Afterwards the others do not let it in, and could not take over.
func (m *Member) stepDown(ctx context.Context, agreement *consensus.Consensus) error {
	if agreement.Status().Leader != m.id || len(agreement.State().Members) < 2 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, handOverGrace)
	defer cancel()
	if err := agreement.HandOver(ctx); err != nil {
		return fmt.Errorf("transfer leadership before leaving: %w", err)
	}
	if agreement.Status().Leader == m.id {
		return fmt.Errorf("%w: no other node is online to take over as the leader: start one, or first remove the nodes that are gone",
			cluster.ErrNoQuorum)
	}
	return nil
}

// handOverGrace is how long a leader waits for another node to take over.
const handOverGrace = 10 * time.Second

// keepsVote reports whether this leader should keep its vote when it stops: it is known to stay on, and no node that could take the vote
// is. Such a node might suspend with the vote before this one is back from its reboot.
func keepsVote(v *cluster.View) bool {
	otherVoters := 0
	for _, n := range v.Nodes {
		switch {
		case n.ID == v.Self, n.Condition == cluster.Dead:
		case n.StaysOn && v.MayVote(n.ID):
			return false
		case n.Role == cluster.Voter:
			otherVoters++
		}
	}
	isNeeded := otherVoters <= v.Voters/2
	return isNeeded && v.Leader == v.Self && v.SelfNode().StaysOn
}

// AnnounceStop lets another node lead while this one finishes its responses, if the others have a quorum without it.
func (m *Member) AnnounceStop() {
	if c := m.consensus.Load(); c != nil {
		c.AnnounceStop()
	}
}

// HandOver lets another node lead, if this one does.
func (m *Member) HandOver(ctx context.Context) {
	if keepsVote(m.deps.View()) {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, handOverGrace)
	defer cancel()
	if c := m.consensus.Load(); c != nil {
		if err := c.HandOver(ctx); err != nil {
			m.log.Warn("cannot transfer leadership; the other nodes may have no quorum until this node is back", "err", err)
		}
	}
}

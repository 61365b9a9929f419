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
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
	"github.com/ollamamax/ollamamax/internal/member/admission"
	"github.com/ollamamax/ollamamax/internal/mesh/peercall"
)

// A member refuses the calls of nodes that its own State does not list. If that State is outdated, the member may refuse the leader, and
// then cannot catch up. This file hands the leadership over in such cases, on request, and before this node stops.

// unknownFor is how long a member may refuse this node as unknown before this node hands the leadership over.
const unknownFor = 3 * time.Second

// refusalExpires is the time after which a member's first refusal is forgotten, so that the next one counts as the first.
const refusalExpires = 4 * unknownFor

// newcomerFor is how long it may take until a new member and all others know of each other.
const newcomerFor = 2 * time.Minute

// lostFor is how long the leader must have heard nothing from a node that another voter reaches. After a shorter time, that node may have
// died without the voter knowing yet.
const lostFor = 30 * time.Second

// Refused is called when a peer has refused this node, with the reason that the peer gave.
func (m *Member) Refused(by cluster.NodeID, reason string) {
	why := admission.Refusal(reason)

	// The reason also names the cluster's incarnation, which grows with each recovery. A removed node learns of a recovery only from it.
	if _, member := m.State().Members[by]; member && errors.Is(why, cluster.ErrBarred) {
		m.heardIncarnation(admission.Incarnation(reason))
	}
	m.handleRefusal(by, why)
}

// handleRefusal handles a member's refusal to admit this node.
func (m *Member) handleRefusal(by cluster.NodeID, why error) {
	member := m.State().Members[by]

	// While there is a quorum, one member's word is not enough, because that member's State may be the one that has diverged.
	isMember := member.ID == by
	if errors.Is(why, cluster.ErrBarred) && isMember && !m.RaftStatus().Quorum {
		m.noteRemoval("removed from the cluster, according to " + member.Name)
	}

	if errors.Is(why, cluster.ErrNotMember) {
		select {
		case m.refused <- by:
		default:
			// Nothing is lost, because the member will refuse again.
		}
	}
}

// keepReachingAll runs until ctx ends. It hands the leadership over if this node has lost a member that another voter reaches, or if a
// member keeps refusing this node as unknown.
func (m *Member) keepReachingAll(ctx context.Context) {
	refused := refusals{}
	advised := false
	ticker := time.NewTicker(lostFor / 3)
	defer ticker.Stop()

	for {
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
			m.transferToBetterConnected(ctx)
		case id := <-m.refused:
			persistent := refused.note(id)
			if !persistent {
				continue
			}
			if m.RaftStatus().Quorum {
				m.transferToOldestVoter(ctx, id)
				continue
			}

			// There is no leader, so that member may have been restored from a backup that is older than this node's membership.
			// Redeeming the --join token, if there is one, then makes this node known again.
			tokenHelped := m.askByToken(ctx) != nil
			if !tokenHelped && !advised && haveMet(m.State(), m.id, id, time.Now()) {
				advised = true
				m.log.Error("another node no longer knows this one: was it restored from an old backup? "+
					"To bring both back in sync, run `ollamamax token create` there, and start this node with --join and that token",
					"machine", m.State().Members[id].Name)
			}
		}
	}
}

// refusals has the time at which each member began to refuse this node as unknown.
type refusals map[cluster.NodeID]time.Time

// note records a refusal, and reports whether the member has been refusing for longer than unknownFor. If so, that time starts over.
func (r refusals) note(id cluster.NodeID) (persistent bool) {
	first, ok := r[id]
	if !ok || time.Since(first) > refusalExpires {
		r[id] = time.Now()
		return false
	}
	if time.Since(first) <= unknownFor {
		return false
	}

	delete(r, id)
	return true
}

// transferToBetterConnected hands the leadership to a voter that reaches more nodes, if this node leads and there is such a voter.
func (m *Member) transferToBetterConnected(ctx context.Context) {
	v := m.deps.View()
	if v.Leader != m.id {
		return
	}
	next, lost := betterConnectedVoter(v, time.Now())
	if next == nil {
		return
	}

	m.log.Info("transferring leadership, because this node cannot reach all other nodes", "leader", next.Name, "lost", lost.Name)
	if err := m.Transfer(ctx, next.ID); err != nil {
		m.log.Warn("cannot transfer leadership", "leader", next.Name, "err", err)
	}
}

// haveMet reports whether two members have both belonged to the cluster for so long that each must have known the other. Nodes that join
// at the same moment refuse each other until both have the State.
func haveMet(state *cluster.State, a, b cluster.NodeID, now time.Time) bool {
	isSettled := func(id cluster.NodeID) bool {
		member, known := state.Members[id]
		// JoinedAt is from another node's clock, so it may lie in the future.
		return known && now.Sub(member.JoinedAt).Abs() > newcomerFor
	}
	return isSettled(a) && isSettled(b)
}

// betterConnectedVoter returns a voter that reaches a node that this one has lost, or nil. The voter must also reach every node that
// this one reaches, so that the leadership cannot go back and forth.
func betterConnectedVoter(v *cluster.View, now time.Time) (voter, lost *cluster.Node) {
	for _, lost := range v.Nodes {
		if lost.Condition != cluster.Dead || now.Sub(lost.LastSeen) < lostFor {
			continue
		}

		for _, voter := range v.Nodes {
			misses := func(node *cluster.Node) bool {
				_, reaches := voter.PeerAddrs[node.ID]
				mustReach := node != voter && (node == lost || node.Condition == cluster.Alive)
				return mustReach && !reaches
			}
			canLead := voter.Role == cluster.Voter && voter.Condition == cluster.Alive && !voter.Leaving
			if voter.ID != v.Self && canLead && !slices.ContainsFunc(v.Nodes, misses) {
				return voter, lost
			}
		}
	}
	return nil, nil
}

// transferToOldestVoter hands the leadership to the live voter that joined first, if this node leads. stranded is a member that has
// missed this node's join, and so refuses it. The oldest voter is the leader that it is most likely to know.
func (m *Member) transferToOldestVoter(ctx context.Context, stranded cluster.NodeID) {
	state := m.State()
	v := m.deps.View()
	if _, member := state.Members[stranded]; !member || v.Leader != m.id {
		return
	}

	for _, other := range state.Sorted() {
		if other.ID == m.id {
			// No earlier member is a live voter.
			return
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

// serveTransfer handles another member's request that this node hand the leadership over.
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
	ctx, cancel := periodic.WithExtendedTimeout(ctx, TransferTimeout, m.Electing)
	defer cancel()

	for {
		err := m.askToTransfer(ctx, to)
		if !errors.Is(err, cluster.ErrNotLeader) && !errors.Is(err, cluster.ErrNoQuorum) {
			return err
		}

		if !periodic.Sleep(ctx, transferRetryEvery) {
			return err
		}
	}
}

const (
	// TransferTimeout is how long Transfer waits for the election of a leader.
	TransferTimeout    = 5 * time.Second
	transferRetryEvery = 100 * time.Millisecond
)

// askToTransfer makes one attempt of Transfer.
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
func (m *Member) stepDown(ctx context.Context, c *consensus.Consensus) error {
	if c.Status().Leader != m.id || len(c.State().Members) < 2 {
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, handOverGrace)
	defer cancel()
	if err := c.HandOver(ctx); err != nil {
		return fmt.Errorf("transfer leadership before leaving: %w", err)
	}

	if c.Status().Leader == m.id {
		return fmt.Errorf("%w: no other node is online to take over as the leader: start one, or first remove the nodes that are gone",
			cluster.ErrNoQuorum)
	}
	return nil
}

// handOverGrace is how long a leader waits for another node to take over.
const handOverGrace = 10 * time.Second

// keepsVote reports whether this leader should stop without handing over. If the others have no majority without it, handing over
// moves its vote to one of them. That is unwise if only this node is known to stay on: the other one might suspend with the vote
// before this one is back from its reboot.
func keepsVote(v *cluster.View) bool {
	anotherStaysOn := slices.ContainsFunc(v.Nodes, func(n *cluster.Node) bool {
		isLivePeer := n.ID != v.Self && n.Condition != cluster.Dead
		return isLivePeer && n.StaysOn && v.MayVote(n.ID)
	})
	return handOverMovesVote(v) && v.SelfNode().StaysOn && !anotherStaysOn
}

// HandOverMovesVote reports whether this node leads and the other voters have no majority without it, as in a cluster of two.
func (m *Member) HandOverMovesVote() bool { return handOverMovesVote(m.deps.View()) }

func handOverMovesVote(v *cluster.View) bool {
	otherVoters := 0
	for _, n := range v.Nodes {
		if n.ID != v.Self && n.Condition != cluster.Dead && n.Role == cluster.Voter {
			otherVoters++
		}
	}
	return v.Leader == v.Self && otherVoters <= v.Voters/2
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

package node

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"time"

	"github.com/ollamamax/ollamamax/internal/admission"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/join"
	"github.com/ollamamax/ollamamax/internal/peercall"
)

func (n *Node) newAdmission() *admission.Gate {
	return admission.New(admission.Deps{
		Log: n.log, State: n.state, Ask: n.askWhoBelongs, AskByToken: n.askByToken,
		ToldAtJoin: func() []cluster.NodeID { return slices.Collect(maps.Keys(n.kept.read().Addrs)) },
		Agreement: func() (voters []cluster.NodeID, quorum bool) {
			now := n.agreed()
			return now.Voters, now.Quorum
		},
	})
}

// askWhoBelongs asks other nodes for the ids of all members.
func (n *Node) askWhoBelongs(ctx context.Context, ids []cluster.NodeID) [][]cluster.NodeID {
	var asked []*cluster.Node
	for _, id := range ids {
		if id != n.id {
			asked = append(asked, &cluster.Node{ID: id, Name: string(id)})
		}
	}
	lists, _ := gather(ctx, asked, func(ctx context.Context, node *cluster.Node) ([][]cluster.NodeID, error) {
		var members []cluster.NodeID
		path := fmt.Sprint(membersPath, "?incarnation=", n.kept.read().Incarnation)
		err := n.peers.Call(ctx, node.ID, http.MethodGet, path, nil, &members)
		return [][]cluster.NodeID{members}, err
	})
	return lists
}

// serveMembers answers askWhoBelongs. A node that has not heard of the cluster's last recovery does not know who belongs.
func (n *Node) serveMembers(w http.ResponseWriter, r *http.Request) {
	asked, _ := strconv.ParseUint(r.URL.Query().Get("incarnation"), 10, 64) // earlier versions do not send it
	if s := n.state(); asked <= s.Incarnation {
		peercall.Answer(w, slices.Collect(maps.Keys(s.Members)), nil)
		return
	}
	peercall.Answer(w, nil, cluster.ErrOutdated)
}

// askByToken asks the members of the token that this node was started with, if the token is of this node's cluster.
func (n *Node) askByToken(ctx context.Context) []cluster.NodeID {
	token, err := cluster.ParseToken(n.cfg.Cluster.Join)
	if err != nil || token.ClusterID != n.kept.read().ClusterID {
		return nil
	}
	a, err := n.newcomer().Ask(ctx, token)
	if err != nil {
		return nil // the Gate says what to do
	}
	return slices.Collect(maps.Keys(a.Addrs))
}

// redeem turns a token into a membership.
func redeem(ctx context.Context, newcomer join.Newcomer, token cluster.JoinToken) (*membership, error) {
	a, err := newcomer.Redeem(ctx, token)
	if errors.Is(err, join.ErrUnreachable) {
		return nil, unreachable(token)
	}
	if err != nil {
		return nil, err
	}
	return &membership{ClusterID: a.ClusterID, Incarnation: a.Incarnation, Addrs: a.Addrs, Token: token.ID}, nil
}

// newcomer is this machine as it asks to join a cluster.
func (n *Node) newcomer() join.Newcomer {
	return join.Newcomer{Mesh: n.host, Log: n.log, Name: n.cfg.Node.Name, Addrs: n.addrs()}
}

// answerJoin lets a newcomer in whose token is good.
func (n *Node) answerJoin(ctx context.Context, id cluster.NodeID, r join.Request) (a join.Answer, err error) {
	n.admitting.RLock()
	defer n.admitting.RUnlock()
	name := cluster.CleanName(r.Name)
	defer func() {
		if err != nil {
			n.log.Warn("refused a newcomer", "peer", id, "name", name, "why", cluster.ErrorCode(err))
		}
	}()
	if n.kept.read().Removed != "" {
		return a, cluster.ErrNotMember
	}
	token, now := cluster.JoinToken{ID: r.TokenID, Secret: r.Secret}, time.Now()
	if _, member := n.state().Members[id]; !member { // a member is a newcomer whose answer was lost
		if err := n.state().CheckToken(token.ID, token.Hash(), now); err != nil {
			return a, err
		}
	}
	err = n.apply(ctx, cluster.Command{At: now, Join: &cluster.Join{ID: id, Name: name, Addrs: r.Addrs, TokenID: token.ID, SecretHash: token.Hash()}})
	if err != nil {
		return a, err
	}
	state := n.state()
	n.host.AddAddrs(id, r.Addrs)
	a = join.Answer{ClusterID: state.ClusterID, Incarnation: state.Incarnation, Addrs: map[cluster.NodeID][]string{}}
	for _, node := range n.View().Nodes {
		if node.ID != id {
			a.Addrs[node.ID] = node.P2PAddrs
		}
	}
	n.log.Info("admitted a newcomer", "peer", id, "name", state.Members[id].Name)
	return a, nil
}

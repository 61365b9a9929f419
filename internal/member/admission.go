package member

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/member/admission"
	"github.com/ollamamax/ollamamax/internal/member/join"
	"github.com/ollamamax/ollamamax/internal/mesh/peercall"
)

func (m *Member) newAdmission() *admission.Gate {
	return admission.New(admission.Deps{
		Log: m.log, State: m.State, Ask: m.askWhoBelongs, AskByToken: m.askByToken,
		ToldAtJoin: func() []cluster.NodeID { return slices.Collect(maps.Keys(m.kept.read().Addrs)) },
		Agreement: func() (voters []cluster.NodeID, quorum bool) {
			now := m.Agreed()
			return now.Voters, now.Quorum
		},
	})
}

// Admit returns an error if a peer may not use the members' protocols.
func (m *Member) Admit(id cluster.NodeID) error { return m.admission.Admit(id) }

// ServeNewcomers serves join requests until ctx ends.
func (m *Member) ServeNewcomers(ctx context.Context) error {
	return join.Serve(ctx, m.newcomers, m.handleJoin)
}

// askWhoBelongs asks other nodes for the ids of all members.
func (m *Member) askWhoBelongs(ctx context.Context, ids []cluster.NodeID) [][]cluster.NodeID {
	var asked []*cluster.Node
	for _, id := range ids {
		if id != m.id {
			asked = append(asked, &cluster.Node{ID: id, Name: string(id)})
		}
	}
	lists, _ := peercall.Gather(ctx, asked, func(ctx context.Context, node *cluster.Node) ([][]cluster.NodeID, error) {
		var members []cluster.NodeID
		path := fmt.Sprint(membersPath, "?incarnation=", m.Incarnation())
		err := m.peers.Call(ctx, node.ID, http.MethodGet, path, nil, &members)
		return [][]cluster.NodeID{members}, err
	})
	return lists
}

// serveMembers is the handler for askWhoBelongs. A node that has missed the cluster's last recovery refuses, because its list is outdated.
func (m *Member) serveMembers(w http.ResponseWriter, r *http.Request) {
	asked, _ := strconv.ParseUint(r.URL.Query().Get("incarnation"), 10, 64) // earlier versions do not send it
	if s := m.State(); asked <= s.Incarnation {
		peercall.Respond(w, slices.Collect(maps.Keys(s.Members)), nil)
		return
	}
	peercall.Respond(w, nil, cluster.ErrOutdated)
}

// askByToken asks the nodes named in this node's --join token for the ids of all members, if the token is for this node's cluster.
func (m *Member) askByToken(ctx context.Context) []cluster.NodeID {
	token, err := cluster.ParseToken(m.cfg.Token)
	if err != nil || token.ClusterID != m.kept.read().ClusterID {
		return nil
	}
	a, err := m.newcomer().Ask(ctx, token)
	if err != nil {
		return nil // the Gate says what to do
	}
	return slices.Collect(maps.Keys(a.Addrs))
}

// redeem joins the token's cluster, and returns the new membership.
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
func (m *Member) newcomer() join.Newcomer {
	return join.Newcomer{Mesh: m.host, Log: m.log, Name: m.WantedName(), Addrs: m.Addrs()}
}

// handleJoin handles a newcomer's join request.
func (m *Member) handleJoin(ctx context.Context, id cluster.NodeID, r join.Request) (join.Response, error) {
	m.admitting.RLock()
	defer m.admitting.RUnlock()
	if r.Proof != nil {
		return m.admitBySecret(ctx, id, r)
	}
	return m.admitByToken(ctx, id, r)
}

// admitByToken admits a newcomer whose token is valid.
func (m *Member) admitByToken(ctx context.Context, id cluster.NodeID, r join.Request) (a join.Response, err error) {
	name := cluster.CleanName(r.Name)
	defer func() {
		if err != nil {
			m.log.Warn("refused a node's request to join", "peer", id, "name", name, "why", cluster.ErrorCode(err))
		}
	}()
	if m.Removed() != "" {
		return a, cluster.ErrNotMember
	}
	token, now := cluster.JoinToken{ID: r.TokenID, Secret: r.Secret}, time.Now()
	_, member := m.State().Members[id] // a member asks again if its reply was lost
	if !member {
		if err := m.State().CheckToken(token.ID, token.Hash(), now); err != nil {
			return a, err
		}
	}
	if err := m.checkFormat(r); err != nil {
		return a, err
	}
	if !member {
		m.expectJoin(id, r)
	}
	err = m.Apply(ctx, cluster.Command{
		At: now, Join: &cluster.Join{ID: id, Name: name, Addrs: r.Addrs, TokenID: token.ID, SecretHash: token.Hash()},
	})
	if err != nil {
		return a, err
	}
	state := m.State()
	m.auditJoins(state)
	m.host.AddAddrs(id, r.Addrs)
	a = join.Response{ClusterID: state.ClusterID, Incarnation: state.Incarnation, Addrs: map[cluster.NodeID][]string{}}
	for _, node := range m.deps.View().Nodes {
		if node.ID != id {
			a.Addrs[node.ID] = node.P2PAddrs
		}
	}
	m.log.Info("a new node joined the cluster", "peer", id, "name", state.Members[id].Name)
	return a, nil
}

// checkFormat refuses a newcomer that cannot read the State. It would not even hear of a revoked key.
func (m *Member) checkFormat(r join.Request) error {
	if r.StateFormat < m.State().LeastFormat {
		return cluster.Explained(cluster.ErrNotAllowed,
			"this cluster uses a feature of a newer version of OllamaMax: upgrade this node first")
	}
	return nil
}

// unreachable returns an error that says what to do if none of a token's nodes responds.
func unreachable(token cluster.JoinToken) error {
	if slices.ContainsFunc(token.Addrs, func(a string) bool { return strings.HasPrefix(a, "/p2p/") }) {
		return errors.New("join: the node that created the token has not connected to this one: open the peer port (11436, TCP and UDP) " +
			"in this machine's firewall, and try again. If the --at address was wrong, or that node has restarted, create another token")
	}
	return fmt.Errorf("join: no response from %s: start OllamaMax there, and open that port in its firewall. "+
		"If the cluster is in another network and this machine has a public address, run `ollamamax token create --at ADDRESS` there, with that address. "+
		"If no machine has one, set p2p.port_mapping: true on a node of the cluster, and create another token",
		strings.Join(cluster.ReachableAt(token.Addrs), " or "))
}

package control

import (
	"cmp"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
)

const (
	defaultTokenTTL = time.Hour
	maxTokenTTL     = 30 * 24 * time.Hour
)

// registerMembers adds the routes about members, tokens and the leader.
func (c *Control) registerMembers(routes *catalog) {
	routes.add("GET /api/v1/cluster/leader", does("Get the leader").gives(200, api.Leader{}), c.leader)
	routes.add("POST /api/v1/cluster/leader",
		does("Make another voter the leader").takes(api.NodeName{}).gives(200, api.Leader{}), c.handle(c.transferLeadership))
	routes.add("POST /api/v1/cluster/join", does("Join another cluster").takes(api.JoinRequest{}).gives(204, nil), c.handle(c.join))
	routes.add("POST /api/v1/cluster/leave", does("Leave the cluster").gives(204, nil).withReplicaGuard(),
		c.guardLastReplicas(c.leave, leavesCluster))

	routes.add("GET /api/v1/tokens", does("List the join tokens").gives(200, api.Tokens{}), c.handle(c.tokens))
	routes.add("POST /api/v1/tokens",
		does("Create a join token").takes(api.TokenRequest{}).gives(201, api.Token{}), c.handle(c.createToken))
	routes.add("DELETE /api/v1/tokens/{id}", does("Revoke a join token").gives(204, nil), c.handle(c.revokeToken))

	remove := c.applyToNode(func(id cluster.NodeID) cluster.Command {
		return cluster.Command{Remove: &cluster.Remove{ID: id, Why: "removed by an operator"}}
	})
	routes.add("DELETE /api/v1/nodes/{node}", does("Remove a node").gives(204, nil).withReplicaGuard(),
		c.guardLastReplicas(remove, leavesCluster))

	drain := c.applyToNode(func(id cluster.NodeID) cluster.Command {
		return cluster.Command{Drain: &cluster.Drain{ID: id, On: true}}
	})
	routes.add("POST /api/v1/nodes/{node}/drain", does("Drain a node: route no new requests to it").
		gives(200, cluster.Node{}).withReplicaGuard(), c.guardLastReplicas(drain, staysInCluster))
	routes.add("POST /api/v1/nodes/{node}/undrain", does("Undrain a node").gives(200, cluster.Node{}), c.handle(c.undrain))
	routes.add("POST /api/v1/nodes/{node}/reserve", does("Drain a node for a while, and unload the cluster's models").
		takes(api.Reservation{}).gives(200, cluster.Node{}), c.handle(c.reserve))
	routes.add("POST /api/v1/nodes/{node}/rename",
		does("Rename a node").takes(api.NewName{}).gives(200, cluster.Node{}), c.handle(c.rename))
}

// applyToNode returns a handler that applies a command to the node in the path. It responds with the node, unless that was removed.
func (c *Control) applyToNode(command func(cluster.NodeID) cluster.Command) func(*http.Request) (int, any, error) {
	return func(r *http.Request) (int, any, error) {
		m, err := c.deps.State().Member(r.PathValue("node"))
		if err != nil {
			return 0, nil, err
		}
		change := command(m.ID)
		if err := c.apply(r, change); err != nil {
			return 0, nil, err
		}

		// A node that has removed itself is a member of its own cluster by now.
		if _, isMember := c.deps.State().Members[m.ID]; !isMember || change.Remove != nil {
			return http.StatusNoContent, nil, nil
		}
		return http.StatusOK, c.deps.View().Node(m.ID), nil
	}
}

// apply stamps a command with the current time, and returns when the cluster has agreed on it.
func (c *Control) apply(r *http.Request, command cluster.Command) error {
	command.At = c.deps.Now()
	return c.deps.Apply(r.Context(), command)
}

func (c *Control) leader(w http.ResponseWriter, r *http.Request) {
	v := c.deps.View()
	c.show(w, r, http.StatusOK, api.Leader{Leader: v.NameOrID(v.Leader), ID: v.Leader, Term: v.Term})
}

func (c *Control) transferLeadership(r *http.Request) (int, any, error) {
	var to api.NodeName
	if err := decode(r, &to); err != nil {
		return 0, nil, err
	}
	m, err := c.deps.State().Member(to.Node)
	if err != nil {
		return 0, nil, err
	}

	if err := c.deps.TransferLeadership(r.Context(), m.ID); err != nil {
		return 0, nil, err
	}
	return http.StatusOK, api.Leader{Leader: m.Name, ID: m.ID, Term: c.deps.View().Term}, nil
}

func (c *Control) join(r *http.Request) (int, any, error) {
	var request api.JoinRequest
	if err := decode(r, &request); err != nil {
		return 0, nil, err
	}
	return http.StatusNoContent, nil, c.deps.Join(r.Context(), request.Token, request.DiscardKeys)
}

func (c *Control) leave(r *http.Request) (int, any, error) {
	return http.StatusNoContent, nil, c.deps.Leave(r.Context())
}

func (c *Control) revokeToken(r *http.Request) (int, any, error) {
	return http.StatusNoContent, nil, c.apply(r, cluster.Command{RevokeToken: &cluster.RevokeToken{ID: r.PathValue("id")}})
}

func (c *Control) tokens(*http.Request) (int, any, error) {
	list := api.Tokens{Tokens: []api.Token{}}
	for _, t := range c.deps.State().Tokens {
		list.Tokens = append(list.Tokens, api.Token{ID: t.ID, ExpiresAt: t.ExpiresAt.UTC(), Uses: t.Uses, Used: t.Used})
	}
	slices.SortFunc(list.Tokens, func(a, b api.Token) int { return cmp.Or(a.ExpiresAt.Compare(b.ExpiresAt), cmp.Compare(a.ID, b.ID)) })
	return http.StatusOK, list, nil
}

// createToken creates a join token, and responds with it and with the commands that make a new node join.
func (c *Control) createToken(r *http.Request) (int, any, error) {
	var request api.TokenRequest
	if err := decode(r, &request); err != nil {
		return 0, nil, err
	}

	ttl := defaultTokenTTL
	if request.TTL != "" {
		d, err := cluster.ParseDuration(request.TTL)
		if err != nil || d <= 0 || d > maxTokenTTL {
			return 0, nil, &api.Error{
				Code: api.CodeBadRequest, Message: fmt.Sprintf("ttl is %q", request.TTL),
				Hint: "give a duration such as 1h or 7d, at most 30d",
			}
		}
		ttl = d
	}

	if request.Uses < 0 || request.Uses > cluster.MaxTokenUses {
		return 0, nil, &api.Error{
			Code: api.CodeBadRequest, Message: fmt.Sprintf("uses is %d", request.Uses),
			Hint: fmt.Sprintf("give a number of nodes from 1 to %d", cluster.MaxTokenUses),
		}
	}
	// A trusted program may have been written before there were API keys, when a token could be used any number of times.
	if request.Uses == 0 && cluster.CallerOf(r.Context()).Trusted {
		request.Uses = cluster.MaxTokenUses
	}

	// Usually the new node connects to this one, and copies its --listen. If the request gives the new node's public address, this node
	// connects to it instead. That node must not copy --listen, because its network is the internet.
	var addrs []string
	listenLike := c.deps.View().SelfNode()
	connect := func(cluster.JoinToken) {}
	if request.At != "" {
		addr, begin, err := c.deps.PrepareReverseJoin(r.Context(), request.At)
		if err != nil {
			return 0, nil, &api.Error{
				Code: api.CodeBadRequest, Message: "at: " + err.Error(),
				Hint: "give the public address of the new node, such as 203.0.113.7",
			}
		}
		addrs = []string{addr}
		connect = begin
		listenLike = nil
	}

	own, err := c.deps.Addrs(r.Context())
	if err != nil {
		return 0, nil, err
	}
	addrs = append(addrs, own...)

	token, command, err := cluster.NewToken(c.deps.Now(), ttl, max(1, request.Uses), c.deps.State().ClusterID, addrs)
	if err != nil {
		return 0, nil, err
	}
	if err := c.deps.Apply(r.Context(), command); err != nil {
		return 0, nil, err
	}

	// The cluster's id is read again, because a node that has just joined had no State before Apply.
	token.ClusterID = c.deps.State().ClusterID
	connect(token)

	created := api.Token{ID: token.ID, Token: token.Text(), ExpiresAt: command.CreateToken.ExpiresAt.UTC(), Uses: command.CreateToken.Uses}
	created.Command, created.WindowsCommand = api.JoinCommands(created.Token, listenLike)
	return http.StatusCreated, created, nil
}

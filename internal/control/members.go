package control

import (
	"cmp"
	"fmt"
	"net/http"
	"slices"
	"strings"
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
	routes.add("POST /api/v1/cluster/leave", does("Leave the cluster").gives(204, nil).withReplicaGuard(), c.guardLastReplicas(c.leave))

	routes.add("GET /api/v1/tokens", does("List the join tokens").gives(200, api.Tokens{}), c.handle(c.tokens))
	routes.add("POST /api/v1/tokens",
		does("Create a join token").takes(api.TokenRequest{}).gives(201, api.Token{}), c.handle(c.createToken))
	routes.add("DELETE /api/v1/tokens/{id}", does("Revoke a join token").gives(204, nil), c.handle(c.revokeToken))

	remove := c.applyToNode(func(id cluster.NodeID) cluster.Command {
		return cluster.Command{Remove: &cluster.Remove{ID: id, Why: "removed by an operator"}}
	})
	routes.add("DELETE /api/v1/nodes/{node}", does("Remove a node").gives(204, nil).withReplicaGuard(), c.guardLastReplicas(remove))

	drain := c.applyToNode(func(id cluster.NodeID) cluster.Command {
		return cluster.Command{Drain: &cluster.Drain{ID: id, On: true}}
	})
	routes.add("POST /api/v1/nodes/{node}/drain", does("Drain a node: route no new requests to it").
		gives(200, cluster.Node{}).withReplicaGuard(), c.guardLastReplicas(drain))
	routes.add("POST /api/v1/nodes/{node}/undrain", does("Undrain a node").gives(200, cluster.Node{}), c.handle(c.undrain))
	routes.add("POST /api/v1/nodes/{node}/reserve", does("Drain a node for a while, and unload the cluster's models").
		takes(api.Reservation{}).gives(200, cluster.Node{}), c.handle(c.reserve))
	routes.add("POST /api/v1/nodes/{node}/rename",
		does("Rename a node").takes(api.NewName{}).gives(200, cluster.Node{}), c.handle(c.rename))
}

// guardLastReplicas wraps a handler that takes a node out of service: the node in the path, or else this node. It refuses the request
// with 409 if that node has the only replica of a model, or if a model that is split across nodes needs its memory.
//
// With ?copy=true it first copies such replicas to other nodes, and responds with a stream of progress. With ?force=true it checks
// nothing. That is also the default for a program that access.mode: trusted has let in without a key.
func (c *Control) guardLastReplicas(next func(*http.Request) (int, any, error)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		v := c.deps.View()
		state := c.deps.State()
		id := v.Self
		if name := r.PathValue("node"); name != "" {
			// An unknown name passes the checks, and next reports it.
			m, _ := state.Member(name)
			id = m.ID
		}

		params, err := boolParams(r.URL.Query(), "force", "copy")
		if err != nil {
			c.failWith(w, r, err)
			return
		}
		who := cluster.CallerOf(r.Context())
		force := params["force"] || (who.Trusted && !params["copy"])

		lastReplicas := v.OnlyOn(id)
		splitModels := splitModelsNeeding(v, state, id)
		isNeeded := len(lastReplicas) > 0 || len(splitModels) > 0
		switch {
		case force || !isNeeded:
			c.handle(next)(w, r)
		case len(lastReplicas) == 0:
			c.fail(w, http.StatusConflict, &api.Error{
				Code:    api.CodeLastLender,
				Message: strings.Join(splitModels, ", ") + " cannot run without the memory that " + v.NameOrID(id) + " provides",
				Hint:    "set engine.lend on another node first, or continue with --force",
			})
		case params["copy"]:
			s := newStream(w, r)
			err := c.evacuateBefore(next, s, id, lastReplicas)
			c.endStream(s, err)
		default:
			c.fail(w, http.StatusConflict, lastReplicaError(v, id, lastReplicas, who))
		}
	}
}

// evacuateBefore copies models from a node to other nodes, and then calls next. It writes the progress to the stream.
func (c *Control) evacuateBefore(next func(*http.Request) (int, any, error), s *stream, from cluster.NodeID, models []cluster.Model) error {
	if err := c.deps.Evacuate(s.r.Context(), from, models, s.write); err != nil {
		return err
	}
	if _, _, err := next(s.r); err != nil {
		return err
	}
	return s.write([]byte(`{"status":"` + api.Success + `"}`))
}

// lastReplicaError tells a caller that only one node has these models, and how to continue.
func lastReplicaError(v *cluster.View, id cluster.NodeID, models []cluster.Model, who cluster.Caller) *api.Error {
	var names []string
	for _, m := range models {
		names = append(names, m.Name)
	}

	hint := "use --copy to create replicas on other nodes first, or --force to continue anyway"
	if n := v.Node(id); n != nil && n.Condition == cluster.Dead {
		hint = "that node is offline: start it, or use --force to continue without these models"
	}
	if who.Key == "" {
		hint += ". In the API, add ?copy=true or ?force=true; access.mode: trusted skips this check"
	}
	return &api.Error{Code: api.CodeLastCopy, Message: "only " + v.NameOrID(id) + " can serve " + strings.Join(names, ", "), Hint: hint}
}

// withReplicaGuard adds the parameters and the response of guardLastReplicas to a route's description.
func (o *operation) withReplicaGuard() *operation {
	return o.givesAs(200, ndjsonType, api.Progress{}).
		query("copy", "boolean", "First replicate the models that only this node has, and stream the progress.").
		query("force", "boolean", "Continue even if a model needs this node.")
}

// splitModelsNeeding returns the running split models that would surely lack memory without a node. A split model is stored on its head
// node, which also uses the memory that other nodes offer.
func splitModelsNeeding(v *cluster.View, state *cluster.State, id cluster.NodeID) (models []string) {
	if !offersMemory(v.Node(id)) {
		return nil
	}

	for _, head := range v.Nodes {
		if head.ID == id {
			continue
		}

		var stillOffered int64
		for _, n := range v.Nodes {
			if n != head && n.ID != id && offersMemory(n) {
				stillOffered += n.Lends.Total
			}
		}

		// A total of 0 means that the size is unknown.
		own := head.ForModels()
		for _, m := range head.Models {
			// This is the least that the head node will ask for. A larger default window of its Ollama may not apply to a split.
			need := m.MemoryNeeded(min(m.Context, cluster.UsualContext))

			placement, _ := state.DesiredModel(m.Name)
			runsSplit := m.Spread != "" && !m.CannotRun
			fitsOwnGPUs := own.Fast.Total > 0 && need <= own.Fast.Total
			canRunAlone := placement.OrWhole || fitsOwnGPUs
			lacksMemory := stillOffered == 0 || (own.All.Total > 0 && need > own.All.Total+stillOffered)
			if runsSplit && !canRunAlone && lacksMemory {
				models = append(models, m.Name)
			}
		}
	}
	return models
}

// offersMemory reports whether split models can use a node's memory now.
func offersMemory(n *cluster.Node) bool {
	if n == nil || n.Lends == nil {
		return false
	}
	hasRPCServer := n.Lends.Version != ""
	return hasRPCServer && n.Condition != cluster.Dead && n.State == cluster.Active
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

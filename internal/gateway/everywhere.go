package gateway

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// nodeAnswer is the answer of one of several nodes.
type nodeAnswer struct {
	node *cluster.Node
	a    *answer // nil after an error
	err  error
}

// failed returns why the node did not do the work, "" if it did.
func (o nodeAnswer) failed() string {
	switch {
	case o.err != nil:
		return o.err.Error()
	case o.a.resp.StatusCode >= 400:
		text := (*o.a.buf)[:o.a.n]
		return cmp.Or(gjson.GetBytes(text, "error").String(), fmt.Sprintf("status %d: %.200s", o.a.resp.StatusCode, text))
	}
	return ""
}

// onEveryNode sends the request to every node that it concerns, at the same time. If all succeed, the client gets the own
// node's answer, or the first one's. Otherwise it gets an error that names the nodes. If the request concerns no node, one
// engine answers.
func (g *Gateway) onEveryNode(x *exchange, req *request, concerns func(*cluster.Node) bool) {
	if req.route.path == "/api/copy" && req.destination == "" && (req.Model != "" || !req.malformed) { // as Ollama does
		if req.Model == "" {
			g.fail(x, emptySourceInvalid(req))
		} else {
			g.fail(x, badRequest(`destination "" is invalid`))
		}
		return
	}
	var nodes []*cluster.Node
	v := g.deps.View()
	for _, n := range v.Nodes {
		if concerns(n) {
			nodes = append(nodes, n)
		}
	}
	if len(nodes) == 0 {
		g.dispatch(x, req)
		return
	}
	slices.SortStableFunc(nodes, func(a, b *cluster.Node) int { return ownRank(v, a) - ownRank(v, b) })
	if name := req.newModel(); name != "" { // on one machine only, and without replacing somebody's model
		maker, err := makerOf(v, nodes, req.Model, name)
		if err != nil {
			g.fail(x, err)
			return
		}
		nodes = []*cluster.Node{maker}
	}

	req.stream = false // the answers are short; each is read whole
	outcomes := make([]nodeAnswer, len(nodes))
	var running sync.WaitGroup
	for i, n := range nodes {
		running.Go(func() { outcomes[i] = g.onNode(x, req, n) })
	}
	running.Wait()
	defer func() {
		for _, o := range outcomes {
			o.a.close()
		}
	}()

	var failed, done []string
	for _, o := range outcomes {
		if why := o.failed(); why != "" {
			failed = append(failed, o.node.Name+": "+why)
		} else {
			done = append(done, o.node.Name)
		}
	}
	if only := outcomes[0]; len(failed) > 0 && (len(outcomes) > 1 || only.err != nil) {
		message := "failed on " + strings.Join(failed, "; ")
		if len(done) > 0 {
			message += "; done on " + strings.Join(done, ", ")
		}
		g.fail(x, refuse(http.StatusBadGateway, message))
		return
	}
	first := outcomes[0].a
	x.spent.worked.Store(first.resp.StatusCode == http.StatusOK)
	x.node, x.model = outcomes[0].node.Name, req.Model
	copyHeader(x.w.Header(), first.resp.Header)
	x.w.Header().Set("X-Ollamamax-Node", strings.Join(done, ","))
	x.start(first.resp.StatusCode)
	x.write((*first.buf)[:first.n])
}

// makerOf returns the first node with a model that may make a new model of it under a name. The asked node always may.
// Another node may not if people there use the name for a model of their own. It may not either if people here do, because
// they would still get their old model.
func makerOf(v *cluster.View, nodes []*cluster.Node, from, name string) (*cluster.Node, error) {
	taken := func(n *cluster.Node) bool {
		held, there := n.Model(cluster.CanonicalModel(name))
		return there && !held.Placed
	}
	self := v.SelfNode()
	if slices.Contains(nodes, self) {
		return self, nil
	}
	if self != nil && taken(self) {
		return nil, refuse(http.StatusConflict, fmt.Sprintf("this machine has a model '%s' of its own, and lacks '%s' to make a new one: `ollama pull %s` here first, or choose another name", name, from, from))
	}
	for _, n := range nodes {
		if n.Condition != cluster.Dead && n.Engine != nil && n.Engine.Condition == cluster.EngineReady && !taken(n) {
			return n, nil
		}
	}
	return nil, refuse(http.StatusConflict, "the machines with the model have another one named '"+name+"': choose another name")
}

// onNode sends the request to one of several nodes.
func (g *Gateway) onNode(x *exchange, req *request, n *cluster.Node) nodeAnswer {
	if n.Condition == cluster.Dead {
		return nodeAnswer{node: n, err: fmt.Errorf("the node is dead: %s", n.Why)}
	}
	ctx, cancel := context.WithTimeoutCause(x.ctx, everyNodeTimeout, errSilent) // the other nodes must not wait for one that hangs
	defer cancel()
	a, err := g.attempt(ctx, x, req, &cluster.Lease{Node: n, Done: func(cluster.Outcome) {}}, false)
	if err != nil {
		return nodeAnswer{node: n, err: err}
	}
	for a.err == nil && err == nil { // the answer is short even if it is a stream
		err = a.readMore()
	}
	if a.err != io.EOF {
		a.close()
		return nodeAnswer{node: n, err: fmt.Errorf("read answer: %w", cmp.Or(a.err, err))}
	}
	g.refresh(x.ctx, req, n)
	return nodeAnswer{node: n, a: a}
}

// everyNodeTimeout is how long an engine may take for work that needs no model.
const everyNodeTimeout = time.Minute

var errSilent = fmt.Errorf("its engine has not answered for %v", everyNodeTimeout)

// ownRank sorts the asked node before the others.
func ownRank(v *cluster.View, n *cluster.Node) int {
	if n.ID == v.Self {
		return 0
	}
	return 1
}

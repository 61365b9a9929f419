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
	"github.com/ollamamax/ollamamax/internal/dialect"
)

// engineResponse is the response of one of several engines.
type engineResponse struct {
	target cluster.Target
	a      *attempt // nil after an error
	err    error
}

// failed returns why the node did not do the work, "" if it did.
func (o engineResponse) failed() string {
	switch {
	case o.err != nil:
		return o.err.Error()
	case o.a.resp.StatusCode >= 400:
		text := o.a.bytes()
		return cmp.Or(gjson.GetBytes(text, "error").String(), fmt.Sprintf("status %d: %.200s", o.a.resp.StatusCode, text))
	}
	return ""
}

// onEveryEngine sends the request to every engine that it concerns, at the same time. If all succeed, the client gets
// the entry node's response, or else the first one. Otherwise it gets an error that names the nodes. If the request
// concerns no node, it is dispatched as usual.
func (g *Gateway) onEveryEngine(x *exchange, req *request, concerns func(cluster.Target) bool) {
	if req.route.path == "/api/copy" && req.fields.Destination == "" && (req.Model != "" || !req.has(dialect.WrongType)) { // as Ollama does
		if req.Model == "" {
			g.fail(x, emptySourceInvalid(req))
		} else {
			g.fail(x, badRequest(`destination "" is invalid`))
		}
		return
	}
	v, targets := g.deps.View(), g.targets(concerns)
	if len(targets) == 0 {
		g.dispatch(x, req)
		return
	}
	slices.SortStableFunc(targets, func(a, b cluster.Target) int { return ownRank(v, a.Node) - ownRank(v, b.Node) })
	if name := req.newModel(); name != "" { // on one machine only, and without replacing somebody's model
		maker, err := g.chooseMaker(x.ctx, req.Model, name, nil)
		if err != nil {
			g.fail(x, err)
			return
		}
		targets = []cluster.Target{maker}
	}

	asked, d := req, req.edit()
	d.delivery = inOneBody // the responses are short; each is read whole
	req = d.done()
	outcomes := make([]engineResponse, len(targets))
	var running sync.WaitGroup
	for i, t := range targets {
		running.Go(func() { outcomes[i] = g.onEngine(x, req, t) })
	}
	running.Wait()
	outcomes = slices.DeleteFunc(outcomes, func(o engineResponse) bool { // such a node is stopping, or runs 0.4.0 or older
		return req.isUnload() && !o.target.Serves() && is[refusedError](o.err)
	})
	if len(outcomes) == 0 {
		g.dispatch(x, asked)
		return
	}
	defer func() {
		for _, o := range outcomes {
			o.a.close()
		}
	}()

	var failed, done []string
	for _, o := range outcomes {
		if why := o.failed(); why != "" {
			failed = append(failed, o.target.Name()+": "+why)
		} else {
			done = append(done, o.target.Name())
		}
	}
	if only := outcomes[0]; len(failed) > 0 && (len(outcomes) > 1 || only.err != nil) {
		message := "failed on " + strings.Join(failed, "; ")
		if len(done) > 0 {
			message += "; succeeded on " + strings.Join(done, ", ")
		}
		g.fail(x, refuse(http.StatusBadGateway, message))
		return
	}
	first := outcomes[0].a
	x.spent.worked.Store(first.resp.StatusCode == http.StatusOK)
	x.node, x.model = outcomes[0].target.Name(), req.Model
	copyHeader(x.w.Header(), first.resp.Header)
	x.w.Header().Set("X-Ollamamax-Node", strings.Join(done, ","))
	x.noteFailure(first)
	x.respond(first.resp.StatusCode, "", g.withStillLoaded(req, first.bytes()))
}

// targets returns the engines of the cluster that meet a condition.
func (g *Gateway) targets(meets func(cluster.Target) bool) (found []cluster.Target) {
	for _, n := range g.deps.View().Nodes {
		for t := range n.Targets() {
			if meets(t) {
				found = append(found, t)
			}
		}
	}
	return found
}

// onEngine sends the request to one of several engines.
func (g *Gateway) onEngine(x *exchange, req *request, t cluster.Target) engineResponse {
	if t.Node.Condition == cluster.Dead {
		return engineResponse{target: t, err: fmt.Errorf("the node is offline: %s", t.Node.Why)}
	}
	ctx, cancel := context.WithTimeoutCause(x.ctx, everyNodeTimeout, errSilent) // the other nodes must not wait for one that hangs
	defer cancel()
	a, failed := g.start(ctx, x, req, unscheduled(req, t), noHedge)
	if a == nil {
		return engineResponse{target: t, err: failed.err}
	}
	var err error
	for a.err == nil && err == nil { // the response is short even if it is a stream
		err = a.readMore()
	}
	if a.err != io.EOF {
		a.close()
		return engineResponse{target: t, err: fmt.Errorf("read response: %w", cmp.Or(a.err, err))}
	}
	g.refresh(x.ctx, req, t)
	return engineResponse{target: t, a: a}
}

// everyNodeTimeout is how long an engine may take for work that needs no model.
const everyNodeTimeout = time.Minute

var errSilent = fmt.Errorf("its engine has not responded for %v", everyNodeTimeout)

// ownRank sorts the entry node before the others.
func ownRank(v *cluster.View, n *cluster.Node) int {
	if n.ID == v.Self {
		return 0
	}
	return 1
}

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
	target  cluster.Target
	attempt *attempt // nil after an error
	err     error
}

// failed returns why the node did not do the work, "" if it did.
func (o engineResponse) failed() string {
	switch {
	case o.err != nil:
		return o.err.Error()
	case o.attempt.resp.StatusCode >= http.StatusBadRequest:
		text := o.attempt.bytes()
		if message := gjson.GetBytes(text, "error").String(); message != "" {
			return message
		}
		return fmt.Sprintf("status %d: %.200s", o.attempt.resp.StatusCode, text)
	}
	return ""
}

// onEveryEngine sends the request to every engine that it concerns, at the same time. If it concerns none, it is dispatched as usual.
func (g *Gateway) onEveryEngine(x *exchange, req *request, concerns func(cluster.Target) bool) {
	if err := req.checkCopyNames(); err != nil {
		g.fail(x, err)
		return
	}
	if err := g.mustSpareOriginal(x.ctx, req); err != nil {
		g.fail(x, err)
		return
	}

	v := g.deps.View()
	targets := g.targets(concerns)
	if len(targets) == 0 {
		g.dispatch(x, req)
		return
	}
	slices.SortStableFunc(targets, func(a, b cluster.Target) int { return ownRank(v, a.Node) - ownRank(v, b.Node) })

	// A copy is the exception: it creates a model, and so goes to only one node, on which it overwrites no user's model.
	if name := req.newModel(); name != "" {
		maker, releaseBase, err := g.chooseMaker(x.ctx, req.Model, name, nil)
		if err != nil {
			g.fail(x, err)
			return
		}
		defer releaseBase()
		targets = []cluster.Target{maker}
	}

	// The responses are short, so each is read whole.
	d := req.edit()
	d.delivery = inOneBody
	unstreamed := d.done()
	outcomes := make([]engineResponse, len(targets))
	var running sync.WaitGroup
	for i, t := range targets {
		running.Go(func() { outcomes[i] = g.onEngine(x, unstreamed, t) })
	}
	running.Wait()

	// A node that takes no prompts may refuse an unload if it is stopping. That is no failure.
	outcomes = slices.DeleteFunc(outcomes, func(o engineResponse) bool {
		return req.isUnload() && !o.target.Serves() && is[refusedError](o.err)
	})
	if len(outcomes) == 0 {
		g.dispatch(x, req)
		return
	}

	defer func() {
		for _, o := range outcomes {
			o.attempt.close()
		}
	}()
	g.respondForAll(x, unstreamed, outcomes)
}

// checkCopyNames returns Ollama's error for a request to /api/copy that has no destination.
func (req *request) checkCopyNames() error {
	switch {
	case req.route.path != dialect.CopyRoute || req.fields.Destination != "":
		return nil
	case req.Model != "":
		return badRequest(`destination "" is invalid`)
	case req.has(dialect.WrongType):
		// The engine reports which field has the wrong type.
		return nil
	}
	return emptySourceInvalid(req)
}

// respondForAll sends the client the first response if all engines have succeeded, and otherwise an error that names the nodes.
func (g *Gateway) respondForAll(x *exchange, req *request, outcomes []engineResponse) {
	var failed, done []string
	for _, o := range outcomes {
		if why := o.failed(); why != "" {
			failed = append(failed, o.target.Name()+": "+why)
		} else {
			done = append(done, o.target.Name())
		}
	}

	// If only one engine was asked, even its error response is passed on as it is.
	isSoleResponse := len(outcomes) == 1 && outcomes[0].err == nil
	if len(failed) > 0 && !isSoleResponse {
		message := "failed on " + strings.Join(failed, "; ")
		if len(done) > 0 {
			message += "; succeeded on " + strings.Join(done, ", ")
		}
		g.fail(x, refuse(http.StatusBadGateway, message))
		return
	}

	first := outcomes[0].attempt
	x.spent.worked.Store(first.resp.StatusCode == http.StatusOK)
	x.node = outcomes[0].target.Name()
	x.model = req.Model
	copyHeader(x.w.Header(), first.resp.Header)
	x.w.Header().Set("X-Ollamamax-Node", strings.Join(done, ","))
	x.noteFailure(first)
	x.respond(first.resp.StatusCode, "", g.withStillLoaded(x.ctx, req, first.bytes()))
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

	// A node that hangs must not hold up the response for ever.
	ctx, cancel := context.WithTimeoutCause(x.ctx, everyNodeTimeout, errSilent)
	defer cancel()
	a, failed := g.start(ctx, x, req, unscheduled(req, t), noHedge)
	if a == nil {
		return engineResponse{target: t, err: failed.err}
	}

	// The response is short even if it is a stream. The result of each read is in a.err, and readMore fails only if its buffer overflows.
	var overflow error
	for a.err == nil && overflow == nil {
		overflow = a.readMore()
	}
	if a.err != io.EOF {
		a.close()
		return engineResponse{target: t, err: fmt.Errorf("read response: %w", cmp.Or(a.err, overflow))}
	}

	g.refresh(x.ctx, req, t)
	return engineResponse{target: t, attempt: a}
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

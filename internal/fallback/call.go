package fallback

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// call is one request to a fallback provider. After admit, it belongs to the goroutine of run, which may outlive the client's request.
type call struct {
	guard  *Guard
	engine *cluster.Engine
	order  *order
	claim  *claim // its spent is guarded by guard.mu
	terms  terms
	meter  *meter
	began  time.Time

	ctx     context.Context // of the request to the provider
	abort   context.CancelCauseFunc
	silence *silence
	settled bool
}

// Only these headers are passed on. Other request headers may identify the client, and other response headers would
// seem to come from this cluster.
var (
	requestHeaders  = []string{"Content-Type", "Content-Encoding", "Accept", "Anthropic-Version", "Anthropic-Beta", "Openai-Beta"}
	responseHeaders = []string{"Content-Type", "Content-Length", "Cache-Control", "Retry-After"}
)

// proxyTimeouts are the statuses of a proxy that has stopped waiting for a model, which works and bills anyway. 524 is Cloudflare's.
var proxyTimeouts = []int{http.StatusGatewayTimeout, 524}

func only(names []string, from http.Header) http.Header {
	kept := http.Header{}
	for _, name := range names {
		if values := from[name]; values != nil {
			kept[name] = values
		}
	}
	return kept
}

// admit reserves the request's worst case, or returns why the request may not be sent now.
func (c *call) admit(r *http.Request, slots int) (err error) {
	switch {
	case r.Header.Get(cluster.FallbackAllowedHeader) == "":
		return c.refuse("is outside this cluster, and the request is not allowed to leave it")
	case r.Method != http.MethodPost || !c.engine.Has(r.URL.Path): // a fallback provider has no route that changes anything
		return c.refuse("does not support " + r.Method + " " + r.URL.Path)
	}
	if r.Context().Err() != nil {
		return context.Cause(r.Context())
	}
	if c.order, err = readOrder(r, c.engine); err != nil {
		return c.refuse("was not asked: " + err.Error())
	}
	c.guard.mu.Lock()
	defer c.guard.mu.Unlock()
	now := time.Now()
	a := c.guard.account(c.engine.Name, now)
	if why := a.whyNot(c.order, c.quota(), now); why != "" {
		return c.refuse(why)
	}
	if c.claim = a.reserve(c.order, c.quota(), cmp.Or(slots, cluster.FallbackSlots)); c.claim == nil {
		return cluster.ErrFallbackFull
	}
	c.terms = terms{output: c.claim.output, usage: c.order.lacksUsage()}
	if c.order.fields != nil {
		c.terms.field = c.order.fields[0]
	}
	if m := a.models[c.order.model]; m != nil && slices.Contains(c.order.fields, m.field) {
		c.terms.field = m.field
	}
	return nil
}

func (c *call) quota() int64 { return c.engine.Fallback.DailyTokens }

func (c *call) refuse(why string) error {
	return cluster.Explained(cluster.ErrFallbackRefused, c.says(why))
}

// says returns a sentence with the fallback provider as its subject.
func (c *call) says(what string) string { return "the fallback provider " + c.engine.Name + " " + what }

// send sends an admitted request, and returns when the response begins or the client has left.
func (c *call) send(r *http.Request) (*http.Response, error) {
	c.guard.save() // a crash must not forget what the provider may bill
	c.meter, c.began = newMeter(r, c.order, c.claim.reserved), time.Now()
	c.ctx, c.abort = context.WithCancelCause(context.WithoutCancel(r.Context()))
	c.silence = newSilence(c.engine.Fallback.Timeout(), c.answersProbes, c.abort)
	client, leave := context.WithCancel(r.Context())
	go c.abortAfter(client)

	var resp *http.Response
	begun, out := make(chan error, 1), c.outgoing(r)
	go c.run(out, newDelivery(client, leave), func(got *http.Response, err error) {
		resp = got
		begun <- err
	})
	select {
	case err := <-begun:
		return resp, err
	case <-r.Context().Done():
		return nil, context.Cause(r.Context())
	}
}

// outgoing returns the request without all that must not leave the cluster.
func (c *call) outgoing(r *http.Request) *http.Request {
	out := r.WithContext(c.ctx)
	out.URL = &url.URL{Scheme: r.URL.Scheme, Host: r.URL.Host, Path: r.URL.Path} // a query may have a signature or a key
	out.Header = only(requestHeaders, r.Header)
	out.Header.Set("User-Agent", cluster.FallbackAgent)
	out.Header.Set(cluster.NoFallbackHeader, "no")
	if digest := r.Header.Get(cluster.FallbackAllowedHeader); digest != cluster.AnyDigest {
		out.Header.Set(cluster.DigestHeader, digest)
	}
	return out
}

// run asks the provider, calls begin once with the result, and delivers the response. It books the tokens before the client has the
// end, so that the client's next request finds the new count.
func (c *call) run(out *http.Request, d *delivery, begin func(*http.Response, error)) {
	defer c.silence.stop()
	resp, err := c.ask(out)
	switch {
	case err != nil:
	case resp.StatusCode != http.StatusOK:
		resp = c.refusal(resp)
	case c.claim.short && c.meter.generates && c.meter.tracker == nil:
		resp, err = c.collect(resp)
	default:
		body := resp.Body
		resp.Body = d
		begin(resp, nil)
		d.end(c.relay(body, d))
		return
	}
	c.settle()
	d.leave()
	begin(resp, err)
}

// ask sends the request until the provider accepts its terms. A refusal is returned with its body in memory.
func (c *call) ask(out *http.Request) (*http.Response, error) {
	for {
		try := out.Clone(c.ctx)
		if c.order.body != nil {
			setBody(try, c.order.with(c.terms))
		}
		c.silence.waitBegins()
		resp, err := c.guard.deps.Engines.RoundTrip(try)
		c.silence.waitEnds()
		if err != nil {
			var op *net.OpError
			c.meter.free = c.meter.free || (errors.As(err, &op) && op.Op == "dial")
			return nil, c.whyBroken(err)
		}
		resp.Header = only(responseHeaders, resp.Header)
		if resp.StatusCode == http.StatusOK {
			c.meter.begin(resp)
			return resp, nil
		}
		c.silence.waitBegins()
		text, _ := io.ReadAll(io.LimitReader(resp.Body, maxKept)) // the status says enough
		c.silence.waitEnds()
		_ = resp.Body.Close() // only read from
		if !c.amend(resp.StatusCode, text) {
			c.meter.free = c.meter.free || !slices.Contains(proxyTimeouts, resp.StatusCode)
			return withBody(resp, text), nil
		}
	}
}

// answersProbes reports whether the fallback provider still responds to its node's probes.
func (c *call) answersProbes() bool {
	e, _ := c.guard.deps.Fallback(c.engine.Name)
	return e != nil && e.Condition == cluster.EngineReady
}

// update changes the fallback provider's account.
func (c *call) update(change func(*account, time.Time)) {
	c.guard.mu.Lock()
	defer c.guard.mu.Unlock()
	now := time.Now()
	change(c.guard.account(c.engine.Name, now), now)
	c.guard.wake()
}

// whyBroken returns the error of a request that has failed.
func (c *call) whyBroken(err error) error {
	silent, hung := c.silence.hung()
	if !hung {
		return err
	}
	why := cluster.Reason{
		Cause: cluster.CauseHangs, Text: fmt.Sprintf("hangs: it has sent no response data for %v", silent.Round(time.Second)),
	}
	c.update(func(a *account, now time.Time) {
		a.note(why, now)
		a.whole.backOff(why, 0, now)
	})
	return errors.New(c.says(why.Text))
}

// settle books the request's tokens, once.
func (c *call) settle() {
	if c.settled {
		return
	}
	c.settled = true
	tokens, lied := c.meter.total()
	tokens = max(tokens, c.mayBill())
	c.update(func(a *account, now time.Time) {
		a.settle(c.claim, tokens)
		if c.meter.done && !c.meter.free {
			a.answered(c.order.model, now)
		}
		if c.meter.done && c.terms.field == maxCompletionTokens {
			a.model(c.order.model).field = c.terms.field
		}
		if lied {
			a.note(cluster.Reason{Cause: cluster.CauseFalseUsage, Text: "reports implausible token counts, so they are estimated"}, now)
		}
	})
	c.guard.save()
}

// mayBill returns what the request may have cost if the provider may bill tokens that were neither seen nor reported, and else 0.
func (c *call) mayBill() int64 {
	switch {
	case c.meter.free, c.meter.done && c.meter.reported.Output > 0:
		return 0
	case c.meter.done: // without token counts
		reachedLimit := c.meter.truncated && c.terms.output+c.order.limit > 0
		if reachedLimit || c.order.body.Get("background").IsTrue() {
			return c.claim.reserved
		}
		return 0
	case c.showsAll(), !c.answersProbes():
		return 0
	case c.ctx.Err() != nil: // the provider may go on after the abort
		return c.claim.reserved
	}
	seconds := int64(time.Since(c.began) / time.Second)
	return min(c.claim.reserved, c.meter.prompt+seconds*mostTokensPerSecond*max(1, c.order.choices))
}

// showsAll reports whether the response shows each token as it is generated, and generation ends with the connection.
// That is known of a stream from an Ollama or a cluster.
func (c *call) showsAll() bool { return c.engine.Can().Stores && c.order.streams() }

package reserve

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strconv"
	"sync"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
)

// call is one request to a reserve. It is also the body of a good response.
type call struct {
	guard    *Guard
	name     string
	settings cluster.Reserve
	claim    claim // guarded by guard.mu
	silence  *silence
	body     io.ReadCloser

	mu    sync.Mutex // guards the fields below: a body may be closed while it is read
	meter *meter
	ended bool
}

// The headers that pass. All others may tell who the client is, or would speak to the client in this cluster's name.
var (
	requestHeaders  = []string{"Content-Type", "Content-Encoding", "Accept", "Anthropic-Version", "Anthropic-Beta", "Openai-Beta"}
	responseHeaders = []string{"Content-Type", "Content-Length", "Cache-Control", "Retry-After"}
)

func only(names []string, from http.Header) http.Header {
	kept := http.Header{}
	for _, name := range names {
		if values := from[name]; values != nil {
			kept[name] = values
		}
	}
	return kept
}

// admit returns an error if the request may not leave now.
func (c *call) admit(r *http.Request, e *cluster.Engine, slots int) error {
	kept := func(why string) error { return cluster.Explained(cluster.ErrKeptHome, c.says(why)) }
	switch {
	case r.Header.Get(cluster.LeaveHeader) == "":
		return kept("is outside this cluster, and the request is not allowed to leave it")
	case r.Method != http.MethodPost || !e.Has(r.URL.Path): // a reserve has no route that changes anything
		return kept("does not support " + r.Method + " " + r.URL.Path)
	}
	c.claim = claim{expected: c.meter.expected(), spent: c.meter.prompt}
	c.guard.mu.Lock()
	defer c.guard.mu.Unlock()
	now := time.Now()
	whyNot, full := c.guard.account(c.name, now).admit(&c.claim, c.settings.DailyTokens, cmp.Or(slots, cluster.ReserveSlots), now)
	switch {
	case full:
		return cluster.ErrReserveFull
	case whyNot != "":
		return kept(whyNot)
	}
	return nil
}

// says makes a sentence about the reserve.
func (c *call) says(what string) string { return "the fallback provider " + c.name + " " + what }

// send sends an admitted request.
func (c *call) send(r *http.Request) (*http.Response, error) {
	path := r.URL.Path
	ctx, cancel := context.WithCancelCause(r.Context())
	c.silence = newSilence(c.settings.Timeout(), c.answersProbes, cancel)
	out := r.WithContext(ctx)
	out.URL = &url.URL{Scheme: r.URL.Scheme, Host: r.URL.Host, Path: path} // a query may have a signature or a key
	out.Header = only(requestHeaders, r.Header)
	out.Header.Set("User-Agent", cluster.ReserveAgent)
	out.Header.Set(cluster.BarHeader, "no")
	if digest := r.Header.Get(cluster.LeaveHeader); digest != cluster.AnyDigest {
		out.Header.Set(cluster.DigestHeader, digest)
	}
	c.silence.waitBegins()
	resp, err := c.guard.deps.Engines.RoundTrip(out)
	c.silence.waitEnds()
	if err != nil {
		var op *net.OpError
		c.meter.free = c.meter.free || errors.As(err, &op) && op.Op == "dial"
		err = c.whyBroken(err)
		c.end()
		return nil, err
	}
	resp.Header = only(responseHeaders, resp.Header)
	c.body, resp.Body = resp.Body, c
	if resp.StatusCode == http.StatusOK {
		c.meter.begin(resp.Header)
		return resp, nil
	}
	c.meter.free = true
	return c.refusal(path, resp), nil
}

// answersProbes reports whether the reserve still answers its node's questions.
func (c *call) answersProbes() bool {
	e, _ := c.guard.deps.Reserve(c.name)
	return e != nil && e.Condition == cluster.EngineReady
}

// refusal records why the reserve has refused a request. If the reason is not the request itself, it returns another response: the
// client must not take the reserve's key for its own. The reserve's own words may quote that key, so they are left out.
func (c *call) refusal(path string, resp *http.Response) *http.Response {
	seconds, _ := strconv.ParseUint(resp.Header.Get("Retry-After"), 10, 31) // 0 for a date
	asked, code := time.Duration(seconds)*time.Second, resp.StatusCode
	status, why := http.StatusBadGateway, cluster.Because(fmt.Sprintf("returned status %d", code))
	switch {
	case code == http.StatusUnauthorized, code == http.StatusPaymentRequired, code == http.StatusForbidden, code == http.StatusProxyAuthRequired:
		why = cluster.Reason{Cause: cluster.CauseKeyRefused, Text: fmt.Sprintf("rejects the configured API key (status %d)", code)}
	case code == http.StatusTooManyRequests:
		status, why = code, cluster.Reason{Cause: cluster.CauseThrottled, Text: "is rate limiting this cluster (status 429)"}
	case code >= http.StatusInternalServerError: // perhaps for one model only
		c.update(func(a *account, now time.Time) { a.note(why, now) })
		return resp
	case code >= http.StatusBadRequest:
		return resp
	}
	c.update(func(a *account, now time.Time) {
		a.pause(why, asked, now)
		asked = a.pausedUntil.Sub(now)
	})
	_ = resp.Body.Close() // only read from
	text := dialect.DialectOf(path).AppendError(nil, status, c.says(why.Text), "req_reserve")
	wait := strconv.Itoa(int(max(asked.Round(time.Second), time.Second).Seconds()))
	return &http.Response{StatusCode: status, Header: http.Header{"Content-Type": {"application/json"}, "Retry-After": {wait}},
		ContentLength: int64(len(text)), Body: io.NopCloser(bytes.NewReader(text))}
}

// update changes the reserve's account.
func (c *call) update(change func(*account, time.Time)) {
	c.guard.mu.Lock()
	defer c.guard.mu.Unlock()
	now := time.Now()
	change(c.guard.account(c.name, now), now)
	c.guard.wake()
}

// whyBroken returns the error of a request that has failed.
func (c *call) whyBroken(err error) error {
	silent, hung := c.silence.hung()
	if !hung {
		return err
	}
	why := cluster.Reason{Cause: cluster.CauseHangs, Text: fmt.Sprintf("hangs: it has sent no response data for %v", silent.Round(time.Second))}
	c.update(func(a *account, now time.Time) { a.pause(why, 0, now) })
	return errors.New(c.says(why.Text))
}

// Read passes the answer on, and counts its tokens.
func (c *call) Read(p []byte) (int, error) {
	c.silence.waitBegins()
	n, err := c.body.Read(p)
	c.silence.waitEnds()
	c.mu.Lock()
	said, tooLong := c.meter.read(p[:n], err == io.EOF)
	spent, done := c.meter.soFar(), c.meter.done
	c.mu.Unlock()
	if said {
		c.silence.heard()
	}
	switch {
	case tooLong != nil:
		err = fmt.Errorf("%s: %w", c.says("sent a stream chunk that is too long"), tooLong)
	case err != nil && err != io.EOF:
		err = c.whyBroken(err)
	case err == nil && !done && c.passesCeiling(spent):
		err = errors.New(c.says(usedUp(c.settings.DailyTokens)))
	}
	if err != nil || done { // before the client has the end, so that its next request finds the new count
		c.settle()
	}
	return n, err
}

// passesCeiling notes the tokens so far, and reports whether the answer must be cut.
func (c *call) passesCeiling(spent int64) bool {
	c.guard.mu.Lock()
	defer c.guard.mu.Unlock()
	c.claim.spent = spent
	return c.guard.account(c.name, time.Now()).spent() > ceiling(c.settings.DailyTokens)
}

// Close ends the request.
func (c *call) Close() error {
	err := c.body.Close()
	c.end()
	return err
}

func (c *call) end() {
	c.silence.stop()
	c.settle()
}

// settle books the request's tokens, once.
func (c *call) settle() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.ended {
		return
	}
	c.ended = true
	tokens, lied := c.meter.total()
	c.update(func(a *account, now time.Time) {
		a.settle(&c.claim, tokens)
		if c.meter.done && !c.meter.free && !now.Before(a.pausedUntil) {
			a.recover()
		}
		if lied {
			a.note(cluster.Reason{Cause: cluster.CauseFalseUsage, Text: "reports implausible token counts, so they are estimated"}, now)
		}
	})
}

package fallback

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/lib/bounded"
)

// drainFor is how long a response is still read after its client has left. Its token counts come at its end, and without them it is
// booked with its worst case.
const drainFor = time.Minute

// delivery is the body that the client reads. What is written after the client has left is discarded.
type delivery struct {
	io.Reader
	pipe  *io.PipeWriter
	leave context.CancelFunc
}

func newDelivery(client context.Context, leave context.CancelFunc) *delivery {
	r, w := io.Pipe()
	d := &delivery{Reader: r, pipe: w, leave: leave}
	context.AfterFunc(client, func() { d.end(context.Cause(client)) })
	return d
}

func (d *delivery) Write(p []byte) (int, error) {
	if len(p) > 0 {
		_, _ = d.pipe.Write(p) // it fails only if the client has left
	}
	return len(p), nil
}

// end ends the body, with an error if that is not nil. Only the first call counts.
func (d *delivery) end(err error) { _ = d.pipe.CloseWithError(err) } // it never fails

func (d *delivery) Close() error {
	d.leave()
	return nil
}

// abortAfter aborts the request to the provider when its client has left, and the rest of the response is not worth waiting for.
func (c *call) abortAfter(client context.Context) {
	select {
	case <-c.ctx.Done():
		return
	case <-client.Done():
	}
	if c.order.fields != nil && !c.showsAll() {
		select {
		case <-c.ctx.Done():
		case <-c.guard.stopped:
		case <-time.After(drainFor):
		}
	}
	c.abort(context.Cause(client))
}

// relay passes a good response on and counts its tokens. It closes the body.
func (c *call) relay(body io.ReadCloser, to io.Writer) error {
	defer c.settle()
	defer body.Close()
	buf, f := make([]byte, 16<<10), filter{hideUsage: c.terms.usage, short: c.claim.short}
	for {
		c.silence.waitBegins()
		n, err := body.Read(buf)
		c.silence.waitEnds()
		said, tooLong := c.meter.read(buf[:n], err == io.EOF, &f)
		if said {
			c.silence.heard()
		}
		if tooLong != nil {
			return fmt.Errorf("%s: %w", c.says("sent a stream chunk that is too long"), tooLong)
		}
		if c.meter.done {
			c.settle()
		}
		_, _ = to.Write(f.take()) // these writers do not fail
		switch {
		case c.truncatedByQuota() && (c.meter.done || err != nil):
			return c.breakOff(to, c.tooShort())
		case err == io.EOF:
			_, _ = to.Write(f.held)
			return nil
		case err != nil:
			return c.whyBroken(err)
		case c.overruns():
			c.abort(nil)
			return c.breakOff(to, usedUp(c.quota()))
		}
	}
}

// breakOff ends a response because of the quota. A stream gets the reason as an error record, since a read error does not reach
// the gateway of another node.
func (c *call) breakOff(to io.Writer, why string) error {
	c.settle()
	if c.meter.tracker != nil {
		_, _ = to.Write(dialect.NewTracker(c.meter.form, false).AppendError(nil, http.StatusTooManyRequests, c.says(why))) // as in relay
	}
	return errors.New(c.says(why))
}

// collect reads a response in one body to its end, and replaces it with an error if the quota has truncated it.
func (c *call) collect(resp *http.Response) (*http.Response, error) {
	switch err := c.relay(resp.Body, io.Discard); {
	case c.truncatedByQuota():
		refusal := c.errorResponse(http.StatusTooManyRequests, c.tooShort(), cluster.UntilTomorrow(time.Now()))
		refusal.Header.Set("X-Should-Retry", "false") // else clients sleep until tomorrow
		return refusal, nil
	case err != nil:
		return nil, err
	case c.meter.received > maxKept:
		return nil, fmt.Errorf("%s: %w", c.says("sent a response that is too long for the rest of its quota"), bounded.TooLarge(maxKept))
	}
	return withBody(resp, c.meter.kept), nil
}

// truncatedByQuota reports whether the response has ended at the limit that the quota has set, and not at a lower one of its model.
// A provider's count may be a little below the limit that it has applied.
func (c *call) truncatedByQuota() bool {
	output := int64(c.meter.reported.Output)
	endedEarlier := c.meter.done && output > 0 && output < c.terms.output-c.terms.output/10
	return c.claim.short && c.meter.truncated && !endedEarlier
}

// tooShort says that a response has reached the limit that the quota has set.
func (c *call) tooShort() string {
	return fmt.Sprintf("%s: the response needed more than the %d tokens that were left", usedUp(c.quota()), c.terms.output)
}

// overruns notes the tokens so far, and reports whether a stream must be aborted: its provider ignores its limit, and the quota has
// no room for more.
func (c *call) overruns() bool {
	if c.meter.tracker == nil || c.meter.done {
		return false
	}
	c.guard.mu.Lock()
	defer c.guard.mu.Unlock()
	c.claim.spent = c.meter.soFar()
	return c.claim.spent > c.claim.reserved && c.guard.account(c.engine.Name, time.Now()).committed() > budget(c.quota())
}

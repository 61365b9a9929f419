package gateway

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/tidwall/gjson"
	"go.opentelemetry.io/otel/trace"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
)

// answer is one engine's response. Its beginning has been read: the first record of a stream, or all of a short answer. If the node
// dies before that, another node can still answer.
type answer struct {
	watch   watch
	x       *exchange
	lease   *cluster.Lease
	target  cluster.Target
	resp    *http.Response
	cancel  context.CancelCauseFunc // ends the exchange with the node, so that its engine stops
	sent    time.Time
	outcome cluster.Outcome
	span    trace.Span // nil without traces

	slotReturned bool
	context      int           // of the engine for this request, in tokens; 0 means unknown
	loading      time.Duration // that the engine took to load the model before it got the prompt
	cut          bool          // the engine cuts the prompt
	leastTokens  int           // of the prompt, if that was needed
	dropped      []string      // the fields that the request's translation has left out
	modelErr     error         // the modelError of a response that is not a stream, or nil

	form     dialect.Form
	isStream bool // the response is a stream of records of this form
	spoke    bool // a record had text
	calling  bool // the last token is a part of a tool call that is not whole
	buf      *[]byte
	n        int   // bytes in buf
	followed int   // how far records were parsed
	passed   int   // how far they were sent to the client
	err      error // from the body; after io.EOF buf has the rest
}

// close ends the exchange and frees the node's slot. It may be called twice, and on nil.
func (a *answer) close() {
	if a == nil || a.cancel == nil {
		return
	}
	a.watch.stop()
	a.cancel(nil)
	a.cancel = nil
	if a.resp != nil {
		_ = a.resp.Body.Close()
	}
	if a.buf != nil {
		putBuffer(a.buf)
		a.buf = nil
	}
	a.returnSlot()
	a.endSpan()
}

// returnSlot ends the lease. It may be called twice.
func (a *answer) returnSlot() {
	if a.slotReturned {
		return
	}
	a.slotReturned = true
	if a.outcome.Total > 0 { // the engine's times lack the load
		a.outcome.Load, a.outcome.Total = a.outcome.Load+a.loading, a.outcome.Total+a.loading
	}
	a.lease.Done(a.outcome)
}

// readUntil reads records until enough returns true. The records stay in the buffer for the client.
func (a *answer) readUntil(enough func(dialect.Event) (bool, error)) error {
	of := dialect.NewTracker(a.form, false)
	for at := 0; ; {
		n := a.form.Split((*a.buf)[at:a.n])
		if a.err == io.EOF && n == 0 {
			n = a.n - at // the last record may lack its line end
		}
		if n > 0 {
			rec := (*a.buf)[at : at+n]
			e := of.Follow(rec)
			switch {
			case e.Garbage:
				return engineError(fmt.Sprintf("the engine sent an invalid stream chunk: %.80q", rec))
			case e.Failed && e.Message == "":
				return errNoReason
			case e.Failed && rejectsOutput(e.Message):
				return modelError(e.Message)
			case e.Failed:
				return engineError("engine error: " + e.Message)
			}
			a.hear(e)
			if done, err := enough(e); done || err != nil {
				return err
			}
			at += n
			continue
		}
		if a.err != nil {
			if a.err == io.EOF {
				return io.ErrUnexpectedEOF
			}
			return a.err
		}
		if err := a.readMore(); err != nil {
			return err
		}
	}
}

// hear records the time of each token. The first one starts the answer. It returns the silence before the token, 0 for the
// first one.
func (a *answer) hear(e dialect.Event) time.Duration {
	if !e.Says() {
		return 0
	}
	gap, at := a.watch.heard()
	a.x.progress.said.Store(at.UnixNano())
	a.spoke = a.spoke || len(e.Text) > 0
	a.calling = e.Tool && !e.ToolDone
	if a.outcome.First > 0 {
		return gap
	}
	a.outcome.First = max(1, time.Since(a.sent))
	if a.lease.Began != nil {
		a.lease.Began()
	}
	return 0
}

// readMore reads more of the body. It makes room by dropping from the buffer what was sent to the client.
func (a *answer) readMore() error {
	if a.passed > 0 {
		copy(*a.buf, (*a.buf)[a.passed:a.n])
		a.n, a.followed, a.passed = a.n-a.passed, a.followed-a.passed, 0
	}
	if a.n == len(*a.buf) {
		if a.n >= maxRecord {
			return engineError(fmt.Sprintf("the engine sent a stream chunk of more than %d bytes", maxRecord))
		}
		grow(a.buf, a.n)
	}
	a.fill()
	return nil
}

// fill waits for the engine's next bytes.
func (a *answer) fill() {
	a.watch.waitBegins()
	n, err := a.resp.Body.Read((*a.buf)[a.n:])
	if a.watch.waitEnds() { // a hedge has won just now, and goes on behind what was read before
		n, err = 0, errOvertaken
	}
	a.n += n
	a.err = err
}

// terminate adds the line end that the last record lacks.
func (a *answer) terminate() {
	if len(*a.buf)-a.n < 2 {
		grow(a.buf, a.n)
	}
	a.n += copy((*a.buf)[a.n:], a.form.Terminator((*a.buf)[a.followed:a.n]))
}

// maxRecord bounds one record of a stream. The last record may hold the whole answer.
const maxRecord = 4 << 20

// readWhole reads a response that is no stream, up to max bytes. Routes that generate answer in JSON, whatever Content-Type
// the engine sends.
func (a *answer) readWhole(max int64, generates bool) error {
	for a.err == nil && int64(a.n) < max {
		if a.n == len(*a.buf) {
			grow(a.buf, a.n)
		}
		a.fill()
	}
	// Without a Content-Length, a body that broke off looks like a whole one.
	if a.err == io.EOF && a.resp.StatusCode == http.StatusOK && (generates || strings.HasPrefix(a.resp.Header.Get("Content-Type"), "application/json")) &&
		!gjson.ValidBytes((*a.buf)[:a.n]) {
		return engineError(fmt.Sprintf("the engine sent %d bytes that are not valid JSON", a.n))
	}
	return nil
}

// readFirst reads the first bytes of a stream, or a whole buffer of another response.
func (a *answer) readFirst(stream bool) {
	for a.err == nil && a.n < len(*a.buf) && (a.n == 0 || !stream) {
		a.fill()
	}
}

// readUsage reads token counts and durations from a whole response, for the scheduler.
func (a *answer) readUsage(req *request) {
	if !req.Infers || a.err != io.EOF || a.resp.StatusCode != http.StatusOK {
		return
	}
	body := (*a.buf)[:a.n]
	if req.route.extra && cluster.ModelRouteAt(req.Path).Completes {
		a.outcome.PromptTokens, a.outcome.OutputTokens = completionTokens(body)
		return
	}
	form, generates := dialect.FormOf(req.Path)
	if !generates {
		a.outcome.PromptTokens = lastNumber(body, "prompt_eval_count", "prompt_tokens")
		return
	}
	u := form.Usage(body)
	a.outcome.PromptTokens, a.outcome.OutputTokens, a.outcome.CachedTokens = u.Prompt, u.Output, u.Cached
	a.outcome.Load, a.outcome.Prefill, a.outcome.Eval, a.outcome.Total = u.Load, u.Prefill, u.Eval, u.Total
}

// Small buffers hold the records of a stream, large ones the pieces of other responses.
const (
	smallBuffer = 4 << 10
	largeBuffer = 32 << 10
)

var (
	smallBuffers = sync.Pool{New: func() any { b := make([]byte, smallBuffer); return &b }}
	largeBuffers = sync.Pool{New: func() any { b := make([]byte, largeBuffer); return &b }}
)

func getBuffer(small bool) *[]byte {
	if small {
		return smallBuffers.Get().(*[]byte)
	}
	return largeBuffers.Get().(*[]byte)
}

func putBuffer(b *[]byte) {
	switch {
	case cap(*b) < largeBuffer:
		*b = (*b)[:cap(*b)]
		smallBuffers.Put(b)
	case cap(*b) <= 2*largeBuffer:
		*b = (*b)[:cap(*b)]
		largeBuffers.Put(b)
	} // larger ones are not kept
}

// grow doubles a buffer of which n bytes are used.
func grow(b *[]byte, n int) {
	larger := make([]byte, 2*len(*b))
	copy(larger, (*b)[:n])
	*b = larger
}

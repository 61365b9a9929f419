package gateway

import (
	"cmp"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
)

// response is an engine's response, as far as it has been read.
type response struct {
	resp     *http.Response
	form     dialect.Form
	isStream bool // of records in that form

	buf      *[]byte
	n        int   // bytes in buf
	followed int   // how many of them the stream has taken
	err      error // from the body; after io.EOF buf has the rest

	spoke   bool // a chunk with text has arrived
	calling bool // the last token is a part of a tool call that is not whole
}

// bytes returns all that the buffer has.
func (r *response) bytes() []byte { return (*r.buf)[:r.n] }

// head returns the buffer's beginning.
func (r *response) head(most int) []byte { return (*r.buf)[:min(r.n, most)] }

// unfollowed returns the bytes that the stream has not taken yet.
func (r *response) unfollowed() []byte { return (*r.buf)[r.followed:r.n] }

// skip discards the first unfollowed bytes.
func (r *response) skip(bytes int) { r.n = r.followed + copy(r.unfollowed(), r.unfollowed()[bytes:]) }

// readBeginning reads as much as is needed to judge the response. Of a non-streaming body, it reads up to most bytes.
func (a *attempt) readBeginning(req *request, most int64) (err error) {
	form, generates := dialect.FormOf(req.Path)
	judges, ok := req.origin != fromPeer, a.resp.StatusCode == http.StatusOK // a peer's request is judged by that peer
	a.form = form
	a.isStream = judges && generates && ok && streamed(a.resp.Header)
	a.buf = getBuffer(a.isStream)
	flowing := !generates && req.Infers && flows(a.resp)
	switch {
	case a.isStream:
		err = a.readUntil(func(dialect.Event) (bool, error) { return true, nil })
		if is[modelError](err) || (is[engineError](err) && isEntry(a.target)) {
			err = nil // the client gets the stream with its error
		}
	case judges && req.Infers && !flowing:
		err = a.readWhole(most, generates)
		if err == nil && !isEntry(a.target) {
			a.correctStatus()
			err = cmp.Or(a.runnerError(), a.abortError(generates))
		}
	default:
		flowing = flowing || req.delivery != inOneBody
		a.readFirst(flowing)
		if flowing && ok && a.n > 0 && a.lease.Began != nil {
			a.lease.Began()
		}
	}
	if err == nil && a.err != io.EOF {
		return a.err
	}
	return err
}

var runnerEnded = regexp.MustCompile(`process no longer running|runner has unexpectedly stopped|encountered while running the model`)

// runnerError returns the runnerError in the response, or nil.
func (a *attempt) runnerError() error {
	body := a.bytes()
	if a.resp.StatusCode != http.StatusInternalServerError || !runnerEnded.Match(body) {
		return nil
	}
	return runnerError(cmp.Or(gjson.GetBytes(body, "error.message").Str, gjson.GetBytes(body, "error").Str))
}

// abortError returns an engineError if a generated response has status 200, but says that it has failed.
func (a *attempt) abortError(generates bool) error {
	body := a.bytes()
	if !generates || a.resp.StatusCode != http.StatusOK || a.err != io.EOF || !a.form.IsAborted(body) {
		return nil
	}
	if !dialect.SaysError(body) {
		return errNoReason
	}
	return engineError("engine error: " + dialect.ErrorMessage(http.StatusOK, body))
}

// correctStatus gives an error that came with status 200 the status of an error. So another engine is asked, and the client's library
// does not take it for a response.
func (a *attempt) correctStatus() {
	body := a.bytes()
	if a.resp.StatusCode != http.StatusOK || a.err != io.EOF || a.n > maxErrorBody || !dialect.SaysError(body) {
		return
	}
	a.resp.StatusCode, _ = dialect.OpenAIDialect.Reword(http.StatusOK, body)
}

// maxErrorBody is the size in bytes up to which a response with status 200 is searched for an error.
const maxErrorBody = 64 << 10

// streamed tells whether a response is a stream of records.
func streamed(h http.Header) bool {
	kind := h.Get("Content-Type")
	return strings.HasPrefix(kind, "text/event-stream") || strings.HasPrefix(kind, "application/x-ndjson")
}

// retryAfter reads the header of that name, at most an hour.
func retryAfter(h http.Header) time.Duration {
	seconds, err := strconv.Atoi(h.Get("Retry-After"))
	if err != nil || seconds < 0 {
		return 0
	}
	return time.Duration(min(seconds, 3600)) * time.Second
}

// readUntil reads records until enough returns true. The records stay in the buffer for the client.
func (a *attempt) readUntil(enough func(dialect.Event) (bool, error)) error {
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
			case e.Garbage && cluster.SaysTooLong(string(rec[:min(n, maxRefusal)])): // a refusal, though not in the stream's format
				return engineError(fmt.Sprintf("engine error: %.400s", strings.TrimSpace(string(rec))))
			case e.Garbage:
				return garbageError(fmt.Sprintf("the engine sent an invalid stream chunk: %.80q", rec))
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

// hear records the arrival of a token, and reports the first one to the scheduler. It returns the silence before the
// token, or 0 for the first one.
func (a *attempt) hear(e dialect.Event) time.Duration {
	if !e.Says() {
		return 0
	}
	gap, at := a.watch.heard()
	a.x.progress.said.Store(at.UnixNano())
	a.lastToken = time.Since(a.sent)
	a.spoke = a.spoke || len(e.Text) > 0
	a.calling = e.Tool && !e.ToolDone
	if a.outcome.First > 0 {
		return gap
	}
	a.firstToken = a.lastToken
	a.outcome.First = max(1, a.firstToken)
	if a.lease.Began != nil {
		a.lease.Began()
	}
	return 0
}

// readMore reads more of the body. It makes room by dropping from the buffer what the stream has taken.
func (a *attempt) readMore() error {
	if a.followed > 0 {
		a.n, a.followed = copy(*a.buf, a.unfollowed()), 0
	}
	if a.n == len(*a.buf) {
		if a.n >= maxRecord {
			return garbageError(fmt.Sprintf("the engine sent a stream chunk of more than %d bytes", maxRecord))
		}
		grow(a.buf, a.n)
	}
	a.fill()
	return nil
}

// fill waits for the engine's next bytes.
func (a *attempt) fill() {
	a.watch.waitBegins()
	n, err := a.resp.Body.Read((*a.buf)[a.n:])
	if a.watch.waitEnds() { // a hedge has just won, and continues from what was read before
		n, err = 0, errOvertaken
	}
	a.n += n
	a.err = err
}

// terminate adds the line end that the last record lacks.
func (a *attempt) terminate() {
	if len(*a.buf)-a.n < 2 {
		grow(a.buf, a.n)
	}
	a.n += copy((*a.buf)[a.n:], a.form.Terminator(a.unfollowed()))
}

// maxRecord bounds one record of a stream. The last record may hold the whole response.
const maxRecord = 4 << 20

// readWhole reads a non-streaming response, up to max bytes. Generating routes respond in JSON, whatever Content-Type
// the engine sends.
func (a *attempt) readWhole(max int64, generates bool) error {
	for a.err == nil && int64(a.n) < max {
		if a.n == len(*a.buf) {
			grow(a.buf, a.n)
		}
		a.fill()
	}
	// Without a Content-Length, a body that broke off looks like a whole one.
	isJSON := generates || strings.HasPrefix(a.resp.Header.Get("Content-Type"), "application/json")
	if isJSON && a.err == io.EOF && a.resp.StatusCode == http.StatusOK && !gjson.ValidBytes(a.bytes()) {
		return garbageError(fmt.Sprintf("the engine sent %d bytes that are not valid JSON", a.n))
	}
	return nil
}

// readFirst reads the first bytes of a stream, or a whole buffer of another response.
func (a *attempt) readFirst(stream bool) {
	for a.err == nil && a.n < len(*a.buf) && (a.n == 0 || !stream) {
		a.fill()
	}
}

// readUsage reads token counts and durations from a whole response, for the scheduler.
func (a *attempt) readUsage(req *request) {
	if !req.Infers || a.err != io.EOF || a.resp.StatusCode != http.StatusOK {
		return
	}
	var u dialect.Usage
	form, generates := dialect.FormOf(req.Path)
	switch {
	case req.route.extra && cluster.ModelRouteAt(req.Path).Completes:
		u = dialect.CompletionUsage(a.bytes())
	case generates:
		u = form.Usage(a.bytes())
	default:
		u.Prompt = dialect.FindInputTokens(a.bytes())
	}
	a.outcome.PromptTokens, a.outcome.OutputTokens, a.outcome.CachedTokens = u.Prompt, u.Output, u.Cached
	a.outcome.Load, a.outcome.Prefill, a.outcome.Eval, a.outcome.Total = u.Load, u.Prefill, u.Eval, u.Total
}

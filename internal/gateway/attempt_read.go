package gateway

import (
	"cmp"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
)

// response is an engine's response, as far as it has been read. A stream consists of records, which are JSON lines or server-sent events.
type response struct {
	resp     *http.Response
	form     dialect.Form // the API format
	isStream bool         // the gateway reads the body record by record

	buf      *[]byte
	n        int   // bytes in buf
	consumed int   // how many of them the client's stream has consumed
	err      error // from the last read of the body; after io.EOF, buf has all the rest

	hasText    bool // a record with text has arrived
	inToolCall bool // the last token is part of an incomplete tool call
}

// bytes returns the buffer's content.
func (r *response) bytes() []byte { return (*r.buf)[:r.n] }

// head returns up to limit bytes from the buffer's beginning.
func (r *response) head(limit int) []byte { return (*r.buf)[:min(r.n, limit)] }

// unconsumed returns the bytes that the client's stream has not consumed yet.
func (r *response) unconsumed() []byte { return (*r.buf)[r.consumed:r.n] }

// skip discards the first count unconsumed bytes.
func (r *response) skip(count int) {
	rest := r.unconsumed()
	r.n = r.consumed + copy(rest, rest[count:])
}

// isCompleteOK reports whether the response has status 200 and has been read to its end.
func (r *response) isCompleteOK() bool { return r.err == io.EOF && r.resp.StatusCode == http.StatusOK }

// readBeginning reads enough of the response to tell whether the engine has failed. Of a non-streaming body, it reads up to limit bytes.
func (a *attempt) readBeginning(req *request, limit int64) (err error) {
	form, generates := dialect.FormOf(req.Path)
	// The response to another node's request is inspected by that node.
	inspects := req.origin != fromPeer
	isOK := a.resp.StatusCode == http.StatusOK
	mayHaveRecords := inspects && generates && isOK
	// Audio is an example of a live response, which must be passed on as it arrives.
	isLive := !generates && req.Infers && isLiveResponse(a.resp)

	a.form = form
	a.isStream = mayHaveRecords && dialect.HasStreamType(a.resp.Header)
	a.buf = getBuffer(a.isStream)

	switch {
	case a.isStream:
		stopAtFirstRecord := func(dialect.Event) (bool, error) { return true, nil }
		err = a.readUntil(stopAtFirstRecord)
		// An error about the model's output is not retried, and neither is one that `ollamamax connect` gets from its entry node.
		// The client gets the stream with the error in it.
		if is[modelError](err) || (is[engineError](err) && isEntry(a.target)) {
			err = nil
		}
	case inspects && req.Infers && !isLive:
		err = a.readWhole(limit, generates)
		if err == nil && !isEntry(a.target) {
			a.correctStatus()
			err = cmp.Or(a.runnerError(), a.abortError(generates))
		}
	default:
		isIncremental := isLive || req.delivery != inOneBody
		a.readFirst(isIncremental)
		hasBegun := isIncremental && isOK && a.n > 0
		if hasBegun {
			a.tracker.Began()
		}
	}

	// err says what is wrong with the content, and a.err whether the connection has broken.
	if err != nil || a.err == io.EOF {
		return err
	}
	return a.err
}

// runnerError returns the runnerError in the response, or nil.
func (a *attempt) runnerError() error {
	body := a.bytes()
	if a.resp.StatusCode != http.StatusInternalServerError || !dialect.SaysRunnerCrashed(body) {
		return nil
	}
	return runnerError(cmp.Or(gjson.GetBytes(body, "error.message").Str, gjson.GetBytes(body, "error").Str))
}

// abortError returns an engineError if a generated response has status 200, but says that it has failed.
func (a *attempt) abortError(generates bool) error {
	body := a.bytes()
	if !generates || !a.isCompleteOK() || !a.form.IsAborted(body) {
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
	if !a.isCompleteOK() || a.n > maxErrorBody || !dialect.SaysError(body) {
		return
	}
	a.resp.StatusCode, _ = dialect.OpenAIDialect.Reword(http.StatusOK, body)
}

// maxErrorBody is the size in bytes up to which a response with status 200 is searched for an error.
const maxErrorBody = 64 << 10

// retryAfter returns the delay in the Retry-After header, capped at an hour, or 0 if there is none.
func retryAfter(h http.Header) time.Duration {
	seconds, err := strconv.Atoi(h.Get("Retry-After"))
	if err != nil || seconds < 0 {
		return 0
	}
	return time.Duration(min(seconds, 3600)) * time.Second
}

// readUntil reads records until enough returns true. The records stay in the buffer for the client.
func (a *attempt) readUntil(enough func(dialect.Event) (bool, error)) error {
	tracker := dialect.NewTracker(a.form, false)
	for offset := 0; ; {
		n := a.form.Split((*a.buf)[offset:a.n])
		// The last record may lack its line end.
		if a.err == io.EOF && n == 0 {
			n = a.n - offset
		}

		if n > 0 {
			record := (*a.buf)[offset : offset+n]
			e := tracker.Follow(record)
			if err := recordError(record, e); err != nil {
				return err
			}
			a.noteToken(e)
			if done, err := enough(e); done || err != nil {
				return err
			}
			offset += n
			continue
		}

		if a.err == io.EOF {
			return io.ErrUnexpectedEOF
		}
		if a.err != nil {
			return a.err
		}
		if err := a.readMore(); err != nil {
			return err
		}
	}
}

// recordError returns an error if a record, whose content is e, is invalid or reports a failure.
func recordError(record []byte, e dialect.Event) error {
	switch {
	case e.Garbage && cluster.SaysTooLong(string(record[:min(len(record), maxRefusal)])):
		// The engine has refused the prompt for its length, though not in the stream's format.
		return engineError(fmt.Sprintf("engine error: %.400s", strings.TrimSpace(string(record))))
	case e.Garbage:
		return garbageError(fmt.Sprintf("the engine sent an invalid stream chunk: %.80q", record))
	case e.Failed && e.Message == "":
		return errNoReason
	case e.Failed && rejectsOutput(e.Message):
		return modelError(e.Message)
	case e.Failed:
		return engineError("engine error: " + e.Message)
	}
	return nil
}

// noteToken records the arrival of a token, and reports the first one to the scheduler. It returns the silence before the
// token, or 0 for the first one.
func (a *attempt) noteToken(e dialect.Event) time.Duration {
	if !e.HasOutput() {
		return 0
	}

	gap, at := a.watch.noteToken()
	a.x.progress.lastTokenAt.Store(at.UnixNano())
	a.lastToken = time.Since(a.sent)
	a.hasText = a.hasText || len(e.Text) > 0
	a.inToolCall = e.Tool && !e.ToolDone
	if a.outcome.First > 0 {
		return gap
	}

	a.firstToken = a.lastToken
	// First must be positive, because 0 means that no token has come.
	a.outcome.First = max(1, a.firstToken)
	a.tracker.Began()
	return 0
}

// readMore reads more of the body. It makes room by dropping the consumed bytes from the buffer.
func (a *attempt) readMore() error {
	if a.consumed > 0 {
		a.n = copy(*a.buf, a.unconsumed())
		a.consumed = 0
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
	overtaken := a.watch.waitEnds()

	// If a second engine has just taken the response over, it continues from what was read before, so the new bytes are dropped.
	if overtaken {
		a.err = errOvertaken
		return
	}
	a.n += n
	a.err = err
}

// terminate adds the line end that the last record lacks.
func (a *attempt) terminate() {
	if len(*a.buf)-a.n < len("\n\n") {
		grow(a.buf, a.n)
	}
	a.n += copy((*a.buf)[a.n:], a.form.Terminator(a.unconsumed()))
}

// maxRecord bounds one record of a stream. The last record may hold the whole response.
const maxRecord = 4 << 20

// readWhole reads a non-streaming response, up to limit bytes. Generating routes respond in JSON, whatever Content-Type
// the engine sends.
func (a *attempt) readWhole(limit int64, generates bool) error {
	for a.err == nil && int64(a.n) < limit {
		if a.n == len(*a.buf) {
			grow(a.buf, a.n)
		}
		a.fill()
	}

	// Without a Content-Length, a body that broke off looks like a whole one.
	isJSON := generates || strings.HasPrefix(a.resp.Header.Get("Content-Type"), "application/json")
	if isJSON && a.isCompleteOK() && !gjson.ValidBytes(a.bytes()) {
		return garbageError(fmt.Sprintf("the engine sent %d bytes that are not valid JSON", a.n))
	}
	return nil
}

// readFirst reads the first bytes of a stream, or a whole buffer of another response.
func (a *attempt) readFirst(stream bool) {
	for a.err == nil && a.n < len(*a.buf) {
		if stream && a.n > 0 {
			return
		}
		a.fill()
	}
}

// readUsage reads token counts and durations from a whole response, for the scheduler.
func (a *attempt) readUsage(req *request) {
	if dialect.Reranks(req.Path) {
		a.outcome.PromptTokens = rerankedTokens(a.resp.Header)
	}
	if !req.Infers || !a.isCompleteOK() {
		return
	}

	var u dialect.Usage
	form, generates := dialect.FormOf(req.Path)
	switch {
	case req.route.does.Has(dialect.Completes):
		u = dialect.CompletionUsage(a.bytes())
	case generates:
		u = form.Usage(a.bytes())
	default:
		u.Prompt = cmp.Or(a.outcome.PromptTokens, dialect.FindInputTokens(a.bytes()))
	}

	a.setTokenCounts(u)
	a.setDurations(u)
}

// setTokenCounts copies the engine's token counts into the outcome.
func (a *attempt) setTokenCounts(u dialect.Usage) {
	a.outcome.PromptTokens = u.Prompt
	a.outcome.OutputTokens = u.Output
	a.generated = u.Output
	a.outcome.CachedTokens = u.Cached
}

// setDurations copies the engine's timings into the outcome.
func (a *attempt) setDurations(u dialect.Usage) {
	a.outcome.Load = u.Load
	a.outcome.Prefill = u.Prefill
	a.outcome.Eval = u.Eval
	a.outcome.Total = u.Total
}

package engine

import (
	"bytes"
	"io"
	"net/http"
	"sync"
	"time"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
)

// Response says how the engine served one prompt.
type Response struct {
	Model string // by its CanonicalModel
	// Error is what the engine said about a failure of its own; "" on success. Errors in the request do not count.
	Error  string
	Prompt int // approximate length in tokens
	// Tokens is the number of generated tokens, and Took is how long that took. Both are 0 if unknown.
	Tokens int
	Took   time.Duration
	// Together is the mean number of responses that the engine was generating during this one, at least 1.
	Together float64
	// Tuned says that the request had options that change how the model is loaded, such as num_gpu. Such a Response is reported when the
	// request begins, and has only Model set.
	Tuned bool
}

// measuredBody is the body of a response. It keeps the end of the response, where an engine reports its times and errors.
type measuredBody struct {
	io.ReadCloser
	engine   *Engine
	prompt   *cluster.Request
	response Response
	failed   bool // by its status
	began    time.Time
	shared   float64 // the total of Engine.activeResponses when the response began
	end      [endSize]byte
	n        int // bytes in end, at its right side
	events   events
	report   sync.Once
}

// events are the server-sent events of a response. An engine sends about one for each token, and may not report timings itself.
type events struct {
	n       int
	last    time.Time     // when the last Read returned
	took    time.Duration // since the first event
	waited  time.Duration // of that, for the engine
	longest time.Duration // the longest gap between events; nothing is sent while a tool call is generated
}

// add counts the events in the data that a Read has returned. began is when that Read was called.
func (e *events) add(data []byte, began time.Time) {
	more := bytes.Count(data, []byte("\n\n"))
	if more == 0 {
		return
	}
	now := time.Now()
	if !e.last.IsZero() {
		gap := now.Sub(e.last)
		e.n, e.took, e.waited, e.longest = e.n+more, e.took+gap, e.waited+now.Sub(began), max(e.longest, gap)
	}
	e.last = now
}

// speed returns the number of tokens and the time to generate them, or 0 if a slow client or a long gap makes the time meaningless.
func (e *events) speed() (tokens int, took time.Duration) {
	if e.waited < e.took*3/4 || e.longest > e.took/4 {
		return 0, 0
	}
	return e.n, e.took
}

const endSize = 768

// measure reports the response to Deps.Answered when it has ended. length is that of the request's body.
func (e *Engine) measure(prompt *cluster.Request, length int64, resp *http.Response) {
	model := prompt.Key()
	status := resp.StatusCode
	refused := (status != http.StatusOK && status < 500) || status == http.StatusServiceUnavailable || status == http.StatusNotImplemented
	if e.deps.Answered == nil || model == "" || refused {
		return
	}
	if prompt.Runner != 0 {
		e.deps.Answered(Response{Model: model, Tuned: true})
	}
	now := time.Now()
	resp.Body = &measuredBody{
		ReadCloser: resp.Body,
		engine:     e,
		response:   Response{Model: model, Prompt: int(length / dialect.BytesPerToken)},
		failed:     resp.StatusCode != http.StatusOK,
		began:      now,
		shared:     e.activeResponses.change(1, now),
		prompt:     prompt,
	}
}

func (b *measuredBody) Read(p []byte) (int, error) {
	began := time.Now()
	n, err := b.ReadCloser.Read(p)
	b.keep(p[:n])
	b.events.add(p[:n], began)
	if err == io.EOF {
		b.report.Do(b.ended)
	}
	return n, err
}

func (b *measuredBody) Close() error {
	b.report.Do(b.ended)
	return b.ReadCloser.Close()
}

// keep adds the newest data to end.
func (b *measuredBody) keep(data []byte) {
	if len(data) < endSize {
		copy(b.end[:], b.end[len(data):])
	} else {
		data = data[len(data)-endSize:]
	}
	copy(b.end[endSize-len(data):], data)
	b.n = min(b.n+len(data), endSize)
}

func (b *measuredBody) ended() {
	now := time.Now()
	a, shared, took := &b.response, b.engine.activeResponses.change(-1, now)-b.shared, now.Sub(b.began).Seconds()
	a.Together = 1
	if took > 0 {
		a.Together = max(1, shared/took)
	}
	end := b.end[endSize-b.n:]
	a.Error = errorIn(end)
	switch {
	case b.prompt.Runner != 0, a.Error != "" && b.prompt.NumCtx != 0:
		return // the options may be why it is slow, or why the model needs too much memory
	case a.Error != "" && cluster.SaysTooLong(a.Error):
		return // an error in the request, whatever its status
	case a.Error == "" && b.failed:
		a.Error = "the engine gave no error message"
	case a.Error == "" && b.n == 0, bytes.Contains(end, []byte(`"model":""`)):
		return // the client left early, or the engine aborted without a reason, as it does when a model repeats itself
	}
	if own := dialect.FindTimings(end); own.Output > 0 {
		a.Prompt, a.Tokens, a.Took = own.Prompt, own.Output, own.Eval
	} else {
		a.Tokens, a.Took = b.events.speed()
	}
	b.engine.deps.Answered(*a)
}

// errorIn returns the text of the error with which a response ends, or "".
func errorIn(end []byte) string {
	end = bytes.TrimSpace(end)
	last := bytes.TrimPrefix(end[bytes.LastIndexByte(end, '\n')+1:], []byte("data: "))
	if !bytes.HasPrefix(last, []byte(`{"error"`)) {
		return ""
	}
	e := gjson.GetBytes(last, "error")
	if e.IsObject() {
		e = e.Get("message")
	}
	return e.String()
}

// responseCounter counts the responses that the engine generates at the same time.
type responseCounter struct {
	mu      sync.Mutex
	now     int
	seconds float64 // the sum of the seconds of all responses
	at      time.Time
}

// change adds to the number of responses, and returns the seconds so far.
func (w *responseCounter) change(by int, now time.Time) float64 {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.seconds += float64(w.now) * now.Sub(w.at).Seconds()
	w.now, w.at = w.now+by, now
	return w.seconds
}

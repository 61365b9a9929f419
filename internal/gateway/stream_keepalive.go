package gateway

import (
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
)

// keepAliveInterval is the longest time for which the client of a stream receives nothing. Proxies give up after 60 s,
// and Node.js after 300 s.
const keepAliveInterval = 30 * time.Second

// fallbackGrace delays the first keep-alive for a request that may go to a fallback provider. By default, such a request also falls back
// after 30 s, and the response's header should name the provider.
const fallbackGrace = 5 * time.Second

// keepAliveWriter is the ResponseWriter of a stream. It sends a keep-alive whenever nothing was written for its interval.
//
// If the response has not begun by then, the writer begins it early, with status 200. The rest of the gateway does not notice: it sets
// headers and a status as usual. The writer turns these headers into trailers, and an error into the stream's last record. Each Write of
// a stream must end with a whole record.
type keepAliveWriter struct {
	x       *exchange
	to      http.ResponseWriter
	form    dialect.Form
	req     *request
	pending http.Header // the headers as the handler sees them; only its goroutine uses this map

	mu       writeLock
	timer    *time.Timer
	interval time.Duration
	wrote    time.Time
	status   int    // the status that the handler has set, or 0
	early    bool   // status 200 was sent before the handler set one
	ended    bool   // no more keep-alives follow
	failure  []byte // the body of an error that came after the early status
}

// writeLock is a mutex that may be held while a slow client reads. A wait for a sync.Mutex would stop the clock of testing/synctest.
type writeLock chan struct{}

func (l writeLock) Lock()   { l <- struct{}{} }
func (l writeLock) Unlock() { <-l }

// keepAlive sends keep-alives to the client of a stream from now on. It returns nil for other requests. The caller must close the writer.
func (x *exchange) keepAlive(req *request) *keepAliveWriter {
	form, generates := dialect.FormOf(req.Path)
	switch {
	case !generates || req.delivery != inStream:
		return nil
	case !form.TakesKeepAlives(x.r.Header):
		return nil
	case req.Loads:
		// A request that only loads the model gets its response in one body.
		return nil
	case x.r.UserAgent() == cluster.FallbackAgent:
		// Another cluster sends its own keep-alives, and needs the real status.
		return nil
	}

	w := &keepAliveWriter{
		x:        x,
		to:       x.w,
		form:     form,
		req:      req,
		pending:  maps.Clone(x.w.Header()),
		mu:       make(writeLock, 1),
		interval: keepAliveInterval,
		wrote:    time.Now(),
	}
	firstDelay := keepAliveInterval
	if req.FallbackPolicy != cluster.NeverFallBack {
		firstDelay += fallbackGrace
	}

	w.mu.Lock()
	defer w.mu.Unlock()
	w.timer = time.AfterFunc(firstDelay, w.check)
	x.w = w
	return w
}

// shareHeader copies the headers that the handler has set so far to the real response, in case a keep-alive begins that early.
func (w *keepAliveWriter) shareHeader() {
	if w == nil {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.early {
		maps.Copy(w.to.Header(), w.pending)
	}
}

// setInterval changes the time between keep-alives. Call it only after WriteHeader, or else an early keep-alive could hide the status of
// an error.
func (w *keepAliveWriter) setInterval(interval time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.interval = interval
	w.timer.Reset(interval - time.Since(w.wrote))
}

func (w *keepAliveWriter) Header() http.Header { return w.pending }

func (w *keepAliveWriter) WriteHeader(status int) {
	w.mu.Lock()
	defer w.mu.Unlock()

	w.status = status
	// A keep-alive would corrupt an error, or a body that is not a stream.
	w.ended = status != http.StatusOK || !dialect.HasStreamType(w.pending)
	if !w.early {
		maps.Copy(w.to.Header(), w.pending)
		w.to.WriteHeader(status)
	}
}

func (w *keepAliveWriter) Write(b []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()

	if w.failedLate() {
		w.failure = append(w.failure, b[:min(len(b), maxErrorBody-len(w.failure))]...)
		return len(b), nil
	}

	n, err := w.to.Write(b)
	w.wrote = time.Now()
	return n, err
}

// FlushError is for http.ResponseController.
func (w *keepAliveWriter) FlushError() error {
	w.mu.Lock()
	defer w.mu.Unlock()
	err := http.NewResponseController(w.to).Flush()
	w.wrote = time.Now()
	return err
}

// SetWriteDeadline is for http.ResponseController.
func (w *keepAliveWriter) SetWriteDeadline(at time.Time) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	return http.NewResponseController(w.to).SetWriteDeadline(at)
}

// failedLate reports whether the handler has set an error status after the writer had sent status 200.
func (w *keepAliveWriter) failedLate() bool {
	return w.early && w.status != 0 && w.status != http.StatusOK
}

// check sends a keep-alive if one is due.
func (w *keepAliveWriter) check() {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.ended {
		return
	}

	if time.Since(w.wrote) >= w.interval {
		if w.status == 0 && !w.early {
			w.beginEarly()
		}
		w.send(w.form.KeepAlive(w.x.r.Header))
	}
	w.timer.Reset(w.interval - time.Since(w.wrote))
}

// beginEarly sends status 200, and the headers that are known by now.
func (w *keepAliveWriter) beginEarly() {
	w.early = true
	h := w.to.Header()
	h.Set("Content-Type", w.form.StreamType())
	h.Set("Cache-Control", "no-cache")
	// Without this header, nginx buffers the keep-alives.
	h.Set("X-Accel-Buffering", "no")

	// The serving engine is known unless the request still waits in the queue, or `ollamamax connect` has only chosen an entry node.
	progress := &w.x.progress
	target := progress.target.Load()
	if target != nil && !progress.waiting.Load() && !isEntry(*target) {
		setEngineHeaders(h, *target)
		w.x.setServedHeader(h, *target, w.req)
		if window := progress.truncating.Load(); window > 0 {
			h.Set(truncationHeader, strconv.FormatInt(window, 10))
		}
	}
	if name := progress.usedFallback(); name != "" {
		h.Set(fallbackHeader, name)
	}

	w.to.WriteHeader(http.StatusOK)
}

// send writes the writer's own bytes. It ignores errors, because net/http cancels the request of a client that is gone.
func (w *keepAliveWriter) send(b []byte) {
	control := http.NewResponseController(w.to)
	// With HTTP/2 a deadline ends the response even if nobody writes, so it must reach beyond the next keep-alive.
	_ = control.SetWriteDeadline(time.Now().Add(keepAliveInterval + w.x.writeTimeout))
	_, _ = w.to.Write(b)
	_ = control.Flush()
	w.wrote = time.Now()
}

// close stops the keep-alives, and sends what an early response still lacks.
func (w *keepAliveWriter) close() {
	if w == nil {
		return
	}

	w.mu.Lock()
	defer w.mu.Unlock()
	w.ended = true
	w.x.w = w.to
	w.timer.Stop()
	if !w.early {
		return
	}

	if w.failedLate() {
		w.send(w.form.LateError(w.status, w.failure, cluster.SaysTooLong(string(w.failure))))
	}

	// The gateway's headers that were set after the early status go out as trailers.
	sent := w.to.Header()
	for key, values := range w.pending {
		if strings.HasPrefix(key, "X-Ollamamax-") && !slices.Equal(values, sent[key]) {
			sent[http.TrailerPrefix+key] = values
		}
	}
}

package gateway

import (
	"context"
	"crypto/rand"
	"fmt"
	"hash/maphash"
	"log/slog"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// exchange is one request, and how far its response has come.
type exchange struct {
	w      http.ResponseWriter
	r      *http.Request
	ctx    context.Context // ends when the client leaves, at the deadline, or when an operator cancels the request
	cancel context.CancelCauseFunc
	route  *route
	id     string          // X-Request-Id
	facts  <-chan struct{} // closed when the View is fresh; nil if that does not matter

	counts       *counts
	priority     cluster.Priority
	began        time.Time
	first        time.Time // when the first byte went to the client; zero before
	status       int       // sent to the client; 0 before
	bytes        int64
	reserved     int64  // bytes of the body that count towards bodies.max
	node         string // the name of the node that serves the request
	model        string
	body         []byte // of the request, without compression
	failure      string // the error that the client got
	attempts     int
	aborted      bool      // the response broke off after its first byte
	clientLeft   bool      // before the end of the response
	local        bool      // from another node's gateway
	served       *servedBy // set in a relay, if the entry node has reported it
	probe        *probe
	yield        func() // cancels a speed probe; nil for other requests
	truncation   possibleTruncation
	spent        spent
	phases       phases
	progress     progress
	writeTimeout time.Duration  // for each piece of the response
	running      sync.WaitGroup // hedges that nobody waits for any more

	shard      *shard // its shard of requests, and its neighbours in that ring
	next, prev *exchange

	refusals atomic.Int64 // how often a node has refused the prompt for its length
	tooLong  atomic.Int64 // tokens of a prompt that no node holds on its GPU
}

func (g *Gateway) handler(rt *route) http.Handler {
	allow := strings.Join(rt.methods, ", ")
	counts := g.metrics.of(rt)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if rt.methods != nil && !slices.Contains(rt.methods, r.Method) {
			w.Header().Set("Allow", allow)
			http.Error(w, "405 method not allowed", http.StatusMethodNotAllowed)
			return
		}
		if rt.servedAs != "" {
			r.URL.Path, r.URL.RawPath = rt.servedAs, ""
		}
		x := &exchange{w: w, r: r, route: rt, id: requestID(r), began: time.Now(), counts: counts, writeTimeout: g.cfg().Timeouts.Write}
		w.Header()["X-Request-Id"] = []string{x.id}
		at, err := deadline(r, x.began)
		if err == nil {
			x.priority, err = priority(r)
		}
		x.ctx, x.cancel = withDeadline(r.Context(), at)
		if err == nil {
			err = g.issuePass(x)
		}
		g.traceExchange(x)
		defer x.running.Wait()
		defer x.cancel(nil)
		g.metrics.inFlight.Inc()
		g.requests.add(x) // from here on others read x: only its progress may change
		defer g.finish(x) // also after http.ErrAbortHandler
		if err != nil {
			g.fail(x, err)
			return
		}
		if g.deps.UseFacts != nil && !rt.isHealthCheck() {
			ready, release := g.deps.UseFacts()
			defer release()
			x.facts = ready
		}
		if !rt.usesOneModel() {
			x.awaitFacts(factsWait)
		}
		rt.serve(g, x)
	})
}

// finish counts an exchange and logs it in one line.
func (g *Gateway) finish(x *exchange) {
	took := time.Since(x.began)
	x.tellFallback()
	g.requests.remove(x)
	g.endExchangeSpan(x)
	g.bodies.release(x)
	g.metrics.inFlight.Dec()
	g.metrics.observe(x, took)
	g.book(x)
	if x.route.infers() {
		g.reportTruncation(x)
	}
	if x.route.infers() && !x.progress.unlisted.Load() {
		g.remember(x, took)
	}
	if x.route.changes() {
		cluster.Note(x.ctx, strings.TrimPrefix(x.route.path, "/api/")+" "+shown(x.model, 200))
	}
	level := slog.LevelDebug
	if g.deps.LogRequests && x.route.infers() {
		level = slog.LevelInfo
	}
	if x.status >= 500 || x.aborted {
		level = slog.LevelWarn
	}
	if !g.deps.Log.Enabled(x.ctx, level) {
		return
	}
	g.deps.Log.Log(x.ctx, level, "request", "id", x.id, "method", x.r.Method, "route", x.route.path,
		"model", shown(x.model, 200), "caller", sender(x.r), "node", x.node,
		"status", x.status, "bytes", x.bytes, "attempts", x.attempts,
		"resumes", x.progress.resumes.Load(), "waited", time.Duration(x.progress.waited.Load()),
		"first", time.Duration(x.progress.first.Load()), "took", took, "cut", x.aborted)
}

// setModel notes the model that is asked for.
func (x *exchange) setModel(model string) {
	if model == "" {
		return
	}
	x.model = model
	x.progress.model.Store(&model)
}

// withDeadline returns a context with a deadline that can also be cancelled with a cause. The zero time means no deadline.
func withDeadline(parent context.Context, at time.Time) (context.Context, context.CancelCauseFunc) {
	if at.IsZero() {
		return context.WithCancelCause(parent)
	}
	ctx, stop := context.WithDeadline(parent, at)
	ctx, cancel := context.WithCancelCause(ctx)
	return ctx, func(cause error) { cancel(cause); stop() }
}

// requestID returns the client's X-Request-Id if it can be logged, else a new id.
func requestID(r *http.Request) string {
	id := r.Header.Get("X-Request-Id")
	if id == "" || len(id) > 128 || strings.ContainsFunc(id, func(c rune) bool { return c <= ' ' || c > '~' }) {
		return rand.Text()
	}
	return id
}

// deadline reads X-Deadline, a duration from now. It returns the zero time if there is none.
func deadline(r *http.Request, now time.Time) (time.Time, error) {
	text := r.Header.Get("X-Deadline")
	if text == "" {
		return time.Time{}, nil
	}
	d, err := cluster.ParseDuration(text)
	if err != nil || d <= 0 {
		return time.Time{}, badRequest(fmt.Sprintf("X-Deadline is %q: use a duration such as 30s", text))
	}
	return now.Add(d), nil
}

// priority reads X-Priority. Without it, a request has the priority of its key.
func priority(r *http.Request) (cluster.Priority, error) {
	caller, text := cluster.CallerOf(r.Context()), r.Header.Get("X-Priority")
	if text == "" {
		return caller.Priority, nil
	}
	asked, err := cluster.ParsePriority(text)
	if err != nil {
		return cluster.Normal, badRequest(fmt.Sprintf("X-Priority is %q: use high, normal or low", text))
	}
	return caller.PriorityFor(asked), nil
}

// requiredLabels reads X-Require-Label, such as zone=cellar,gpu=big.
func requiredLabels(r *http.Request) (map[string]string, error) {
	values := r.Header["X-Require-Label"]
	if len(values) == 0 {
		return nil, nil
	}
	labels := map[string]string{}
	for field := range strings.SplitSeq(strings.Join(values, ","), ",") {
		key, value, ok := strings.Cut(strings.TrimSpace(field), "=")
		if !ok || key == "" {
			return nil, badRequest(fmt.Sprintf("X-Require-Label is %q: use key=value, such as zone=cellar", field))
		}
		labels[key] = value
	}
	return labels, nil
}

// caller returns the name under which the fair queue counts a request: the user, else the client's address with the key that it
// sends. The key alone would not do, since many machines send the same meaningless one.
func (g *Gateway) caller(r *http.Request) string {
	if c := cluster.CallerOf(r.Context()); c.User != "" {
		return "user " + c.User
	}
	for _, key := range [...]string{"Authorization", "X-Api-Key"} {
		if values := r.Header[key]; len(values) > 0 && values[0] != "" {
			return machine(r) + " " + strconv.FormatUint(maphash.String(g.seed, values[0]), 36)
		}
	}
	return machine(r)
}

// machine returns the client's address without its port.
func machine(r *http.Request) string {
	if i := strings.LastIndexByte(r.RemoteAddr, ':'); i > 0 {
		return r.RemoteAddr[:i]
	}
	return r.RemoteAddr
}

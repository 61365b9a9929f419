package gateway

import (
	"context"
	"crypto/rand"
	"fmt"
	"hash/maphash"
	"log/slog"
	"net"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// exchange is the client's side of one HTTP request: its connection, and how far its response has come.
type exchange struct {
	w         http.ResponseWriter
	r         *http.Request
	ctx       context.Context // ends when the client leaves, at the deadline, or when an operator cancels the request
	cancel    context.CancelCauseFunc
	route     *route
	id        string          // X-Request-Id
	viewFresh <-chan struct{} // closed when the View, this node's snapshot of the cluster, is up to date; may be nil

	counts       *counts
	priority     cluster.Priority
	began        time.Time
	first        time.Time // when the first byte went to the client; zero before
	status       int       // sent to the client; 0 before
	bytes        int64     // sent to the client
	reserved     int64     // bytes of the body that count towards the memory budget
	hasOverdraft bool      // the body is outside that budget; see bodyBudget.overdraft
	node         string    // the name of the node that serves the request
	model        string
	body         []byte // of the request, without compression
	failure      string // the error that the client got
	attempts     atomic.Int32
	aborted      bool      // the response broke off after its first byte
	clientLeft   bool      // before the end of the response
	isFromPeer   bool      // the client is another node's gateway
	served       *servedBy // set in `ollamamax connect`, if the entry node has named its engine
	selfTest     *selfTest // nil unless the request is part of the self-test
	yield        func()    // cancels a speed probe; nil for other requests
	truncation   possibleTruncation
	spent        spent
	phases       phases
	work         work
	progress     progress
	writeTimeout time.Duration  // for each piece of the response
	running      sync.WaitGroup // parallel attempts at a second engine (hedges), which must end before the handler returns

	// These link the exchange into the list of requests in progress.
	shard      *shard
	next, prev *exchange

	wasTooLong atomic.Bool // an engine has refused the prompt for its length

	informing sync.Mutex // see inform
}

// handler returns the HTTP handler of a route. It sets up an exchange for each request, and passes it to rt.serve.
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
			r.URL.Path = rt.servedAs
			r.URL.RawPath = ""
		}

		x := &exchange{w: w, r: r, route: rt, id: requestID(r), began: time.Now(), counts: counts, writeTimeout: g.cfg().Timeouts.Write}
		w.Header()["X-Request-Id"] = []string{x.id}

		// An invalid header is refused further down, so that the request is counted and logged like any other.
		at, headerErr := deadline(r, x.began)
		x.ctx, x.cancel = withDeadline(r.Context(), at)
		if headerErr == nil {
			x.priority, headerErr = priority(r)
		}
		if headerErr == nil {
			headerErr = g.permitFallback(x)
		}
		if headerErr == nil {
			headerErr = g.mustReachCluster(x)
		}

		g.traceExchange(x)
		defer x.running.Wait()
		defer x.cancel(nil)
		g.metrics.inFlight.Inc()

		// From here on, other goroutines read x and its progress. finish is deferred so that it also runs after http.ErrAbortHandler.
		g.requests.add(x)
		defer g.finish(x)
		if headerErr != nil {
			g.fail(x, headerErr)
			return
		}

		// An idle cluster polls its engines less often, so the View may be outdated. It is refreshed for as long as this request runs.
		if g.deps.KeepViewFresh != nil && !rt.isHealthCheck() {
			ready, release := g.deps.KeepViewFresh()
			defer release()
			x.viewFresh = ready
		}

		// A route that uses one model waits for the refresh later, when it has read the model's name. All others wait here.
		if !rt.usesOneModel() {
			x.awaitFreshView(freshWait)
		}

		allowDeletions := g.postponeDeletions(x)
		defer allowDeletions()
		rt.serve(g, x)
	})
}

// finish counts an exchange and logs it in one line.
func (g *Gateway) finish(x *exchange) {
	took := time.Since(x.began)
	x.setFallbackHeader()
	g.requests.remove(x)
	g.endExchangeSpan(x)
	g.bodies.release(x)
	g.metrics.inFlight.Dec()
	g.metrics.observe(x, took)
	g.bookUsage(x)

	if x.route.infers() {
		g.reportTruncation(x)
	}
	if x.route.infers() && !x.progress.unlisted.Load() {
		g.recordFinished(x, took)
	}
	if x.route.changes() {
		cluster.Note(x.ctx, strings.TrimPrefix(x.route.path, "/api/")+" "+excerpt(x.model))
	}

	level := slog.LevelDebug
	if g.deps.LogRequests && x.route.infers() {
		level = slog.LevelInfo
	}
	if x.status >= http.StatusInternalServerError || x.aborted {
		level = slog.LevelWarn
	}
	if !g.deps.Log.Enabled(x.ctx, level) {
		return
	}

	g.deps.Log.Log(x.ctx, level, "request", "id", x.id, "method", x.r.Method, "route", x.route.path,
		"model", excerpt(x.model), "caller", sender(x.r), "node", x.node,
		"status", x.status, "bytes", x.bytes, "attempts", x.attempts.Load(),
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
	return ctx, func(cause error) {
		cancel(cause)
		stop()
	}
}

// requestID returns the client's X-Request-Id if it can be logged, else a new id.
func requestID(r *http.Request) string {
	const maxLength = 128
	id := r.Header.Get("X-Request-Id")
	if id == "" || len(id) > maxLength || strings.ContainsFunc(id, func(c rune) bool { return c <= ' ' || c > '~' }) {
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
	caller := cluster.CallerOf(r.Context())
	text := r.Header.Get("X-Priority")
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

// caller returns the name under which the fair queue counts a request. That is the user, or else the client's address with a hash of its
// API key. The key alone would not do, since many machines send the same placeholder.
func (g *Gateway) caller(r *http.Request) string {
	if c := cluster.CallerOf(r.Context()); c.User != "" {
		return "user " + c.User
	}
	for _, key := range [...]string{"Authorization", "X-Api-Key"} {
		if values := r.Header[key]; len(values) > 0 && values[0] != "" {
			return clientHost(r) + " " + strconv.FormatUint(maphash.String(g.seed, values[0]), 36)
		}
	}
	return clientHost(r)
}

// clientHost returns the client's address without its port, and without the brackets of IPv6.
func clientHost(r *http.Request) string {
	if host, _, err := net.SplitHostPort(r.RemoteAddr); err == nil {
		return host
	}
	return r.RemoteAddr
}

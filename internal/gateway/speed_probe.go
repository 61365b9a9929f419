package gateway

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"io"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/gateway/local"
)

// A speed probe is a request without a client, by which the scheduler measures an engine or has it load a model in the background.

// speedProbeHeader marks a speed probe for the engine's node, which refuses it unless the engine is plainly free.
const speedProbeHeader = "X-Ollamamax-Speed-Probe"

// speedProbeCaller is the caller of a speed probe in the list of requests.
const speedProbeCaller = "speed probe"

// Measure sends one engine a synthetic prompt, once, or only loads the model if r.Loads. The result is Abandoned if the
// probe was cancelled, refused or interrupted, because a node that needs the slot breaks the connection.
func (g *Gateway) Measure(ctx context.Context, to cluster.Target, r *cluster.Request) cluster.Outcome {
	held, listed := to.Model(r.Key())
	runsElsewhere := to.IsFallback() || cluster.CloudModel(r.Key()) || held.RemoteHost() != ""
	isReady := listed && to.Serves()
	if !isReady || runsElsewhere || g.deps.Stopping() {
		return cluster.Outcome{}
	}

	path, body := syntheticPrompt(to, r)
	x, end := g.probeExchange(ctx, path)
	defer end()
	req, err := probeRequest(x, body)
	if err != nil {
		return cluster.Outcome{}
	}

	x.setModel(r.Model)
	x.progress.setTarget(to)
	g.requests.add(x)
	outcome := g.runSpeedProbe(x, to, req)
	g.requests.remove(x)

	g.recordFinished(x, time.Since(x.began))
	if outcome.Result == cluster.Answered {
		g.refresh(x.ctx, req, to)
	}
	return outcome
}

// EndSpeedProbes cancels the speed probes that this node sends or serves, now and later. Call it once.
func (g *Gateway) EndSpeedProbes() { close(g.probesEnd) }

// probeExchange returns an exchange without a client.
func (g *Gateway) probeExchange(ctx context.Context, path string) (x *exchange, end func()) {
	r := &http.Request{
		Method:     http.MethodPost,
		URL:        &url.URL{Path: path},
		Header:     http.Header{"Content-Type": {jsonType}},
		RemoteAddr: speedProbeCaller,
	}
	x = &exchange{
		r:        r,
		ctx:      ctx,
		route:    &route{path: path, does: dialect.RouteAt(path)},
		id:       rand.Text(),
		began:    time.Now(),
		priority: cluster.Low,
	}
	return x, g.beginSpeedProbe(x)
}

// beginSpeedProbe marks an exchange as a speed probe, which yields to other requests and ends when the node stops.
func (g *Gateway) beginSpeedProbe(x *exchange) (end func()) {
	x.ctx, x.cancel = withDeadline(x.ctx, x.began.Add(local.LoadTimeout))
	x.yield = func() { x.cancel(nil) }
	go func() {
		select {
		case <-g.probesEnd:
			x.yield()
		case <-x.ctx.Done():
		}
	}()
	return x.yield
}

func (x *exchange) isSpeedProbe() bool { return x.yield != nil }

func probeRequest(x *exchange, body []byte) (*request, error) {
	d := newDraft(x)
	d.ID = x.id
	d.Infers = true
	d.origin = fromGateway
	d.Translations = dialect.TranslationTargets(d.Path, false)

	d.setText(body)
	err := d.readFields()
	d.DefaultContext = !d.has(dialect.OwnContext) && !d.isUnload()
	return d.done(), err
}

// syntheticPrompt returns the route and the body of a probe whose prompt has about r.PromptBytes bytes.
func syntheticPrompt(to cluster.Target, r *cluster.Request) (path string, body []byte) {
	// The prompt begins with random text, so that no cache has it. The rest is prose, which has the usual bytes per token.
	const (
		randomBytes = 8
		prose       = " The road led over a hill, and on to a small town by the river."
		task        = " Continue this story at length."
	)
	text := rand.Text()[:randomBytes] + strings.Repeat(prose, r.PromptBytes/len(prose)+1)
	text = text[:max(r.PromptBytes-len(task), randomBytes)] + task

	options := map[string]int{}
	fields := map[string]any{"model": r.Model, "options": options, "stream": true}
	switch {
	case dialect.Embeds(r.Path):
		path = dialect.EmbedRoute
		fields["input"] = text
	case r.Loads:
		path = dialect.GenerateRoute
		fields["stream"] = false
	default:
		path = dialect.ChatRoute
		fields["messages"] = []map[string]string{{"role": "user", "content": text}}
		options["num_predict"] = max(r.MaxTokens, 1)
	}

	// Ollama forgets a model's keep_alive when it reloads the model, as it does for another window or other options. So an endless
	// keep_alive is sent again, and a model with a finite one is probed as it is loaded.
	loaded, _ := to.LoadedModel(r.Key())
	keepAlive := local.KeepAliveOf(loaded, time.Now())
	staysForever := keepAlive < 0
	expires := keepAlive > 0
	if staysForever {
		fields["keep_alive"] = -1
	}

	body, _ = json.Marshal(fields)
	if r.NumCtx > 0 && !expires {
		return path, local.WithWindow(body, r.NumCtx)
	}
	return path, local.AsLoaded(to, r.Key(), body)
}

// runSpeedProbe sends the probe and returns its outcome, which the attempt reports through granted.Done when it is closed.
func (g *Gateway) runSpeedProbe(x *exchange, to cluster.Target, req *request) (outcome cluster.Outcome) {
	granted := unscheduled(req, to)
	// Returns lets the engine's node refuse a prompt for lack of a slot. A request that only loads the model needs no slot.
	granted.MayBeRefused = req.PromptBytes > 0
	granted.Done = func(o cluster.Outcome) { outcome = o }
	a, failed := g.start(x.ctx, x, req, granted, noHedge)
	if a == nil {
		return cluster.Outcome{}
	}

	if failed != nil {
		x.noteFailure(a)
		x.status = a.resp.StatusCode
		a.outcome = cluster.Outcome{Result: cluster.Failed}
	} else if err := a.readFigures(req); err != nil {
		a.outcome = cluster.Outcome{}
	} else {
		x.status = http.StatusOK
		x.progress.first.Store(int64(a.outcome.First))
	}

	a.close()
	return outcome
}

// readFigures reads a response to its end, and keeps only its token counts and times.
func (a *attempt) readFigures(req *request) error {
	if !a.isStream {
		a.readUsage(req)
		return nil
	}

	o := &a.outcome
	tokens := &a.x.progress.tokens
	err := a.readUntil(func(e dialect.Event) (bool, error) {
		if e.HasOutput() {
			gaps := tokens.Add(1) - 1
			o.MeanGap = (time.Since(a.sent) - o.First) / time.Duration(max(gaps, 1))
		}
		a.setTokenCounts(e.Usage)
		a.setDurations(e.Usage)
		o.OutputTokens = cmp.Or(e.Output, int(tokens.Load()))
		if a.n > maxRecord {
			return false, garbageError("the engine ignores the token limit")
		}
		return e.Done, nil
	})

	if tokens.Load() < 2 {
		o.MeanGap = 0
	}
	// The rest of the body is read, because the engine's node would otherwise see a cancelled request.
	if err == nil {
		_, _ = io.CopyN(io.Discard, a.resp.Body, maxErrorBody)
	}
	return err
}

package gateway

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/gateway/catalog"
	"github.com/ollamamax/ollamamax/internal/gateway/local"
	"github.com/ollamamax/ollamamax/internal/lib/rawjson"
)

// A fallback provider is an engine outside the cluster, such as a hosted API. The scheduler decides when a request goes there. This file
// decides which requests may, and reports which ones went. A request must pass three checks on its way: the scheduler reads
// Request.FallbackPolicy, sendToFallback requires the permit from permitFallback, and the provider's node requires
// cluster.FallbackAllowedHeader.

// fallbackHeader names the fallback provider to which the prompt was sent, even if no response came. It is a trailer if
// the header was already sent.
const fallbackHeader = "X-Ollamamax-Reserve"

// permitKey is the key of the exchange in a context whose requests may go to a fallback provider.
type permitKey struct{}

// permitFallback allows the requests of an exchange to go to a fallback provider, unless its key or its header bars that.
func (g *Gateway) permitFallback(x *exchange) error {
	barred, err := cluster.ForbidsFallback(x.r.Header)
	if err != nil {
		return badRequest(err.Error())
	}

	if x.isFromPeer {
		barred = barred || x.r.Header.Get(cluster.FallbackAllowedHeader) == ""
	}
	if len(g.deps.View().Fallbacks()) > 0 && !barred && !cluster.CallerOf(x.ctx).NoFallback {
		x.ctx = context.WithValue(x.ctx, permitKey{}, x)
	}
	return nil
}

func (x *exchange) hasFallbackPermit() bool { return x.ctx.Value(permitKey{}) != nil }

// fallbackPolicy returns when a request may go to a fallback provider. FallBackIfAlone allows that if the cluster's own engines are too
// busy, down or without the model. The weaker FallBackIfBusy allows only the first case.
func (req *request) fallbackPolicy(x *exchange) cluster.FallbackPolicy {
	if !x.hasFallbackPermit() {
		return cluster.NeverFallBack
	}

	changesEngine := req.route.changes() || req.isUnload()
	hasLocalSuffix := cluster.WithoutLocal(req.Model) != req.Model
	asksForOwnNodes := len(x.r.Header["X-Require-Label"]) > 0 || hasLocalSuffix
	if changesEngine || asksForOwnNodes || req.route.effect == searches {
		return cluster.NeverFallBack
	}
	return cluster.FallBackIfAlone
}

// holdersFor returns the cluster's own engines that have a request's model. If there are none, it returns the fallback providers that the
// request may use.
func holdersFor(v *cluster.View, req *request) []cluster.Replica {
	if own := v.Holders(req.Key()); len(own) > 0 || req.FallbackPolicy == cluster.NeverFallBack {
		return own
	}
	return v.InFallbacks(req.Key())
}

// onlyInFallback returns a fallback provider's replica of a model, or of an alias's models, if no own engine with it is up.
func (g *Gateway) onlyInFallback(x *exchange, name string) (cluster.Replica, bool) {
	if !x.hasFallbackPermit() {
		return cluster.Replica{}, false
	}

	for r := range g.replicasFor(name) {
		if r.Serves() || r.Node.Wakeable() {
			return cluster.Replica{}, false
		}
	}

	models := g.deps.Resolve(name)
	if models == nil {
		models = []string{name}
	}
	for _, model := range models {
		if replicas := g.deps.View().InFallbacks(cluster.CanonicalModel(model)); len(replicas) > 0 {
			return replicas[0], true
		}
	}
	return cluster.Replica{}, false
}

// aliasRequests returns a request for each model of an alias, in the order to try them. A request falls back for lack of a node only
// after all models of the alias were tried inside the cluster. The same holds for the last resort of Ollama's port.
func (g *Gateway) aliasRequests(req *request, models []string) (all []*request) {
	v := g.deps.View()
	var atLastResort, atFallback []*request
	for _, model := range models {
		one := req.forModel(model)
		if g.needsLastResort(v, one) {
			atLastResort = append(atLastResort, one)
			continue
		}

		inFallback := len(v.InFallbacks(one.Key())) > 0
		if inFallback && req.FallbackPolicy != cluster.NeverFallBack {
			atFallback = append(atFallback, req.forModel(model))
		}
		onlyInFallback := inFallback && len(v.Holders(one.Key())) == 0
		if !onlyInFallback {
			inCluster := one.edit()
			inCluster.FallbackPolicy = min(one.FallbackPolicy, cluster.FallBackIfBusy)
			all = append(all, inCluster.done())
		}
	}
	all = slices.Concat(all, atLastResort, atFallback)

	// If no model is left, a request for the last one tells the client that it is missing.
	if len(all) == 0 {
		return []*request{req.forModel(models[len(models)-1])}
	}
	return all
}

// quotaReason returns the sentence in an error that blames a fallback provider's daily quota, or "".
func quotaReason(of cluster.Target, err error) string {
	if err == nil || !of.IsFallback() {
		return ""
	}

	subject := "the fallback provider " + of.Engine.Name + " "
	if _, rest, _ := strings.Cut(err.Error(), subject); strings.Contains(rest, cluster.QuotaWords) {
		return subject + rest
	}
	return ""
}

// refuseUntilTomorrow returns the refusal for a daily quota, and sets its headers.
func (x *exchange) refuseUntilTomorrow(message string) *refusal {
	if x.status == 0 {
		seconds := inSeconds(cluster.UntilTomorrow(time.Now()))
		x.w.Header().Set("Retry-After", strconv.FormatInt(seconds, 10))
		// Otherwise OpenAI's and Anthropic's clients would silently sleep until then.
		x.w.Header().Set("X-Should-Retry", "false")
	}
	return &refusal{status: http.StatusTooManyRequests, message: message}
}

// requireDigest pins a request from another cluster to the model version that was listed there, because the response may continue one
// that began in that cluster.
func (g *Gateway) requireDigest(x *exchange, d *draft) error {
	digest := x.r.Header.Get(cluster.DigestHeader)
	if digest == "" || !d.Infers {
		return nil
	}

	holders := g.deps.View().Holders(d.Key())
	hasDigest := func(r cluster.Replica) bool { return r.Model.Digest != "" && d.asksForDigest(digest, r.Model.Digest) }
	if i := slices.IndexFunc(holders, hasDigest); i >= 0 {
		d.Pinned = true
		d.Digest = holders[i].Model.Digest
		return nil
	}

	// The model of an engine other than Ollama is listed with a digest that package catalog makes up, which cannot be pinned.
	isListedWithDigest := func(r cluster.Replica) bool {
		isOllamaModel := r.Model.Tags != nil
		return !isOllamaModel && d.asksForDigest(digest, catalog.Digest(r.Model))
	}
	if slices.ContainsFunc(holders, isListedWithDigest) {
		return nil
	}
	message := fmt.Sprintf("model '%s' not found with the digest %s", excerpt(d.Model), sanitize(digest, shortDigestLength))
	return refuse(http.StatusNotFound, message)
}

// sendToFallback sends a request to a fallback provider, through the node that has it.
func (g *Gateway) sendToFallback(to cluster.Target, r *http.Request) (*http.Response, error) {
	x, _ := r.Context().Value(permitKey{}).(*exchange)
	if x == nil {
		return nil, refusedError("the request is not allowed to use the fallback provider " + to.Engine.Name)
	}

	r.Header.Set(cluster.FallbackAllowedHeader, x.fallbackMark(to))
	asked := cluster.RequestOf(r.Context())
	if asked != nil && asked.Unloads {
		keepLoaded(r)
	}

	// The client is told if its prompt has left the cluster. That is noted before the prompt is sent, because another engine's response
	// may reach the client meanwhile.
	onlyLoads := asked != nil && asked.Loads
	isCounted := !x.isFromPeer && r.URL.Path != "/api/show" && !onlyLoads
	if isCounted {
		x.progress.fallback.Store(&to.Engine.Name)
		x.progress.fallbackSends.Add(1)
	}

	resp, _, err := g.roundTrip(to, local.Call{HTTP: r})
	switch {
	case errors.Is(err, cluster.ErrFallbackFull):
		err = fullError{}
	case errors.Is(err, cluster.ErrFallbackRefused):
		err = refusedError(err.Error())
	case mayHaveArrived(resp, err):
		return resp, err
	}

	// The prompt has not left the cluster after all.
	if isCounted {
		x.progress.fallbackSends.Add(-1)
	}
	return resp, err
}

// mayHaveArrived reports whether a request with this result may have reached its engine.
func mayHaveArrived(resp *http.Response, err error) bool {
	if err != nil {
		return !neverSent(err)
	}
	return resp.Header.Get(RefusedHeader) == "" && resp.Header.Get(fullHeader) == ""
}

// fallbackMark returns the value of cluster.FallbackAllowedHeader: the digest of the provider's model, if that is known.
func (x *exchange) fallbackMark(to cluster.Target) string {
	if x.isFromPeer {
		return x.r.Header.Get(cluster.FallbackAllowedHeader)
	}
	if name := x.progress.model.Load(); name != nil {
		if m, _ := to.Model(cluster.CanonicalModel(*name)); m.Digest != "" {
			return m.Digest
		}
	}
	return cluster.AnyDigest
}

// keepLoaded removes keep_alive from a request that would unload the model afterwards. Only a fallback provider's owner
// manages its memory.
func keepLoaded(r *http.Request) {
	if r.GetBody == nil {
		return
	}

	// The body is in memory, so reading it cannot fail.
	body, _ := r.GetBody()
	text, _ := io.ReadAll(body)
	fields, _ := dialect.ReadRequest(r.URL.Path, text)
	if !fields.Object.IsObject() {
		return
	}

	rawjson.Blank(fields.Object, func(key rawjson.Escaped) bool { return key.Is("keep_alive") })
	r.GetBody = func() (io.ReadCloser, error) { return io.NopCloser(rawjson.Pieces{text}.Reader()), nil }
	r.Body, _ = r.GetBody()
}

// usedFallback returns the fallback provider to which the prompt was sent, or "" if it has stayed in the cluster.
func (p *progress) usedFallback() string {
	if p.fallbackSends.Load() == 0 {
		return ""
	}
	return *p.fallback.Load()
}

// setFallbackHeader sets fallbackHeader if the prompt went to a fallback provider. Once the response has begun, it is set as a trailer.
func (x *exchange) setFallbackHeader() {
	name := x.progress.usedFallback()
	header := x.w.Header()
	if name == "" || header.Get(fallbackHeader) != "" {
		return
	}

	if x.status == 0 {
		header.Set(fallbackHeader, name)
	} else {
		header.Set(http.TrailerPrefix+fallbackHeader, name)
	}
}

// plausibleCost bounds the cost of a prompt that went to a fallback provider, before it counts against the API key's
// limits. A provider may report any number.
func (x *exchange) plausibleCost(s cluster.Spent) cluster.Spent {
	s.SentToFallback = x.progress.usedFallback() != ""
	if !s.SentToFallback {
		return s
	}

	// A text has no more tokens than bytes. unseen allows for tokens without bytes, such as a file behind a URL, or hidden reasoning.
	const unseen = 1 << 20
	if bytes := x.spent.bytes.Load(); s.PromptTokens > bytes+unseen {
		s.PromptTokens = bytes / dialect.BytesPerToken
	}
	if s.OutputTokens > x.bytes+unseen {
		s.OutputTokens = x.progress.tokens.Load()
	}
	return s
}

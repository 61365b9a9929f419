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

// The scheduler decides when a request goes to a fallback provider. This file decides which requests may, and reports which ones went. A
// request must pass three checks on its way to a provider: the scheduler reads Request.FallbackPolicy, sendToFallback requires the pass
// from issuePass, and the provider's node requires cluster.FallbackAllowedHeader.

// fallbackHeader names the fallback provider to which the prompt was sent, even if no response came. It is a trailer if
// the header was already sent.
const fallbackHeader = "X-Ollamamax-Reserve"

// passKey is the key of the exchange in a context whose requests may go to a fallback provider.
type passKey struct{}

// issuePass allows the requests of an exchange to go to a fallback provider, unless its key or its header bars that.
func (g *Gateway) issuePass(x *exchange) error {
	barred, err := cluster.ForbidsFallback(x.r.Header)
	if err != nil {
		return badRequest(err.Error())
	}
	if x.local {
		barred = barred || x.r.Header.Get(cluster.FallbackAllowedHeader) == ""
	}
	if len(g.deps.View().Fallbacks()) > 0 && !barred && !cluster.CallerOf(x.ctx).NoFallback {
		x.ctx = context.WithValue(x.ctx, passKey{}, x)
	}
	return nil
}

func (x *exchange) hasPass() bool { return x.ctx.Value(passKey{}) != nil }

// fallbackPolicy returns when a request may go to a fallback provider. A fallback provider gets nothing that would change it.
func (req *request) fallbackPolicy(x *exchange) cluster.FallbackPolicy {
	switch {
	case !x.hasPass(), req.route.changes(), req.route.effect == searches, req.isUnload():
		return cluster.NeverFallBack
	case len(x.r.Header["X-Require-Label"]) > 0, cluster.WithoutLocal(req.Model) != req.Model: // the client asks for specific nodes
		return cluster.NeverFallBack
	}
	return cluster.FallBackIfAlone
}

// holdersFor returns the own holders of a request's model. If there are none, it returns the fallback providers that the request may use.
func holdersFor(v *cluster.View, req *request) []cluster.Replica {
	if own := v.Holders(req.Key()); len(own) > 0 || req.FallbackPolicy == cluster.NeverFallBack {
		return own
	}
	return v.InFallbacks(req.Key())
}

// onlyInFallback returns a fallback provider's replica of a model, or of an alias's models, if no own engine with it is up.
func (g *Gateway) onlyInFallback(x *exchange, name string) (cluster.Replica, bool) {
	if !x.hasPass() {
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
// after all models of the alias were tried inside the cluster.
func (g *Gateway) aliasRequests(req *request, models []string) (all []*request) {
	v := g.deps.View()
	var atFallback []*request
	for _, model := range models {
		one := req.forModel(model)
		inFallback := len(v.InFallbacks(one.Key())) > 0
		if inFallback && req.FallbackPolicy != cluster.NeverFallBack {
			atFallback = append(atFallback, req.forModel(model))
		}
		if !inFallback || len(v.Holders(one.Key())) > 0 {
			inCluster := one.edit()
			inCluster.FallbackPolicy = min(one.FallbackPolicy, cluster.FallBackIfBusy)
			all = append(all, inCluster.done())
		}
	}
	all = append(all, atFallback...)
	if len(all) == 0 {
		return []*request{req.forModel(models[len(models)-1])} // the client learns that this model is missing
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
		x.w.Header().Set("Retry-After", strconv.FormatInt(inSeconds(cluster.UntilTomorrow(time.Now())), 10))
		x.w.Header().Set("X-Should-Retry", "false") // as for a key's limit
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
	hasIt := func(r cluster.Replica) bool { return r.Model.Digest != "" && d.asksForDigest(digest, r.Model.Digest) }
	isListedSo := func(r cluster.Replica) bool {
		return r.Model.Tags == nil && d.asksForDigest(digest, catalog.Digest(r.Model))
	}
	switch i := slices.IndexFunc(holders, hasIt); {
	case i >= 0:
		d.Pinned, d.Digest = true, holders[i].Model.Digest
	case !slices.ContainsFunc(holders, isListedSo):
		return refuse(http.StatusNotFound, fmt.Sprintf("model '%s' not found with the digest %s", shown(d.Model, 200), shown(digest, 12)))
	}
	return nil
}

// sendToFallback sends a request to a fallback provider, through the node that has it.
func (g *Gateway) sendToFallback(to cluster.Target, r *http.Request) (*http.Response, error) {
	x, _ := r.Context().Value(passKey{}).(*exchange)
	if x == nil {
		return nil, refusedError("the request is not allowed to use the fallback provider " + to.Engine.Name)
	}
	r.Header.Set(cluster.FallbackAllowedHeader, x.fallbackMark(to))
	asked := cluster.RequestOf(r.Context())
	if asked != nil && asked.Unloads {
		keepLoaded(r)
	}
	hasPrompt := !x.local && r.URL.Path != "/api/show" && (asked == nil || !asked.Loads)
	if hasPrompt { // before it is sent: another response may reach the client meanwhile
		x.progress.fallback.Store(&to.Engine.Name)
		x.progress.fallbackSends.Add(1)
	}
	resp, _, err := g.carry(to, local.Call{HTTP: r})
	switch {
	case errors.Is(err, cluster.ErrFallbackFull):
		err = fullError{}
	case errors.Is(err, cluster.ErrFallbackRefused):
		err = refusedError(err.Error())
	case err == nil && resp.Header.Get(RefusedHeader)+resp.Header.Get(fullHeader) == "", err != nil && !neverSent(err):
		return resp, err
	}
	if hasPrompt {
		x.progress.fallbackSends.Add(-1)
	}
	return resp, err
}

// fallbackMark returns the value of cluster.FallbackAllowedHeader.
func (x *exchange) fallbackMark(to cluster.Target) string {
	if x.local {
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
	body, _ := r.GetBody()      // it is in memory
	text, _ := io.ReadAll(body) // for the same reason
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

// tellFallback sets fallbackHeader if the prompt went to a fallback provider. Once the response has begun, it is set as a trailer.
func (x *exchange) tellFallback() {
	switch name, header := x.progress.usedFallback(), x.w.Header(); {
	case name == "" || header.Get(fallbackHeader) != "":
	case x.status == 0:
		header.Set(fallbackHeader, name)
	default:
		header.Set(http.TrailerPrefix+fallbackHeader, name)
	}
}

// plausibleCost bounds the cost of a prompt that went to a fallback provider, before it counts against the API key's
// limits. A provider may report any number.
func (x *exchange) plausibleCost(s cluster.Spent) cluster.Spent {
	const unseen = 1 << 20 // tokens of a file behind a URL or of hidden reasoning, as for the daily quota
	if s.SentToFallback = x.progress.usedFallback() != ""; !s.SentToFallback {
		return s
	}
	if bytes := x.spent.bytes.Load(); s.PromptTokens > bytes+unseen {
		s.PromptTokens = bytes / dialect.BytesPerToken
	}
	if s.OutputTokens > x.bytes+unseen {
		s.OutputTokens = x.progress.pieces.Load()
	}
	return s
}

package gateway

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/dialect/compat"
	"github.com/ollamamax/ollamamax/internal/dialect/translate"
)

// An engine that lacks the client's route, or a part of it, gets the request in another API format. The entry node translates, right
// around the call that sends the request. So all other code sees only the client's format.
// A request's field Translations lists the routes into which it can be translated, the best first.

// translatesFor returns the route into which the request must be translated for an engine, "" if there is none or no need.
func (req *request) translatesFor(e *cluster.Engine) string {
	switch {
	case len(req.Translations) == 0:
		return ""
	case !e.Has(req.Path):
		return e.RouteFor(&req.Request)
	}

	// If the engine supports the route only in part, the request becomes a chat completion that suits it, even if it already is one.
	const chat = dialect.ChatCompletionsRoute
	possible := req.Path == chat || (slices.Contains(req.Translations, chat) && e.Has(chat))
	if possible && req.hasGap(e) {
		return chat
	}
	return ""
}

// hasGap reports whether an engine is known to ignore or refuse a part of the request on the client's own route.
func (req *request) hasGap(e *cluster.Engine) bool {
	return translate.HasGap(req.Path, req.text, e.Can().Profile)
}

// losesPartOn reports whether an engine would lose a part of the request, with or without a translation.
func (req *request) losesPartOn(e *cluster.Engine) bool {
	profile := e.Can().Profile
	losesFormat := req.has(dialect.Format) && profile.Lacks(compat.ResponseFormat)
	losesImages := req.Images > 0 && profile.Lacks(compat.Images)
	switch {
	case losesFormat || losesImages:
		return true
	case req.Path == dialect.ChatCompletionsRoute:
		// Such an engine would end the response at a token limit of its own.
		return req.MaxTokens == 0 && profile.Lacks(compat.UnlimitedChat)
	}
	return e.Has(req.Path) && req.hasGap(e) && req.translatesFor(e) == ""
}

// tryTranslations tries out the translations that the engines with the model would need, and removes those that fail from d.Translations.
// So no request waits for an engine that could not read it. It returns an error if that leaves no engine.
func (g *Gateway) tryTranslations(d *draft) error {
	if len(d.Translations) == 0 {
		return nil
	}

	var firstErr error
	var working []translationKey
	holders := holdersFor(g.deps.View(), &d.request)
	for _, holder := range holders {
		// After a route is removed, the engine's next best one is tried.
		for {
			route := d.translatesFor(holder.Engine)
			key := translationKey{route: route, noSuffix: holder.Engine.Can().IgnoresSuffix}
			if route == "" || slices.Contains(working, key) {
				break
			}

			memory := reservation{budget: &g.bodies}
			_, err := d.translate(holder.Target, d.Model, &memory)
			memory.release()
			// A request that is only adapted within its own route fails only for lack of memory, which is no reason to remove the route.
			if err == nil || route == d.Path {
				working = append(working, key)
				break
			}

			if firstErr == nil {
				firstErr = untranslatable(&d.request, holder.Target, route, err)
			}
			d.Translations = slices.DeleteFunc(slices.Clone(d.Translations), func(r string) bool { return r == route })
		}
	}

	// If some engine would lose a part of the request, it is not load-balanced across kinds of engine.
	losesPart := func(r cluster.Replica) bool { return d.losesPartOn(r.Engine) }
	if d.Accepts == cluster.AnyEngine && slices.ContainsFunc(holders, losesPart) {
		d.Accepts = cluster.ChosenFirst
	}

	hasRoute := func(r cluster.Replica) bool { return r.Engine.RouteFor(&d.Request) != "" }
	if firstErr == nil || slices.ContainsFunc(holders, hasRoute) {
		return nil
	}
	return firstErr
}

// translationKey is all that a translation's success depends on, beside the request.
type translationKey struct {
	route    string
	noSuffix bool
}

// untranslatable returns the client's error for a translation that has failed.
func untranslatable(req *request, to cluster.Target, route string, err error) error {
	var field *translate.FieldError
	if !errors.As(err, &field) {
		return err
	}
	return badRequest(fmt.Sprintf(
		"model '%s' is on %s, whose engine does not support %s, so the request must be translated to %s; but %v. "+
			"Change that field, or use %[4]s", req.Model, to.Name(), req.Path, route, field))
}

// translate returns the request in the format that an engine reads, without the refused fields. called is the engine's name for the model.
func (req *request) translate(t cluster.Target, called string, memory *reservation, refused ...string) (*translate.Translation, error) {
	can := t.Engine.Can()
	model, _ := t.Model(req.Key())
	to := translate.Target{
		Profile:     can.Profile,
		NoSuffix:    can.IgnoresSuffix,
		Context:     model.Context,
		PromptBytes: req.PromptBytes,
		Refused:     refused,
	}

	source := translate.Source{
		Route:       req.Path,
		Body:        req.text,
		Model:       req.Model,
		EngineModel: called,
		Seeded:      req.seeded,
		To:          to,
		Hold:        memory.reserve,
	}
	return translate.Translate(source, req.translatesFor(t.Engine))
}

// maxRefusedFields is how often a request is translated again without a field that its engine has refused.
const maxRefusedFields = 4

// sendTranslated translates a request into route, sends it, and returns the response in the client's format.
func (g *Gateway) sendTranslated(
	ctx context.Context, x *exchange, req *request, a *attempt, route string, refused ...string,
) (*http.Response, error) {
	memory := &reservation{budget: &g.bodies}
	called, _ := g.engineModelName(a.target, req)
	t, err := req.translate(a.target, called, memory, refused...)
	if err != nil {
		// Either memory is short, or the engine has appeared since tryTranslations ran.
		memory.release()
		if a.target.Engine.Has(req.Path) {
			asItIs := req.edit()
			asItIs.Translations = nil
			return g.sendAttempt(ctx, asItIs.done(), a)
		}
		return nil, refusedError(untranslatable(req, a.target, route, err).Error())
	}

	// A request that only loads or unloads has no translation, because such an engine manages its models itself. The gateway responds.
	if t.Body == nil {
		body := g.withStillLoaded(ctx, req, translate.Loaded(req.Path, req.Model, req.has(dialect.NoKeepAlive), time.Now()))
		return jsonResponse(body), nil
	}

	a.dropped = t.Dropped
	resp, err := g.sendAttempt(ctx, req.derive(route, t.Body).done(), a)
	if err != nil {
		memory.release()
		return nil, err
	}
	resp.Body = &releasingBody{resp.Body, memory}

	// If the engine refuses a field by name, the request is translated again without it.
	if field := t.RefusedField(resp); field != "" && len(refused) < maxRefusedFields {
		_ = resp.Body.Close()
		return g.sendTranslated(ctx, x, req, a, route, append(refused, field)...)
	}

	if err := t.TranslateResponse(resp, a.sent); err != nil {
		_ = resp.Body.Close()
		if errors.Is(err, errNoMemory) {
			// A refusal does not count against the engine, which is not to blame.
			return nil, refusedError(err.Error())
		}
		return nil, err
	}
	return resp, nil
}

// releasingBody is a response's body that gives memory back when it is closed.
type releasingBody struct {
	io.ReadCloser
	memory *reservation
}

func (b *releasingBody) Close() error {
	b.memory.release()
	return b.ReadCloser.Close()
}

// addDroppedHeader tells the client which fields of its request the engine did not get.
func (x *exchange) addDroppedHeader(fields []string) {
	if len(fields) == 0 {
		return
	}
	const maxLength = 400
	names := strings.Join(slices.Concat(x.w.Header()[droppedHeader], fields), ", ")
	x.w.Header().Set(droppedHeader, sanitize(names, maxLength))
}

// jsonResponse returns a successful response that the gateway gives in place of an engine.
func jsonResponse(body []byte) *http.Response {
	return &http.Response{
		StatusCode:    http.StatusOK,
		Header:        http.Header{"Content-Type": {jsonType}},
		ContentLength: int64(len(body)),
		Body:          io.NopCloser(bytes.NewReader(body)),
	}
}

package engine

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"strings"

	"github.com/tidwall/gjson"
)

// errChanged means that a different server may be at the engine's address now.
var errChanged = errors.New("the engine changed while it was being probed")

// listing is a server's response to /v1/models, which every kind has.
type listing struct {
	header http.Header
	models []gjson.Result
	bare   bool // the response is an array, without OpenAI's object around it
}

// all reports whether every model passes a test. That is also true without models.
func (l listing) all(test func(model gjson.Result) bool) bool {
	return !slices.ContainsFunc(l.models, func(m gjson.Result) bool { return !test(m) })
}

// ownedBy reports whether there are models, and all name this owner.
func (l listing) ownedBy(owner string) bool {
	return len(l.models) > 0 && l.all(func(m gjson.Result) bool { return m.Get("owned_by").Str == owner })
}

// byOwner recognizes a server that names itself as the owner of its models. An Ollama names a model's namespace
// there, which may be any word.
func byOwner(owner string) func(*Engine, context.Context, listing) (bool, error) {
	inNamespace := func(m gjson.Result) bool { return hasTag(m) && strings.HasPrefix(m.Get("id").Str, owner+"/") }
	return func(_ *Engine, _ context.Context, l listing) (bool, error) {
		return l.ownedBy(owner) && !l.all(inNamespace), nil
	}
}

// recognize finds out which of the possible kinds the server is.
func (e *Engine) recognize(ctx context.Context) error {
	list, err := e.findList(ctx)
	if err != nil {
		return err
	}
	for _, k := range e.candidateKinds {
		is, err := k.recognize(e, ctx, list)
		if err != nil {
			return err
		}
		if is {
			if e.currentKind.Swap(k) != k {
				e.closeIdle() // they were made for another kind
			}
			break
		}
	}
	e.recognized = true
	return nil
}

// findList asks for the list of models. It also finds out whether the engine's address stands for /v1, as https://HOST/v1beta/openai does.
func (e *Engine) findList(ctx context.Context) (listing, error) {
	e.omitsV1.Store(false)
	list, err := e.list(ctx)
	if base := e.baseURL.Load(); !errors.Is(err, ErrNoEngine) || base == nil || base.Path == "" {
		return list, err
	}
	e.omitsV1.Store(true)
	list, other := e.list(ctx)
	if errors.Is(other, ErrNoEngine) {
		return list, err
	}
	return list, other
}

// list asks for /v1/models.
func (e *Engine) list(ctx context.Context) (listing, error) {
	body, header, err := e.fetch(ctx, "/v1/models")
	if err != nil {
		return listing{}, err
	}
	data := gjson.GetBytes(body, "data")
	if data.IsArray() {
		return listing{header: header, models: data.Array()}, nil
	}
	if whole := gjson.ParseBytes(body); whole.IsArray() && whole.Get("#").Int() <= maxListed {
		if list := (listing{header: header, models: whole.Array(), bare: true}); byFields("id", "object")(list) {
			return list, nil
		}
	}
	if data.Type == gjson.Null && gjson.GetBytes(body, "object").Str == "list" { // an Ollama without models
		return listing{header: header}, nil
	}
	return listing{}, wrongResponse(ErrNoEngine, "read the engine's /v1/models: no %s at %s", e.configuredKind.name, e.Where())
}

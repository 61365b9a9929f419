package local

import (
	"cmp"
	"net/http"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/lib/rawjson"
)

// This file finds the length of a prompt on a route that cannot refuse it.

// measure returns the prompt's tokens, or else a lower bound for them. It updates v.report.Fit.
func (v *visit) measure() int {
	fit := &v.report.Fit

	// Only a loaded model can count, and its last window says nothing about the next one.
	mayBeTooLong := v.generates() && !v.surelyFits(cmp.Or(fit.Window, cluster.UsualContext))
	needsLoad := (fit.Window == 0 || v.isLoadDue()) && mayBeTooLong
	if needsLoad && v.mayPrepare() {
		v.loadAhead()
		fit.Window = v.knownWindow()
	}

	tokens, window := v.count()
	if window > 0 {
		fit.Window = window
		fit.Whole = tokens < window
		return tokens
	}

	// The body has been read before, so it is valid.
	fields, _ := dialect.ReadRequest(v.Request.Path, v.text())
	return fields.LeastTokens()
}

// canCount reports whether Ollama can count the call's tokens once its model is loaded. It counts no images.
func (v *visit) canCount() bool {
	isText := v.generates() && v.Request.Images == 0 && v.Request.Path != dialect.GenerateRoute
	return isText && v.Body.Len() <= maxConverted && !v.target.Engine.PredatesFitting()
}

// count has Ollama count a chat's tokens, and returns them with the window. Both are 0 if that is not possible, or might load the model.
// A count takes no slot, and leaves the KV cache alone.
func (v *visit) count() (tokens, window int) {
	_, isLoaded := v.loaded()
	if !v.canCount() || !isLoaded || !v.mayPrepare() {
		return 0, 0
	}

	giveBack, err := v.borrowToConvert(v.text(), v.Body.Len())
	if err != nil {
		return 0, 0
	}
	defer giveBack()
	route, body, err := v.asNative(v.object())
	if err != nil || v.Fields.Has(dialect.RawPrompt) {
		return 0, 0
	}
	if route == dialect.GenerateRoute {
		body = asChat(body)
	}

	// An Ollama that does not know _count_only then renders the prompt, instead of responding to it.
	v.holdLoads()
	counting := rawjson.With(forRendering(body), field("_count_only", "true"), modelField(v.held.Name+":local"))
	status, reply, _ := v.ask(v.request(dialect.ChatRoute, counting), maxErrorBytes)
	if status != http.StatusOK {
		return 0, 0
	}

	counted := gjson.GetBytes(reply, "_debug_info.prompt_limit")
	return cluster.BoundedTokens(int(counted.Get("n_prompt_tokens").Int())), cluster.BoundedTokens(int(counted.Get("n_ctx").Int()))
}

// asChat returns a converted body of /v1/completions with its prompt as a user's message, which is how Ollama renders it.
func asChat(body []byte) []byte {
	messages := rawjson.Pieces{[]byte(`[{"role":"user","content":`), rawjson.Value(body).Get("prompt"), []byte(`}]`)}
	return rawjson.With(body, rawjson.Field{Name: "messages", Value: messages}, field("prompt", "null")).Bytes()
}

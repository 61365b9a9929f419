package gateway

import (
	"iter"
	"net/http"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/dialect/translate"
	"github.com/ollamamax/ollamamax/internal/gateway/local"
	"github.com/ollamamax/ollamamax/internal/gateway/resume"
)

// The gateway changes a body only in these cases, here and in other files:
//
//   - A request that would not be reproducible gets a seed, unless the model has its own or a seed slows its engine down.
//   - A request is translated for an engine that lacks the client's route, or would ignore or refuse a part of it there.
//   - A chat completion for OpenAI or Groq gets their name for the token limit, and loses the thinking of earlier messages.
//   - A request to a fallback provider loses a keep_alive of 0. For its quota, a stream asks for usage, and the request may
//     get an output limit and a smaller thinking budget.
//   - A request on Ollama's port loses a keep_alive that would shorten that of another machine's model.
//   - A request of a --no-fallback key loses Ollama's built-in web search tool.
//   - A long non-streaming request is sent as a stream, which is then aggregated into the body that the engine would have sent.
//     That does not apply to /v1/messages and /v1/responses.
//   - A request for a split model loses the options that would reload it, such as num_ctx.
//   - A name that the header X-Ollama-Models maps to a model is replaced by that model's.
//   - An alias is replaced by its model's name. An engine other than Ollama gets its own name for the model.
//   - A request for an alias gets the alias's default for thinking, unless the client has chosen or the engine's model cannot think.
//   - If the API key is restricted to some models, the request loses the fields that are not known to be safe.
//   - A prompt that may be too long is first sent with truncate: false, so that Ollama refuses it instead of truncating it.
//   - A short prompt's num_ctx becomes that of a larger window that is loaded.
//   - The stream of a long chat completion asks for token counts, which checkpoints need. The client does not get them.
//   - A large batch of embeddings is divided among the nodes.
//   - Text after the body's JSON is dropped.

// prepareBody changes a body so that another node can resume the response if the first one fails. A request that may have to be repeated
// gets a seed. A request for a long response in one body becomes a request for a stream, which the gateway aggregates into that body.
func (g *Gateway) prepareBody(x *exchange, d *draft) {
	form, generates := dialect.FormOf(d.Path)
	isFailoverOff := g.cfg().Resume.Attempts == 0
	isMalformed := d.has(dialect.WrongType)
	if !generates || isFailoverOff || isMalformed {
		return
	}

	// Some responses stay in one body. If their node fails, the next one simply starts from the beginning.
	if d.delivery == inOneBody {
		isEmpty := !d.fields.HasPrompt() && !d.has(dialect.InputField)
		if d.wantsShortResponse() || isEmpty || !g.canAggregate(d.Model, form) {
			return
		}
	}

	g.addSeed(x, d)
	if d.delivery == inStream {
		return
	}
	if text, ok := resume.AsStream(d.Path, d.text); ok {
		d.setText(text)
		d.delivery = aggregated
	}
}

// refusesAddedStream reports whether the engine has refused the stream that prepareBody asked for, as hosted services do for some
// models and accounts. The stream is still tried first, because without it a long response looks like a hang and times out.
func (a *attempt) refusesAddedStream(req *request) bool {
	hasAddedStream := req.delivery == aggregated && req.origin == fromClient
	if !hasAddedStream || isOllama(a.target.Engine) {
		return false
	}
	invalid := a.resp.StatusCode == http.StatusBadRequest || a.resp.StatusCode == http.StatusUnprocessableEntity
	return invalid && translate.MentionsStream(local.Peek(a.resp))
}

// withoutAddedStream returns an aggregated request as one for a single body again.
func (req *request) withoutAddedStream() *request {
	d := req.withText(resume.WithoutStream(req.text))
	d.delivery = inOneBody
	return d.done()
}

// wantsShortResponse reports whether the token limit is so low that a response in one body takes
// hardly longer than its first token.
func (req *request) wantsShortResponse() bool {
	const shortResponseTokens = 32
	return req.MaxTokens > 0 && req.MaxTokens <= shortResponseTokens
}

// canAggregate reports whether dialect.Aggregator can rebuild the non-streaming body from the
// stream of every engine with the model.
func (g *Gateway) canAggregate(model string, form dialect.Form) bool {
	switch form {
	case dialect.Generate, dialect.Chat:
		return true
	case dialect.Messages, dialect.Responses:
		// These bodies differ from their streams in ways that change with an engine's version.
		return false
	}

	for r := range g.replicasFor(model) {
		// An engine that can only repeat a response is an unknown one, and may stream in its own way.
		if r.Engine != nil && r.Engine.Can().Continues == cluster.ByRepeating {
			return false
		}
	}
	return true
}

// replicasFor yields the replicas of a model, or of all models of an alias.
func (g *Gateway) replicasFor(model string) iter.Seq[cluster.Replica] {
	return g.replicasIn(g.deps.View(), model)
}

// replicasIn is replicasFor in a given View.
func (g *Gateway) replicasIn(view *cluster.View, model string) iter.Seq[cluster.Replica] {
	return func(yield func(cluster.Replica) bool) {
		models := g.deps.Resolve(model)
		if len(models) == 0 {
			models = []string{model}
		}

		for _, name := range models {
			key, _ := view.Lookup(name)
			for _, r := range view.Holders(key) {
				if !yield(r) {
					return
				}
			}
		}
	}
}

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
//   - A request of a --no-fallback key loses Ollama's built-in web search tool.
//   - A long non-streaming request is sent as a stream, which is then aggregated into the body that the engine would have sent.
//   - A request for a split model loses the options that would reload it, such as num_ctx.
//   - An alias is replaced by its model's name. An engine other than Ollama gets its own name for the model.
//   - If the API key is restricted to some models, the request loses the fields that are not known to be safe.
//   - A prompt that may be too long is first sent with truncate: false, so that Ollama refuses it instead of truncating it.
//   - A request gets the num_ctx of a larger context window. On /v1 it names a manifest with that window, or is converted.
//   - A long chat completion's stream asks for usage, which spares counting its next turn. The client does not get it.
//   - A conversation that no window holds loses its oldest messages.
//   - A large batch of embeddings is divided among the nodes.
//   - Text after the body's JSON is dropped.

// prepareBody changes a body so that the response can survive its node. A request that may have to be repeated gets a seed. A request for
// a long response in one body becomes a request for a stream, which the gateway aggregates into that body.
func (g *Gateway) prepareBody(x *exchange, d *draft) {
	form, generates := dialect.FormOf(d.Path)
	if !generates || g.cfg().Resume.Attempts == 0 || d.has(dialect.WrongType) {
		return
	}
	short := d.MaxTokens > 0 && d.MaxTokens <= minAggregated
	empty := !d.fields.HasPrompt() && !d.has(dialect.InputField)
	if d.delivery == inOneBody && (short || empty || !g.canAggregate(d.Model, form)) {
		return // if its node breaks, the next one simply starts from the beginning
	}
	g.addSeed(x, d)
	if d.delivery == inStream {
		return
	}
	if text, ok := resume.AsStream(d.Path, d.text); ok {
		d.replace(text)
		d.delivery = aggregated
	}
}

// refusesAddedStream reports whether the engine has refused the stream that prepareBody asked for, as hosted services do for some
// models and accounts. The stream is still tried first, because without it a long response looks like a hang and times out.
func (a *attempt) refusesAddedStream(req *request) bool {
	if req.delivery != aggregated || req.origin != fromClient || a.target.Engine.Can().Stores {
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

// minAggregated is the limit of tokens up to which a response in one body does not stream from its engine.
const minAggregated = 32

// canAggregate tells whether dialect.Aggregator can make the engine's own body of a stream, for all nodes that may serve the request.
func (g *Gateway) canAggregate(model string, form dialect.Form) bool {
	if form == dialect.Generate || form == dialect.Chat {
		return true
	}
	held := false
	for r := range g.replicasFor(model) {
		held = true
		switch way := r.Engine.Can().Continues; {
		case r.Engine == nil || way == cluster.ByRendering:
		case form == dialect.Messages || form == dialect.Responses,
			way == cluster.ByRepeating: // an unknown engine may stream in its own way
			return false
		}
	}
	// Without a holder, a fallback provider serves the request. Its response may have text beside tool calls, which the
	// aggregator drops as Ollama does.
	return held || form != dialect.Responses
}

// replicasFor yields the replicas of a model, or of all models of an alias.
func (g *Gateway) replicasFor(model string) iter.Seq[cluster.Replica] {
	return func(yield func(cluster.Replica) bool) {
		view, models := g.deps.View(), g.deps.Resolve(model)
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

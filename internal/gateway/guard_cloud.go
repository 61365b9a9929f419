package gateway

import (
	"context"
	"errors"
	"net/http"
	"slices"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
)

// An Ollama sends prompts to ollama.com in two ways: for a cloud model, and for a web search. This file blocks both for an API key with
// --no-fallback. The entry node does all of it.

var (
	errCloudModel = &refusal{
		status: http.StatusForbidden,
		message: "this request must stay inside the cluster, because of its API key " +
			"(--no-fallback) or its X-Fallback header, but its model is a cloud model: use a model that runs on a node, or ask an admin",
	}
	errSeveralModels = &refusal{
		status: http.StatusForbidden,
		message: "this API key's requests must stay inside the cluster " +
			"(--no-fallback), but this one specifies several models: specify only one",
	}
	errOutsideRoute = &refusal{
		status: http.StatusForbidden,
		message: "this API key's requests must stay inside the cluster " +
			"(--no-fallback), but Ollama may send this one to ollama.com: use another key, or ask an admin",
	}
)

// errCloudReplica is the error of Gateway.send for an engine that might forward the prompt. Another engine may run a model of that name.
const errCloudReplica = refusedError("it does not list a local model of that name, and this API key may not use cloud models")

// mustStayInside returns an error if a prompt must stay inside the cluster, but no engine runs its model locally. The X-Fallback header
// only forbids falling back, so it applies to the models behind an alias, and not to one that the client has named itself.
func (g *Gateway) mustStayInside(x *exchange, req *request) error {
	// An invalid header was refused when the request arrived.
	byHeader, _ := cluster.ForbidsFallback(x.r.Header)
	namesAlias := req.renamed()
	applies := cluster.CallerOf(x.ctx).NoFallback || (byHeader && namesAlias)
	if !applies || !req.Infers {
		return nil
	}

	v := g.deps.View()
	holders := v.Holders(req.Key())
	runsLocally := func(r cluster.Replica) bool { return r.Model.RemoteHost() == "" }
	switch {
	case cluster.CloudModel(req.Model):
		return errCloudModel
	case req.namesSeveralModels():
		return errSeveralModels
	case req.Model == "" || slices.ContainsFunc(holders, runsLocally):
		return nil
	case len(holders) > 0:
		// All engines that list the model would forward the prompt.
		return errCloudModel
	case len(g.targets(hasCloud)) == 0:
		return nil
	}

	// No node lists the model, but an Ollama might still know it as a cloud model, so the request is refused. The exception is
	// errNoEngine: an engine that is starting may yet list the model.
	if err := noCandidate(v, req); !errors.Is(err, errNoEngine) {
		return err
	}
	return nil
}

// namesSeveralModels reports whether the field "model" is repeated with different names. Ollama's routes differ in which one they read.
func (req *request) namesSeveralModels() bool {
	differs := func(name string) bool { return name != req.Model }
	return req.has(dialect.OddModel) && !req.renamed() && slices.ContainsFunc(req.fields.Names, differs)
}

// leaksToCloud reports whether an engine might forward a prompt whose API key forbids that.
func leaksToCloud(ctx context.Context, to cluster.Target) bool {
	prompt := cluster.RequestOf(ctx)
	if prompt == nil || !cluster.CallerOf(ctx).NoFallback {
		return false
	}

	model, listed := to.Model(prompt.Key())
	mayBeUnlistedCloudModel := !listed && prompt.Model != "" && hasCloud(to)
	return mayBeUnlistedCloudModel || cluster.CloudModel(prompt.Key()) || model.RemoteHost() != ""
}

// hasCloud reports whether an engine can have cloud models.
func hasCloud(t cluster.Target) bool { return t.Engine != nil && t.Engine.Can().Cloud }

// forbidWebSearch refuses Ollama's routes for searching and fetching, and removes its built-in search tool from a prompt. The prompt itself
// is served, because agents such as Codex always declare that tool.
func forbidWebSearch(x *exchange, d *draft) error {
	switch {
	case !cluster.CallerOf(x.ctx).NoFallback:
		return nil
	case d.route.searches():
		return errOutsideRoute
	case !d.Infers || dialect.DialectOf(d.Path) == dialect.OllamaDialect:
		return nil
	}

	// BlankWebSearch edits d.text in place, which then becomes the body.
	removed := d.reread().BlankWebSearch()
	if removed {
		d.setText(d.text)
		x.addDroppedHeader([]string{"tools.web_search"})
	}
	return nil
}

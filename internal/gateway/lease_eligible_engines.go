package gateway

import (
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
)

// accepts returns which engines may serve the request. Engines can have different models under one name, such as two versions. The name
// means one of them, the chosen model, and the result says how far the others may stand in for it.
func (req *request) accepts() cluster.Accepts {
	form, generates := dialect.FormOf(req.Path)
	switch {
	case req.route.changes() || req.has(dialect.FollowUp):
		// A change, or a follow-up to a response that an engine has stored, must not go to another version.
		return cluster.ChosenModel
	case !generates && (req.embeds() || dialect.RouteAt(req.Path).Has(dialect.Exact)):
		// Users store these results and compare them, so not even a variant of the model will do.
		return cluster.ExactModel
	case generates && req.suitsAnyEngine(form):
		return cluster.AnyEngine
	}
	return cluster.ChosenFirst
}

// suitsAnyEngine reports whether a prompt means the same to an Ollama and to other kinds of engine.
func (req *request) suitsAnyEngine(form dialect.Form) bool {
	hasEngineSpecificFields := req.has(dialect.UncommonField|dialect.OwnContext) || req.Runner != 0
	if hasEngineSpecificFields || req.Loads {
		return false
	}

	switch form {
	case dialect.Completions:
		// Only an Ollama puts the prompt into the model's template.
		return false
	case dialect.Generate:
		// Only an Ollama returns "context", which the client may need for its next prompt.
		return req.has(dialect.RawPrompt)
	case dialect.Responses:
		// An Ollama stores no response, and the client may follow up on this one.
		return req.has(dialect.Unstored)
	}
	return true
}

package gateway

import (
	"fmt"
	"net/http"
	"strings"

	"github.com/ollamamax/ollamamax/internal/dialect"
)

// A node has one main engine, whose models the cluster manages. Its added engines and fallback providers belong to somebody else, so the
// cluster uses their models and never changes them.

// errAddedEngine is the error of Gateway.send for a request that could change an added engine.
const errAddedEngine = refusedError("the cluster never changes the models or the account of an added engine")

// onlyUses reports whether a request is known to leave an engine's models and its account as they are. An unknown route counts as a change.
func onlyUses(r *http.Request) bool {
	path := r.URL.Path
	switch r.Method {
	case http.MethodGet:
		return path == dialect.PsRoute || strings.HasPrefix(path, "/v1/models/")
	case http.MethodPost:
		return dialect.RouteAt(path).UsesModel()
	}
	return false
}

// mustBeInMainEngine returns an error for a request that copies or pushes a model which only added engines have.
func (g *Gateway) mustBeInMainEngine(req *request) error {
	if !req.route.changes() {
		return nil
	}

	v := g.deps.View()
	holders := v.Holders(req.Key())
	isOnlyInAddedEngines := len(holders) > 0 && len(v.Replicas(req.Key())) == 0
	if !isOnlyInAddedEngines {
		return nil
	}

	return refuse(http.StatusConflict, fmt.Sprintf(
		"model '%s' is only on the added engine %s, and %v: pull the model into the cluster first, "+
			"or send this request to that engine directly",
		excerpt(req.Model), holders[0].Name(), errAddedEngine))
}

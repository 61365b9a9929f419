package gateway

import (
	"encoding/json"
	"maps"
	"net/http"
	"strings"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/lib/rawjson"
)

const (
	// modelsHeader is a JSON object that says which model a name in the body stands for. Claude Desktop can name only Claude's models, so
	// `ollama launch claude-desktop` has it send this header. Ollama estimates a message's tokens only for a request that has it.
	modelsHeader = "X-Ollama-Models"
	noModels     = "{}"
)

// resolveModelsHeader puts the model that modelsHeader names into the body, as if the client had named it there. Routing and all checks
// then see the model that will respond, and the engine gets no second name.
func (d *draft) resolveModelsHeader(h http.Header) error {
	header := h.Get(modelsHeader)
	switch {
	case header != "" && d.Path == dialect.CountTokensRoute:
		h.Set(modelsHeader, noModels)
	case d.Path == dialect.MessagesRoute:
		h.Del(modelsHeader)
	default:
		return nil
	}

	// Another node has checked only the name in the body.
	if header == "" || d.origin == fromPeer {
		return nil
	}

	// Like Ollama, the gateway ignores a header that it cannot read.
	var models map[string]string
	if json.Unmarshal([]byte(header), &models) != nil || models[d.Model] == "" {
		return nil
	}
	d.setText(rawjson.Set(d.text, rawjson.Field{Name: "model", Value: rawjson.Pieces{rawjson.Quote(models[d.Model])}}))
	return d.readFields()
}

// estimateTokens has this node's Ollama serve Claude Desktop's request for a count, and reports whether it has. Any Ollama can do that,
// because the estimate needs no model.
func (g *Gateway) estimateTokens(x *exchange, req *request) bool {
	self := g.deps.View().SelfNode()
	asksForEstimate := req.Path == dialect.CountTokensRoute && x.r.Header.Get(modelsHeader) != ""
	if !asksForEstimate || self == nil || !self.Engine.IsReadyOllama() {
		return false
	}
	g.dispatch(x, req.onlyFor(self.Main()))
	return true
}

// dropUnknownOllamaHeaders removes Ollama's own headers from the request of a caller who may not use every model. A newer Ollama may have
// one that leads to another model, as modelsHeader does.
func dropUnknownOllamaHeaders(c cluster.Caller, h http.Header) {
	if !c.Restricted() && !c.NoFallback && !c.IsDevice {
		return
	}
	maps.DeleteFunc(h, func(name string, values []string) bool {
		isResolved := name == modelsHeader && len(values) == 1 && values[0] == noModels
		return strings.HasPrefix(name, "X-Ollama-") && !isResolved
	})
}

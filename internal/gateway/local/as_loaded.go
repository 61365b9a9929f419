package local

import (
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/rawjson"
)

// AsLoaded edits a request body of Ollama's own API so that it keeps the window of a loaded model. The num_ctx goes into the body
// itself, because the engine may belong to a node that chooses no windows.
func AsLoaded(t cluster.Target, model string, body []byte) []byte {
	loaded, _ := t.RunnerOf(model)
	held, _ := t.Model(model)
	if !t.Engine.Can().Truncates || loaded.ContextLength == held.Context {
		return body
	}
	return WithWindow(body, loaded.ContextLength)
}

// WithWindow edits a request body of Ollama's own API so that it asks for a context window, as a client would.
func WithWindow(body []byte, tokens int) []byte {
	options := rawjson.Value(body).Get("options")
	return rawjson.With(body, optionsField(options, tokens)...).Bytes()
}

package local

import (
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/rawjson"
)

// AsLoaded returns a JSON object of Ollama's own API so that it leaves the window of a loaded model as it is. The body itself says
// that, because the engine may belong to an older node, or to one that chooses no windows.
func AsLoaded(t cluster.Target, model string, body []byte) []byte {
	loaded, is := t.RunnerOf(model)
	held, _ := t.Model(model)
	if !is || !t.Engine.Can().Truncates || loaded.ContextLength == held.Context {
		return body
	}
	return WithWindow(body, loaded.ContextLength)
}

// WithWindow returns a JSON object of Ollama's own API so that it asks for a context window, as a client would.
func WithWindow(body []byte, tokens int) []byte {
	return rawjson.With(body, optionsField(rawjson.Value(body).Get("options"), tokens)...).Bytes()
}

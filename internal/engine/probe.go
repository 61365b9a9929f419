package engine

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/bounded"
)

// The limits of a response to a probe.
const (
	maxProbeBody = 16 << 20 // bytes
	maxListed    = 10_000   // models
	maxVersion   = 200      // bytes; a longer version is cut
	// maxProbeNesting leaves room, because the descriptions of models become parts of the node's own messages.
	maxProbeNesting = bounded.Nesting / 2
)

// answers are the engine's responses to the last probe. While they stay the same, Status does too.
type answers struct {
	version, tags, ps []byte
	listed            []listedModel // instead of them, by an engine that is no Ollama; nil: not known
}

// get returns the body of a route that must answer 200 with JSON. Each request has its own timeout, because a slow disk
// makes all of them slow.
func (e *Engine) get(ctx context.Context, path string) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, silentAfter)
	defer cancel()
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://engine"+path, nil)
	if err != nil {
		return nil, err
	}
	resp, err := e.send(r)
	if err != nil {
		return nil, fmt.Errorf("ask engine for %s: %w", path, err)
	}
	defer resp.Body.Close()
	body, err := readProbeBody(resp.Body)
	if err != nil {
		return nil, fmt.Errorf("read engine's %s: %w", path, err)
	}
	if resp.Header.Get("X-Ollamamax-Node") != "" {
		return nil, fmt.Errorf("ask engine for %s: %s is an OllamaMax node, not an engine: set --engine-url to the engine itself", path, e.Where())
	}
	if resp.StatusCode == http.StatusUnauthorized || resp.StatusCode == http.StatusForbidden {
		return nil, fmt.Errorf("ask engine for %s: status %d: give engine.api_key the key that %s asks for", path, resp.StatusCode, e.Where())
	}
	if resp.StatusCode != http.StatusOK || !json.Valid(body) {
		return nil, fmt.Errorf("ask engine for %s: status %d, no %s at %s", path, resp.StatusCode, e.kind().name, e.Where())
	}
	e.noteAnswer()
	return body, nil
}

// readProbeBody reads a response to a probe, unless it is past a limit.
func readProbeBody(r io.Reader) ([]byte, error) {
	body, err := bounded.ReadAll(r, maxProbeBody)
	if err != nil {
		return nil, err
	}
	if err := bounded.CheckJSON(body, maxProbeNesting); err != nil {
		return nil, err
	}
	if max(gjson.GetBytes(body, "models.#").Int(), gjson.GetBytes(body, "data.#").Int()) > maxListed {
		return nil, bounded.TooMany(maxListed, "models")
	}
	return body, nil
}

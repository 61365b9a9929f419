package engine

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/bounded"
	"github.com/ollamamax/ollamamax/internal/lib/plaintext"
)

// The limits of a response to a probe.
const (
	maxProbeBody   = 16 << 20 // bytes
	maxListed      = 10_000   // models
	maxVersion     = 200      // bytes; a longer version is truncated
	maxQuotedError = 300      // bytes of the server's error text that a message quotes
	// maxProbeNesting is half of the usual limit, because the descriptions of models are embedded in the node's own messages.
	maxProbeNesting = bounded.Nesting / 2
)

// These errors say what a probe has found instead of an engine. The errors of Find wrap them.
var (
	ErrNotListening = errors.New("nothing is listening at the address")
	ErrKeyRefused   = errors.New("the server requires a valid API key")
	ErrNoEngine     = errors.New("the server is not an inference engine")
	ErrOllamaMax    = errors.New("the server is an OllamaMax node")
)

// probeError is one of the errors above, with a text of its own.
type probeError struct {
	cause       error
	text        string
	status      int  // HTTP status of the response; 0 if it does not matter
	isJSONError bool // the response was an error in JSON, as an engine writes it
}

func (p *probeError) Error() string { return p.text }
func (p *probeError) Unwrap() error { return p.cause }

func newProbeError(cause error, format string, args ...any) *probeError {
	return &probeError{cause: cause, text: fmt.Sprintf(format, args...)}
}

// probeResponses are the engine's responses to the last probe. While they stay the same, Status does too.
type probeResponses struct {
	version, tags, ps []byte        // the bodies of Ollama's /api/version, /api/tags and /api/ps
	listed            []listedModel // the sorted /v1/models of other engines; nil if unknown
	routes            []string      // the routes that were detected
	hasGauges         bool          // an Ollama's /metrics has the gauges of its requests
	allRoutes         bool          // there was time to ask an Ollama for all routes
}

// probe asks the engine for its status. It returns nil if nothing has changed. Unless full is set, it may ask only for the loaded models.
func (e *Engine) probe(ctx context.Context, full bool) (*Status, error) {
	if e.Status().Engine.Condition != cluster.EngineReady {
		e.detectInternet(ctx)
	}

	wasRecognized := e.recognized
	next, err := e.probeKind(ctx, full)
	if e.throttled(err) {
		return nil, nil
	}

	// Another kind of server may have taken over the address, so its kind is detected again.
	if errors.Is(err, errChanged) || (wasRecognized && errors.Is(err, ErrNoEngine)) {
		e.resetProbeState()
		next, err = e.probeKind(ctx, true)
	}

	if next != nil {
		e.enforceLimits(next)
	}
	return next, err
}

// probeKind detects which kind of server the engine is, if that is still open, and runs the probe of that kind.
func (e *Engine) probeKind(ctx context.Context, full bool) (*Status, error) {
	if len(e.candidateKinds) > 1 && !e.recognized {
		if err := e.recognize(ctx); err != nil {
			return nil, err
		}
	}
	if probe := e.kind().probe; probe != nil {
		return probe(e, ctx, full)
	}
	return e.probeV1(ctx)
}

// resetProbeState makes the next probe ask for everything, because another server may answer it.
func (e *Engine) resetProbeState() {
	e.forgetResponses()
	e.recognized = false
}

// forgetResponses is for a server that may have restarted, and may have another model folder now. An added engine only shares the watch on
// the main engine's folder, so it leaves that alone.
func (e *Engine) forgetResponses() {
	e.lastResponses = probeResponses{}
	if e.deps.Name == "" {
		e.deps.Manifests.Stop()
	}
}

// get returns the body of a route that must answer 200 with JSON.
func (e *Engine) get(ctx context.Context, path string) ([]byte, error) {
	body, _, err := e.fetch(ctx, path)
	return body, err
}

// getOptional is like get, for a route that the server may lack. Then the result is empty. It returns an error only if
// another try may give a result.
func (e *Engine) getOptional(ctx context.Context, path string) (gjson.Result, error) {
	body, err := e.get(ctx, path)
	var probeErr *probeError
	proxyFails := errors.As(err, &probeErr) && probeErr.status >= http.StatusBadGateway
	if proxyFails || timedOut(err) || neverSent(err) {
		return gjson.Result{}, err
	}
	return gjson.ParseBytes(body), nil
}

// fetch is like get, and also returns the header. Each request has its own timeout, because a slow disk makes all of them slow.
func (e *Engine) fetch(ctx context.Context, path string) ([]byte, http.Header, error) {
	ctx, cancel := context.WithTimeout(ctx, silentAfter)
	defer cancel()
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://engine"+path, nil)
	if err != nil {
		return nil, nil, err
	}
	if e.deps.OtherCluster != nil {
		// If the engine is another cluster, it must not list the models of its own fallback providers.
		r.Header.Set(cluster.NoFallbackHeader, "no")
	}

	resp, err := e.send(r)
	if err != nil {
		return nil, nil, fmt.Errorf("query the engine's %s: %w", path, err)
	}
	defer resp.Body.Close()
	body, err := readProbeBody(resp.Body)
	if err != nil {
		return nil, nil, fmt.Errorf("read the engine's %s: %w", path, err)
	}

	if err := e.checkNode(resp.Header); err != nil {
		return nil, nil, fmt.Errorf("query the engine's %s: %w", path, err)
	}
	err = e.checkResponse(resp.StatusCode, body)
	if errors.Is(err, errLoading) || isErrorResponse(err) {
		return nil, nil, err
	}
	if err != nil {
		return nil, nil, fmt.Errorf("query the engine's %s: %w", path, err)
	}

	e.noteResponse()
	return body, resp.Header, nil
}

// checkResponse returns an error unless the response to a probe has the status 200, and a JSON body that is not an error.
func (e *Engine) checkResponse(status int, body []byte) error {
	isJSON := json.Valid(body)
	errorField := gjson.GetBytes(body, "error")
	fieldIsSet := errorField.Type != gjson.Null && errorField.Type != gjson.False && errorField.String() != ""
	isJSONError := isJSON && fieldIsSet

	var probeErr *probeError
	switch {
	case status == http.StatusUnauthorized || status == http.StatusForbidden:
		probeErr = e.keyRefusedError(status)
	case saysLoading(status, body):
		return errLoading
	case isJSONError && (status == http.StatusOK || status >= http.StatusInternalServerError):
		text := cmp.Or(errorField.Get("message").Str, errorField.String())
		text = e.withoutSecrets(text)
		text = plaintext.Line(plaintext.Cut(text, maxQuotedError))
		probeErr = newProbeError(ErrNoEngine, "%s returned an error with status %d: %s", e.Where(), status, text)
	case status != http.StatusOK || !isJSON:
		probeErr = newProbeError(ErrNoEngine, "status %d, no %s at %s", status, e.configuredKind.name, e.Where())
	default:
		return nil
	}

	probeErr.status = status
	probeErr.isJSONError = isJSONError
	return probeErr
}

// isErrorResponse reports whether a probe has failed because the server responded with an error of its own.
func isErrorResponse(err error) bool {
	probeErr, ok := errors.AsType[*probeError](err)
	return ok && probeErr.isJSONError
}

// keyRefusedError tells the user that the engine's API key is missing or wrong.
func (e *Engine) keyRefusedError(status int) *probeError {
	setting := e.mainOrAdded("engine.api_key", "--api-key or api_key")
	if e.cfg.APIKey == "" {
		return newProbeError(ErrKeyRefused, "status %d: set %s to the API key that %s requires", status, setting, e.Where())
	}
	return newProbeError(ErrKeyRefused, "status %d: %s rejected the API key that it was given: check %s", status, e.Where(), setting)
}

// mainOrAdded returns the first text for a node's main engine, and the second one for an added engine, which has other settings.
func (e *Engine) mainOrAdded(main, added string) string {
	if e.deps.Name == "" {
		return main
	}
	return added
}

// withoutSecrets masks the engine's credentials in a text from the engine, which may quote them.
func (e *Engine) withoutSecrets(text string) string {
	secrets := []string{string(e.cfg.APIKey)}
	if base := e.baseURL.Load(); base != nil {
		password, _ := base.User.Password()
		secrets = append(secrets, password, base.Path)
	}

	for _, secret := range secrets {
		if secret != "" {
			text = strings.ReplaceAll(text, secret, Mask)
		}
	}

	// The text may also quote them escaped or encoded.
	return string(e.secrets().mask([]byte(text)))
}

// readProbeBody reads a response to a probe, unless it exceeds a limit.
func readProbeBody(r io.Reader) ([]byte, error) {
	body, err := bounded.ReadAll(r, maxProbeBody)
	if err != nil {
		return nil, err
	}

	if err := bounded.CheckJSON(body, maxProbeNesting); err != nil {
		return nil, err
	}
	ollamaCount := gjson.GetBytes(body, "models.#").Int()
	openAICount := gjson.GetBytes(body, "data.#").Int()
	if max(ollamaCount, openAICount) > maxListed {
		return nil, bounded.TooMany(maxListed, "models")
	}
	return body, nil
}

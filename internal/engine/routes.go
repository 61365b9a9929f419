package engine

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// unknownRoute is a route that no server has.
const unknownRoute = "/v1/ollamamax-looks-for-routes"

// The routes of OpenAI's API that most servers have.
const (
	chatRoute        = "/v1/chat/completions"
	completionsRoute = "/v1/completions"
	embeddingsRoute  = "/v1/embeddings"
)

// routes returns the cluster.ModelRoutes that the engine serves. They depend on its version, its flags and its model. routes sends an
// empty request to each of them. That starts no work and costs nothing: an engine that has the route answers that the request is malformed.
func (e *Engine) routes(ctx context.Context) ([]string, error) {
	if known := e.kind().routes; known != nil {
		return known, nil
	}
	statuses := map[string]int{}
	for _, r := range append(slices.Clip(cluster.ModelRoutes), cluster.ModelRoute{Path: unknownRoute, Extra: true}) {
		status, err := e.statusOf(ctx, http.MethodPost, r.Path)
		if err != nil && !r.Extra {
			return nil, err
		}
		if timedOut(err) || status == http.StatusTooManyRequests {
			break // a proxy may drop requests for routes that it does not know, and a service may take only a few requests
		}
		statuses[r.Path] = status
	}
	return routesBy(statuses), nil
}

// routesBy decides which routes a server has, by the statuses of its responses to empty requests. 0 means no response.
// A route that was not tried is assumed to exist only if it is one of the usual three.
func routesBy(statuses map[string]int) (have []string) {
	usual := []string{chatRoute, completionsRoute, embeddingsRoute}
	unknown := statuses[unknownRoute] // 200 for LM Studio
	tellsApart := unknown != statuses[chatRoute] || lacksRoute(unknown)
	for _, r := range cluster.ModelRoutes {
		status, asked := statuses[r.Path]
		turnedAway := status/100 == 3 || status == http.StatusUnauthorized || status == http.StatusForbidden
		switch {
		case !asked && slices.Contains(usual, r.Path):
			have = append(have, r.Path)
		case lacksRoute(status), tellsApart && status == unknown:
		case r.Extra && (turnedAway || !tellsApart):
		default:
			have = append(have, r.Path)
		}
	}
	if have == nil { // the server looks for the model before it looks at the route
		return usual
	}
	return have
}

func lacksRoute(status int) bool {
	return slices.Contains([]int{0, http.StatusNotFound, http.StatusMethodNotAllowed, http.StatusNotImplemented}, status)
}

// statusOf returns the status of the engine's response to a request without a body. A web page counts as 404.
func (e *Engine) statusOf(ctx context.Context, method, path string) (int, error) {
	ctx, cancel := context.WithTimeout(ctx, silentAfter)
	defer cancel()
	r, err := http.NewRequestWithContext(ctx, method, "http://engine"+path, nil)
	if err != nil {
		return 0, err
	}
	if method == http.MethodPost {
		r.Header.Set("Content-Type", "application/json")
	}
	resp, err := e.send(r)
	if err != nil {
		return 0, fmt.Errorf("query the engine's %s: %w", path, err)
	}
	defer resp.Body.Close()
	if resp.StatusCode == http.StatusOK && method == http.MethodPost && strings.HasPrefix(resp.Header.Get("Content-Type"), "text/html") {
		return http.StatusNotFound, nil
	}
	return resp.StatusCode, nil
}

package engine

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/ollamamax/ollamamax/internal/dialect"
)

// unknownRoute is a route that no server has. A request to it shows how a server responds on a route that it lacks.
const unknownRoute = "/v1/ollamamax-looks-for-routes"

// routes returns the probed routes that the engine serves. They depend on its version, its flags and its model. routes sends an
// empty request to each of them. That starts no work and costs nothing: an engine that has the route answers that the request is malformed.
func (e *Engine) routes(ctx context.Context) ([]string, error) {
	if known := e.kind().routes; known != nil {
		return known, nil
	}

	// Engines often lack the extra routes, so a failed request to one of them does not fail the probe.
	statuses := map[string]int{}
	for _, path := range append(dialect.Paths(dialect.Route.IsProbed), unknownRoute) {
		status, err := e.statusOf(ctx, http.MethodPost, path)
		if err != nil && dialect.RouteAt(path).Probing == dialect.ProbedUnlessOllama {
			return nil, err
		}
		// A proxy may drop requests for routes that it does not know, and a service may take only a few requests.
		if timedOut(err) || status == http.StatusTooManyRequests {
			break
		}
		statuses[path] = status
	}
	return inferRoutes(statuses), nil
}

// inferRoutes decides which routes a server has, by the statuses of its responses to empty requests. 0 means no response.
// A route that was not tried is assumed to exist only if it is one of the usual three.
func inferRoutes(statuses map[string]int) (routes []string) {
	usual := dialect.Paths(func(r dialect.Route) bool { return r.Has(dialect.Usual) })

	// Not every server responds to a missing route with 404: LM Studio uses 200. Such an unusual status identifies missing routes only if
	// the chat route gives a different one.
	missingStatus := statuses[unknownRoute]
	revealsMissing := lacksRoute(missingStatus) || missingStatus != statuses[dialect.ChatCompletionsRoute]

	for _, path := range dialect.Paths(dialect.Route.IsProbed) {
		status, tried := statuses[path]
		if !tried && slices.Contains(usual, path) {
			routes = append(routes, path)
			continue
		}
		if lacksRoute(status) || (revealsMissing && status == missingStatus) {
			continue
		}

		// In doubt, a server is assumed to lack the extra routes, and to have the others.
		isRedirect := status/100 == 3
		isDenied := status == http.StatusUnauthorized || status == http.StatusForbidden
		inDoubt := isRedirect || isDenied || !revealsMissing
		if dialect.RouteAt(path).IsExtra() && inDoubt {
			continue
		}
		routes = append(routes, path)
	}

	// A server that seems to have no route at all looks for the model before it looks at the route.
	if routes == nil {
		return usual
	}
	return routes
}

// lacksRoute reports whether a status means, on any server, that the route is missing.
func lacksRoute(status int) bool {
	return slices.Contains([]int{0, http.StatusNotFound, http.StatusMethodNotAllowed, http.StatusNotImplemented}, status)
}

// statusOf returns the status of the engine's response to a request without a body. A web page in response to a POST counts as 404.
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

	isWebPage := resp.StatusCode == http.StatusOK && strings.HasPrefix(resp.Header.Get("Content-Type"), "text/html")
	if method == http.MethodPost && isWebPage {
		return http.StatusNotFound, nil
	}
	return resp.StatusCode, nil
}

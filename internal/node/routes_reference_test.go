package node_test

import (
	"cmp"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/ollamamax/ollamamax/internal/access"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/dialect"
)

const routesIntroduction = "# Routes\n\n" +
	"<!-- Generated from the code by `go test ./internal/node -run Reference -update`. -->\n\n" +
	"Each node serves these routes on port 11435. The role is the lowest one that may use the route:\n" +
	"see [API keys](../api-keys.md). The [API reference](api.md) has the headers and errors.\n"

// The sections of the reference. Each is a heading, a sentence, and the head of a table.
const (
	ollamaRoutes = "Ollama's routes\n\nMethods, requests and responses are the same as Ollama's.\n\n| Role | Routes |\n|---|---|"
	openAIRoutes = "OpenAI's and Anthropic's routes\n\nThese are the compatibility routes that Ollama offers.\n\n| Role | Routes |\n|---|---|"
	extraRoutes  = "Routes of some engines\n\nThey take POST, and go to [an engine](../engines.md) that has the route." +
		" Rate limits apply,\nand API keys that are restricted to some models can use them.\n\n| Role | Routes |\n|---|---|"
	pageRoutes = "Web UI\n\nIts files contain no cluster data except the nodes' addresses.\n\n| Role | Routes |\n|---|---|"
	ownRoutes  = "Management API, health and metrics\n\n`/api/v1/openapi.json` describes their requests and responses.\n\n" +
		"| Route | Role | What it does |\n|---|---|---|"
)

// sectionOf returns the section of a route that the OpenAPI document does not describe, or "" if the route only catches unknown paths.
func sectionOf(path string) string {
	switch {
	case path == "/", strings.HasPrefix(path, "/api/v1/"):
		return ""
	case dialect.RouteAt(path).IsExtra():
		return extraRoutes
	case strings.HasPrefix(path, "/v1/"):
		return openAIRoutes
	case strings.HasPrefix(path, "/ui"):
		return pageRoutes
	}
	return ollamaRoutes
}

func pathOfPattern(pattern string) string { return pattern[strings.Index(pattern, "/"):] }

func TestRoutesAreThoseOfTheReference(t *testing.T) {
	t.Parallel()
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		const file, noKey = "docs/reference/routes.md", "no key"
		operations, _ := openAPIOf(t, c.Add())
		rows := map[string]string{}                // by section
		byRole := map[string]map[string][]string{} // by section and role
		for _, pattern := range slices.SortedFunc(maps.Keys(access.Permissions), func(a, b string) int {
			return cmp.Or(strings.Compare(pathOfPattern(a), pathOfPattern(b)), strings.Compare(a, b))
		}) {
			path, role := pathOfPattern(pattern), cmp.Or(string(access.Permissions[pattern]), noKey)
			if pattern == path { // the gateway's routes name no method. Those that the document describes take POST.
				pattern = "POST " + path
			}
			if o, described := operations[pattern]; described {
				rows[ownRoutes] += fmt.Sprintf("| `%s` | %s | %s |\n", pattern, role, o.Get("summary").Str)
			} else if section := sectionOf(path); section != "" {
				if byRole[section] == nil {
					byRole[section] = map[string][]string{}
				}
				name := "`" + strings.TrimSuffix(path, "{$}") + "`"
				if section == extraRoutes && dialect.RouteAt(path).Effect != dialect.Infers {
					name += " (needs no slot)"
				}
				byRole[section][role] = append(byRole[section][role], name)
			}
		}
		text := routesIntroduction
		for _, section := range []string{ollamaRoutes, openAIRoutes, extraRoutes, ownRoutes, pageRoutes} {
			text += "\n## " + section + "\n" + rows[section]
			for _, role := range []cluster.UserRole{noKey, cluster.RoleViewer, cluster.RoleUser, cluster.RoleOperator, cluster.RoleAdministrator} {
				if paths := byRole[section][string(role)]; paths != nil {
					text += fmt.Sprintf("| %s | %s |\n", role, strings.Join(paths, ", "))
				}
			}
		}
		if *update {
			if err := os.WriteFile("../../"+file, []byte(text), 0o644); err != nil {
				t.Fatal(err)
			}
		}
		if repositoryFile(t, file) != text {
			t.Errorf("%s is old: run `go test ./internal/node -run Reference -update`", file)
		}
	})
}

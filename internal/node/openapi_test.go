package node_test

import (
	"encoding/json"
	"strconv"
	"strings"
	"testing"

	"github.com/google/jsonschema-go/jsonschema"
	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/access"
	"github.com/ollamamax/ollamamax/internal/clustertest"
)

// openAPIOf returns a node's operations by method and path, and its named schemas.
func openAPIOf(t *testing.T, n *clustertest.Node) (operations map[string]gjson.Result, schemas string) {
	t.Helper()
	status, text := call(t, n, "GET", "/api/v1/openapi.json", "", nil)
	if status != 200 {
		t.Fatal(status, text)
	}
	operations = map[string]gjson.Result{}
	for path, methods := range gjson.Get(text, "paths").Map() {
		for method, o := range methods.Map() {
			operations[strings.ToUpper(method)+" "+path] = o
		}
	}
	return operations, gjson.Get(text, "components.schemas").Raw
}

func TestOpenAPIHasEveryRouteWithItsRole(t *testing.T) {
	t.Parallel()
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		operations, _ := openAPIOf(t, c.Add())
		ids := map[string]bool{}
		for pattern, need := range access.Permissions {
			if strings.HasPrefix(pattern, "/api/v1/") && pattern != "/api/v1/" { // the gateway's
				pattern = "POST " + pattern
			}
			if strings.HasPrefix(pattern, "/") || strings.HasPrefix(pattern, "GET /ui/") { // Ollama's routes, and pages
				continue
			}
			o, ok := operations[pattern]
			if !ok {
				t.Errorf("%s is not described: register it with routes.add", pattern)
				continue
			}
			id := o.Get("operationId").Str
			if o.Get("security.0.key.0").Str != string(need) || len(o.Get("responses").Map()) < 2 || ids[id] {
				t.Errorf("%s needs the role %q, a response, and an id of its own: %s", pattern, need, o.Raw)
			}
			ids[id] = true
			delete(operations, pattern)
		}
		for pattern := range operations {
			t.Errorf("%s is described, and does not exist", pattern)
		}
	})
}

// fitsSchema checks a JSON text. Unlike the published schemas, it refuses unknown fields.
func fitsSchema(schema, named, text string) error {
	var root jsonschema.Schema
	if err := json.Unmarshal([]byte(strings.ReplaceAll(`{"allOf":[`+schema+`],"$defs":`+named+`}`, "#/components/schemas/", "#/$defs/")), &root); err != nil {
		return err
	}
	for _, s := range root.Defs {
		s.AdditionalProperties = &jsonschema.Schema{Not: &jsonschema.Schema{}}
	}
	resolved, err := root.Resolve(nil)
	if err != nil {
		return err
	}
	var value any
	if err := json.Unmarshal([]byte(text), &value); err != nil {
		return err
	}
	return resolved.Validate(value)
}

// usedSchemas returns the named schemas that a schema needs. Reading all of them for each check would be slow.
func usedSchemas(schema, named string) string {
	var used []string
	seen := map[string]bool{}
	for names := submatches(`/schemas/(\w+)`, schema); len(names) > 0; names = names[1:] {
		if name := names[0]; !seen[name] {
			seen[name] = true
			s := gjson.Get(named, name).Raw
			used, names = append(used, `"`+name+`":`+s), append(names, submatches(`/schemas/(\w+)`, s)...)
		}
	}
	return "{" + strings.Join(used, ",") + "}"
}

func TestRealRequestsAndResponsesFitTheOpenAPISchemas(t *testing.T) {
	t.Parallel()
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		a := c.Add(ownModel)
		c.Add(withoutEngine) // some of its fields are null
		c.AwaitWithin(toSpread, "both", func() bool { return len(a.View().Nodes) == 2 && len(a.View().Replicas("a")) == 1 })
		operations, named := openAPIOf(t, a)
		key := a.Secret()
		fits := func(body gjson.Result, text string) error {
			schema := body.Get("content.application/json.schema").Raw
			if schema == "" {
				schema = "false"
			}
			return fitsSchema(schema, usedSchemas(schema, named), text)
		}
		// try sends a request, and checks both bodies. parameter is the value for the path's parameter.
		try := func(want int, route, parameter, body string) gjson.Result {
			t.Helper()
			pattern, _, _ := strings.Cut(route, "?")
			o := operations[pattern]
			method, path, _ := strings.Cut(strings.Replace(route, "{"+o.Get("parameters.0.name").Str+"}", parameter, 1), " ")
			var request any
			if body != "" {
				request = json.RawMessage(body)
				if err := fits(o.Get("requestBody"), body); (err != nil) != (want == 400) {
					t.Errorf("%s: the schema and the node disagree about %s: %v", route, body, err)
				}
			}
			status, text := call(t, a, method, path, key, request)
			response := o.Get("responses." + strconv.Itoa(status))
			if status >= 400 {
				response = o.Get("responses.default")
			}
			if status != want || !response.Exists() {
				t.Errorf("%s: %d %s; want %d, one of %s", route, status, text, want, o.Get("responses.@keys"))
			} else if err := fits(response, text); err != nil && (text != "" || response.Get("content").Exists()) {
				t.Errorf("%s: %v\n%s", route, err, text)
			}
			return gjson.Parse(text)
		}
		try(409, "POST /api/v1/engines", "", `{"url":"`+a.Config.Engine.URL+`"}`)
		try(404, "DELETE /api/v1/engines/{engine}", "none", "")
		try(204, "PATCH /api/v1/config", "", `{"name":"models.manual","value":"false"}`)
		try(204, "PUT /api/v1/lend", "", `{"bytes":0}`)
		key = try(201, "POST /api/v1/keys", "", `{"user":"alice","role":"administrator","limits":["600/m"],"expires":"1d"}`).Get("key").Str
		try(204, "DELETE /api/v1/keys/{id}", try(201, "POST /api/v1/keys", "", `{"user":"bob"}`).Get("id").Str, "")
		try(204, "DELETE /api/v1/tokens/{id}", try(201, "POST /api/v1/tokens", "", `{}`).Get("id").Str, "")
		try(200, "PATCH /api/v1/users/{user}", "alice", `{"limits":[],"priority":"high"}`)
		try(404, "PATCH /api/v1/keys/{id}", "none", `{"role":"user","models":["a"],"no_reserve":true}`)
		try(201, "POST /api/v1/invitations", "", `{"user":"cy","address":"https://example.org/ai"}`)
		try(400, "POST /api/v1/tokens", "", `{"uses":"two"}`)
		try(400, "POST /api/v1/keys", "", `{}`)
		try(201, "POST /api/v1/keys/{id}/rotate", try(201, "POST /api/v1/keys", "", `{"user":"di"}`).Get("id").Str, `{"grace":"1h"}`)
		try(409, "POST /api/v1/models/{model}/delete", "a", `{"replicas":[]}`)
		try(200, "POST /api/v1/invitations/accept", "", `{"invitation":"used","key":"`+key+`"}`)
		try(200, "POST /api/v1/auth/login", "", "")
		try(200, "POST /api/v1/auth/refresh", "", "")
		try(201, "POST /api/v1/auth/code", "", "")
		try(204, "POST /api/v1/auth/logout", "", "")
		try(200, "POST /api/v1/generate", "", `{"model":"a","prompt":"hello","stream":false}`)
		try(200, "POST /api/v1/schedule/explain", "", `{"model":"a"}`)
		try(200, "PUT /api/v1/models/{model}/placement", "a", `{"replicas":"all"}`)
		try(200, "PUT /api/v1/models/{model}/placement", "a", `{"replicas":1,"nodes":["a"]}`)
		try(400, "PUT /api/v1/models/{model}/placement", "a", `{"replicas":"many"}`)
		try(200, "PATCH /api/v1/cluster/config", "", `{"name":"gateway.queue.max","value":"32k"}`)
		try(200, "GET /api/v1/cluster/config", "", "")
		try(200, "POST /api/v1/restore?dry_run=true", "", try(200, "POST /api/v1/backup", "", "").Raw)
		try(200, "POST /api/v1/cluster/leader", "", `{"node":"a"}`)
		try(200, "POST /api/v1/nodes/{node}/drain", "b", "")
		try(200, "POST /api/v1/nodes/{node}/undrain", "b", "")
		try(200, "POST /api/v1/nodes/{node}/rename", "b", `{"name":"b"}`)
		try(409, "POST /api/v1/nodes/{node}/rename", "b", `{"name":"a"}`)
		try(409, "POST /api/v1/nodes/{node}/drain", "a", "")
		try(200, "GET /api/v1/requests?recent=true", "", "")
		for pattern, o := range operations { // also routes that are added later
			switch {
			case !strings.HasPrefix(pattern, "GET ") || !o.Get("responses.200.content.application/json").Exists():
			case strings.Contains(pattern, "{id}"):
				try(404, pattern, "none", "")
			default:
				try(200, pattern, "a", "")
			}
		}
		try(204, "DELETE /api/v1/nodes/{node}", "b", "")
		try(204, "DELETE /api/v1/users/{user}", "alice", "")
		try(401, "GET /api/v1/keys", "", "")
	})
}

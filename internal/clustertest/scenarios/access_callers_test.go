package scenarios

import (
	"io"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/netx/memnet"
)

// This file has the callers of the table in access_routes_test.go.

// kinds is a set of kinds of caller.
type kinds uint

const (
	nodeOwner      kinds = 1 << iota // has the secret of the node's own commands
	localAccount                     // has no key, and calls a node on its machine that is not exposed
	stranger                         // has no key, and calls an exposed node from its machine, a container or the LAN
	localOnPort                      // calls port 11434 on its machine
	remoteOnPort                     // calls an open port 11434 from a container or the LAN
	viewerKey                        // has a key with that role
	userKey                          // likewise
	operatorKey                      // likewise
	adminKey                         // likewise
	oneModelKey                      // has an operator's key for the model m
	invalidKey                       // has an admin's key that was revoked, has expired, or is from a cluster that the node has left
	foreignWebPage                   // runs in a browser on the node's machine
)

// caller sends requests to one port of one node.
type caller struct {
	name    string
	kind    kinds
	refusal int // the status of its refused requests
	from    *memnet.Host
	url     string
	header  []string // alternating names and values
}

// startCallers starts a cluster whose nodes all have the model m, and returns every kind of caller.
func startCallers(t *testing.T, c *clustertest.Cluster) []caller {
	pc := c.Add(listensOn(t, "127.0.0.1", closedPort))
	server := c.Add(listensOn(t, "0.0.0.0", exposedPort))
	left := c.Add(listensOn(t, "0.0.0.0", exposedPort))
	c.AwaitSettled()

	bearer := func(secret string) []string { return []string{"Authorization", "Bearer " + secret} }
	key := func(user, rights string) []string {
		created := expect(t, 201, pc.Ask("POST", "/api/v1/keys", `{"user":"`+user+`",`+rights+`}`))
		return bearer(gjson.Get(created.Body, "key").Str)
	}
	admin := key("admin", `"role":"admin"`)
	revoked := key("gone", `"role":"admin"`)
	expired := key("late", `"role":"admin","expires":"1m"`)
	time.Sleep(time.Minute)
	if r := pc.Ask("DELETE", "/api/v1/users/gone", ""); r.Status/100 != 2 {
		t.Fatalf("remove a user: got %v, want success", r)
	}
	if r := left.Ask("POST", "/api/v1/cluster/leave", `{}`); r.Status/100 != 2 {
		t.Fatalf("leave: got %v, want success", r)
	}

	device := c.Net.AddHost("device")
	container := c.Net.AddHost("container", netip.MustParseAddr("172.17.0.2"))
	const localPort = "http://127.0.0.1:" + takenPort
	openPort := "http://" + server.Host.IP().String() + ":" + takenPort
	exposed := server.URLFromOutside()
	page := []string{"Origin", "https://evil.example", "Sec-Fetch-Site", "cross-site", "User-Agent", "Mozilla/5.0"}

	callers := []caller{
		{"the owner", nodeOwner, 403, pc.Host, pc.URL(), bearer(pc.Secret())},
		{"the owner of an exposed node", nodeOwner, 403, server.Host, server.URL(), bearer(server.Secret())},
		{"another account", localAccount, 401, pc.Host, pc.URL(), nil},
		{"another account with a placeholder for a key", localAccount, 401, pc.Host, pc.URL(), bearer("sk-ollama")},
		{"another account on an exposed node", stranger, 401, server.Host, server.URL(), nil},
		{"another account on port 11434", localOnPort, 404, pc.Host, localPort, nil},
		{"a container", stranger, 401, container, exposed, nil},
		{"a container on port 11434", remoteOnPort, 404, container, openPort, nil},
		{"a LAN device", stranger, 401, device, exposed, nil},
		{"a LAN device on port 11434", remoteOnPort, 404, device, openPort, nil},
		{"a LAN device with an admin's key on port 11434", remoteOnPort, 404, device, openPort, admin},
		{"a revoked key", invalidKey, 401, device, exposed, revoked},
		{"a revoked key where none is needed", invalidKey, 401, pc.Host, pc.URL(), revoked},
		{"an expired key", invalidKey, 401, device, exposed, expired},
		{"a key of a cluster that the node has left", invalidKey, 401, device, left.URLFromOutside(), admin},
		{"a foreign web page", foreignWebPage, 403, pc.Host, pc.URL(), page},
		{"a foreign web page on an exposed node", foreignWebPage, 403, server.Host, server.URL(), page},
		{"a foreign web page on port 11434", foreignWebPage, 403, pc.Host, localPort, page},
	}

	// A key has the same rights where none is needed, and in the header of Anthropic's clients.
	for _, k := range []caller{
		{name: "a viewer", kind: viewerKey, header: key("viewer", `"role":"viewer"`)},
		{name: "a user", kind: userKey, header: key("user", `"role":"user"`)},
		{name: "an operator", kind: operatorKey, header: key("operator", `"role":"operator"`)},
		{name: "an admin", kind: adminKey, header: admin},
		{name: "a key for one model", kind: oneModelKey, header: key("one", `"role":"operator","models":["m"]`)},
	} {
		asAnthropic := []string{"X-Api-Key", strings.TrimPrefix(k.header[1], "Bearer ")}
		callers = append(callers,
			caller{k.name + " on the LAN", k.kind, 403, device, exposed, k.header},
			caller{k.name + " on the node's machine", k.kind, 403, pc.Host, pc.URL(), asAnthropic})
	}
	return callers
}

// The nodes' ports. takenPort stands for 11434, which the fake engine has.
const (
	closedPort  = "11435"
	exposedPort = "21435"
	takenPort   = "11400"
)

// isExposed reports whether the caller uses the own port of an exposed node.
func (who caller) isExposed() bool { return strings.HasSuffix(who.url, exposedPort) }

// listensOn has a node listen on an address with its own port and with Ollama's. Its Ollama has all of Ollama's routes.
func listensOn(t *testing.T, ip, port string) clustertest.Option {
	lackedByFake := []string{
		"/api/new", "/api/codex/models", "/metrics", "/api/embeddings", "/api/blobs/unknown-digest",
		"/api/experimental/web_search", "/api/experimental/web_fetch", "/v1/systemone", "/v1/responses/compact",
	}

	return func(s *clustertest.Setup) {
		s.Config.API.Listen = ip + ":" + port
		s.Config.API.OllamaListen = ip + ":" + takenPort
		s.Config.Models.Mirror = "http://no-registry.test"
		s.WrapEngine = func(engine http.Handler) http.Handler {
			return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				// Port 11434 passes requests for /metrics on as they are.
				credentials := r.Header.Get("Authorization") + r.Header.Get("X-Api-Key")
				if strings.Contains(credentials, cluster.KeyPrefix) && r.URL.Path != "/metrics" {
					t.Errorf("%s: the engine got an API key, want none", r.URL.Path)
				}
				if !slices.Contains(lackedByFake, r.URL.Path) {
					engine.ServeHTTP(w, r)
				}
			})
		}
	}
}

// send returns the status and the body of a response.
func (who caller) send(t *testing.T, c *clustertest.Cluster, method, path, body string) (int, string) {
	request, _ := http.NewRequest(method, who.url+path, strings.NewReader(body))
	request.Header.Set("Content-Type", "application/json")
	for field := range slices.Chunk(who.header, 2) {
		request.Header.Set(field[0], field[1])
	}

	response, err := c.HTTPFrom(who.from).Do(request)
	if err != nil {
		t.Fatalf("%s %s by %s: %v", method, path, who.name, err)
	}
	defer response.Body.Close()
	text, _ := io.ReadAll(response.Body)

	// An address that has sent many invalid keys is refused with another status.
	if response.StatusCode == http.StatusTooManyRequests && who.refusal == http.StatusUnauthorized {
		return who.refusal, string(text)
	}
	return response.StatusCode, string(text)
}

package node_test

import (
	"net/http"
	"strings"
	"testing"

	"github.com/ollamamax/ollamamax/internal/access"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/config"
)

// readEverything returns the responses of all routes that GET can read, by pattern. It puts "a" into the paths.
func readEverything(t *testing.T, n *clustertest.Node, key string) map[string]string {
	t.Helper()
	texts := map[string]string{}
	for pattern := range access.Permissions {
		path := strings.TrimPrefix(pattern, "GET ")
		if !strings.HasPrefix(path, "/") || path == "/" {
			continue
		}
		if before, _, ok := strings.Cut(path, "{"); ok {
			path = before + "a"
		}
		_, texts[pattern] = call(t, n, "GET", path+"?recent&all", key, nil)
	}
	return texts
}

func TestAKeyForSomeModelsSeesNoOtherOnAnyRoute(t *testing.T) {
	t.Parallel()
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		a, b := c.Add(keysRequired, ownModel), c.Add(keysRequired, ownModel)
		key := cluster.NewSecret()
		createKey(t, a, cluster.Key{
			User: "ann", Role: cluster.RoleAdministrator, Kind: cluster.SecretKey, Hash: cluster.HashSecret(key), Models: []string{"a"},
		})
		c.AwaitWithin(toSpread, "both models", func() bool { return len(a.View().Replicas("a")) == 1 && len(a.View().Replicas("b")) == 1 })
		if status, text := call(t, a, "POST", "/api/generate", a.Secret(), map[string]any{"model": "b:latest", "prompt": "x"}); status != 200 {
			t.Fatalf("a prompt for %s: %d %s", b.Name, status, text)
		}
		texts := readEverything(t, a, key)
		for pattern, text := range texts {
			if strings.Contains(text, "b:latest") {
				t.Errorf("%s: %s", pattern, text)
			}
		}
		if text := texts["GET /api/v1/nodes"]; !strings.Contains(text, `"a:latest"`) {
			t.Errorf("her own model is missing: %s", text)
		}
		if status, text := call(t, a, "POST", "/api/v1/keys", key, map[string]any{"user": "ann"}); status != http.StatusForbidden {
			t.Errorf("a key for all models: %d %s", status, text)
		}
	})
}

func TestNoRouteShowsASecret(t *testing.T) {
	t.Parallel()
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		const password = "hunter2"
		n := c.Add(func(s *clustertest.Setup) {
			s.WrapEngine = func(http.Handler) http.Handler {
				return http.HandlerFunc(func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) })
			}
			s.Config.Engine.URL = strings.Replace(s.Config.Engine.URL, "//", "//me:"+password+"@", 1)
			s.Config.Fault.Webhook = s.Config.Engine.URL + "/" + password + "?key=" + password
		})
		c.AwaitWithin(toSpread, "the engine's error", func() bool { return n.View().SelfNode().Engine.Why != "" })

		token := tokenOf(t, n).Text()
		call(t, n, "DELETE", "/api/v1/tokens/"+token, n.Secret(), nil) // users take the text for the id
		call(t, n, "DELETE", "/api/v1/keys/"+n.Secret(), n.Secret(), nil)
		texts := readEverything(t, n, n.Secret())
		_, texts["a prompt"] = call(t, n, "POST", "/api/generate", "", map[string]any{"model": "a", "prompt": "x"})
		_, texts["a backup"] = call(t, n, "POST", "/api/v1/backup", n.Secret(), nil)
		for pattern, text := range texts {
			if strings.Contains(text, password) || strings.Contains(text, token[:100]) || strings.Contains(text, n.Secret()) {
				t.Errorf("%s: %s", pattern, text)
			}
		}
		if text := texts["GET /api/v1/audit"]; !strings.Contains(text, "DELETE /api/v1/tokens/") {
			t.Errorf("the audit lacks the attempt: %s", text)
		}
	})
}

func TestTheSettingThatARefusalNamesLetsAProgramIn(t *testing.T) {
	t.Parallel()
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		for mode, want := range map[string]int{config.AccessAuto: http.StatusUnauthorized, config.AccessTrusted: http.StatusOK} {
			n := c.Add(alone, func(s *clustertest.Setup) { s.Config.Access.Mode = mode })
			if status, text := call(t, n, "POST", "/api/v1/nodes/"+n.Name+"/undrain", "", nil); status != http.StatusOK {
				t.Errorf("%s, an operator's route: %d %s", mode, status, text)
			}
			status, text := call(t, n, "GET", "/api/v1/tokens", "", nil)
			if status != want || status != http.StatusOK && !strings.Contains(text, "access.mode: "+config.AccessTrusted) {
				t.Errorf("%s, an administrator's route: %d %s", mode, status, text)
			}
		}
	})
}

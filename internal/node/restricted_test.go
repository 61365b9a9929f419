package node

import (
	"context"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/access"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/config"
)

// readEverything returns the responses of all routes that GET can read, by pattern. It puts "a" into the paths.
func readEverything(t *testing.T, n *Node, key string) map[string]string {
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
	defer http.DefaultClient.CloseIdleConnections()
	a := closed(t, "a", "")
	b := closed(t, "b", newToken(t, a, time.Hour).Text())
	key := cluster.NewSecret()
	if err := a.member.Apply(t.Context(), cluster.Command{At: time.Now(), CreateKey: &cluster.CreateKey{Key: cluster.Key{
		User: "ann", Role: cluster.Administrator, Kind: cluster.SecretKey, Hash: cluster.HashSecret(key), Models: []string{"a"},
	}}}); err != nil {
		t.Fatal(err)
	}
	until(t, "both models", func() bool { return len(a.View().Replicas("a")) == 1 && len(a.View().Replicas("b")) == 1 })
	if status, text := call(t, a, "POST", "/api/generate", a.secret, map[string]any{"model": "b:latest", "prompt": "x"}); status != 200 {
		t.Fatalf("a prompt for %s: %d %s", b.cfg.Node.Name, status, text)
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
}

func TestNoRouteShowsASecret(t *testing.T) {
	defer http.DefaultClient.CloseIdleConnections()
	const password = "hunter2"
	broken := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }))
	defer broken.Close()
	cfg := testConfig(t.TempDir(), "a", "")
	cfg.Engine.URL = strings.Replace(broken.URL, "//", "//me:"+password+"@", 1)
	cfg.Fault.Webhook = cfg.Engine.URL + "/" + password + "?key=" + password
	n, err := Open(t.Context(), cfg, "test", slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	ctx, stop := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- n.Run(ctx) }()
	defer func() { stop(); <-done }()
	until(t, "the engine's error", func() bool { return n.View().SelfNode().Engine.Why != "" })

	token := newToken(t, n, time.Hour).Text()
	call(t, n, "DELETE", "/api/v1/tokens/"+token, n.secret, nil) // people take the text for the id
	call(t, n, "DELETE", "/api/v1/keys/"+n.secret, n.secret, nil)
	texts := readEverything(t, n, n.secret)
	_, texts["a prompt"] = call(t, n, "POST", "/api/generate", "", map[string]any{"model": "a", "prompt": "x"})
	_, texts["a backup"] = call(t, n, "POST", "/api/v1/backup", n.secret, nil)
	for pattern, text := range texts {
		if strings.Contains(text, password) || strings.Contains(text, token[:100]) || strings.Contains(text, n.secret) {
			t.Errorf("%s: %s", pattern, text)
		}
	}
	if text := texts["GET /api/v1/audit"]; !strings.Contains(text, "DELETE /api/v1/tokens/") {
		t.Errorf("the audit lacks the attempt: %s", text)
	}
}

func TestTheSettingThatARefusalNamesLetsAProgramIn(t *testing.T) {
	defer http.DefaultClient.CloseIdleConnections()
	for mode, want := range map[string]int{config.AccessAuto: http.StatusUnauthorized, config.AccessTrusted: http.StatusOK} {
		cfg := testConfig(t.TempDir(), "a", "")
		cfg.Access.Mode = mode
		n, _ := openWith(t, cfg, slog.DiscardHandler)
		if status, text := call(t, n, "POST", "/api/v1/nodes/a/undrain", "", nil); status != http.StatusOK {
			t.Errorf("%s, an operator's route: %d %s", mode, status, text)
		}
		status, text := call(t, n, "GET", "/api/v1/tokens", "", nil)
		if status != want || status != http.StatusOK && !strings.Contains(text, "access.mode: "+config.AccessTrusted) {
			t.Errorf("%s, an administrator's route: %d %s", mode, status, text)
		}
	}
}

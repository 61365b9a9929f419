package e2e

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
	"github.com/ollamamax/ollamamax/internal/models/registrytest"
)

// The nodes reach the mock registry as their proxy, so that a model can have a name at hf.co.
func TestUpdateReachesRealOllamasAlsoUnderAHuggingFaceName(t *testing.T) {
	testenv.Tier(t, "e2e", "figures")
	t.Parallel()
	const name, path = "hf.co/someone/Model-GGUF:Q4_K_M", "hf.co%2Fsomeone%2FModel-GGUF:Q4_K_M"
	first, _, _ := upstreamOf(t, "someone/Model-GGUF:Q4_K_M", "noise.gguf")
	second, _, latest := upstreamOf(t, "someone/Model-GGUF:Q4_K_M", "sentence.gguf")
	registry := &switchable{}
	registry.Store(first)
	proxy := httptest.NewServer(registry)
	t.Cleanup(proxy.Close)
	members := []*member{realMember(t, "a"), realMember(t, "b")}
	for _, m := range members {
		m.models = "replicas: 2"
		m.env = append(m.env, "HTTP_PROXY="+proxy.URL, "HTTPS_PROXY="+proxy.URL)
	}
	c := form(t, members...)
	if out, err := runOllama(t, c[0], "pull", "--insecure", name); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	want := func(status int, part string, args ...string) {
		t.Helper()
		if text, code := run(t, append(args, "--api", c[1].url)...); code != status || !strings.Contains(text, part) {
			t.Fatalf("%v: status %d, want %d and %q:\n%s", args, code, status, part, text)
		}
	}
	eventually(t, "the second replica", func() bool { return len(heldBy(t, c[1], path)) == 2 })
	want(0, "current", "update", "--check")

	registry.Store(second)
	want(0, "outdated on a, b", "update", "--check")
	weights := latest.Blobs[0]
	if sent := second.Sent(weights.Digest); sent > 0 {
		t.Errorf("the check has downloaded %d bytes of the weights", sent)
	}
	want(0, "updated", "update")
	updated := time.Now()
	eventually(t, "both Ollamas have the new version", func() bool {
		held := heldBy(t, c[1], path)
		return held["a"] == latest.Model && held["b"] == latest.Model
	})
	checkFigure(t, "announcing the new version, without a periodic scan,", time.Since(updated), 10*time.Second)
	if sent := second.Sent(weights.Digest); sent != weights.Size {
		t.Errorf("the registry has sent %d bytes of the weights, which have %d", sent, weights.Size)
	}
	if out, err := runOllama(t, c[1], "run", name, "Hello"); err != nil {
		t.Errorf("%v: %s", err, out)
	}
	want(0, "current", "update")
}

// switchable is a registry whose tags change.
type switchable struct {
	atomic.Pointer[registrytest.Registry]
}

func (s *switchable) ServeHTTP(w http.ResponseWriter, r *http.Request) { s.Load().ServeHTTP(w, r) }

package e2e

import (
	"encoding/json"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

func TestTheOllamaCommandWorksThroughEveryNode(t *testing.T) {
	testenv.Tier(t, "e2e")
	t.Parallel()
	c := form(t, realMember(t, "a"), realMember(t, "b"), realMember(t, "c"))
	for _, m := range c {
		exerciseCommand(t, m.url)
	}
	// One node holds the model. All nodes return the same text.
	create(t, c[1].url, "noise", filepath.Join(engineDir(t), "noise.gguf"))
	var texts []string
	for _, m := range c {
		eventually(t, m.name+" knows the model", func() bool {
			_, text := ask(t, "GET", m.url+"/api/tags", "")
			return strings.Contains(text, "noise")
		})
		code, node, text := generate(t, m, "noise", "The sea")
		if code != 200 || node != "b" {
			t.Fatalf("%s: %d from %s: %s", m.name, code, node, text)
		}
		var r struct{ Response string }
		if err := json.Unmarshal([]byte(text), &r); err != nil {
			t.Fatal(err)
		}
		texts = append(texts, r.Response)
	}
	if texts[0] != texts[1] || texts[1] != texts[2] || texts[0] == "" {
		t.Errorf("%q", texts)
	}
}

func TestAGatewayWithoutAnEngineMakesAndPullsModelsOnOneOfTheOthers(t *testing.T) {
	testenv.Tier(t, "e2e")
	t.Parallel()
	dir := engineDir(t)
	bare := &member{name: "bare", dataDir: filepath.Join(t.TempDir(), "bare"), args: []string{"--engine", "none"}}
	a, b := realMember(t, "a"), realMember(t, "b")
	_, mirror, far := upstreamOf(t, "far:v1", "noise.gguf")
	for _, m := range []*member{a, b, bare} {
		m.models = "replicas: 1, mirror: " + strconv.Quote(mirror)
	}
	form(t, a, b)
	bare.start(t, "--join", newToken(t, a))
	bare.up(t)
	if out, err := runOllama(t, bare, "pull", "far:v1"); err != nil || !strings.Contains(out, "success") {
		t.Errorf("pull: %v: %s", err, out)
	}
	if held := heldBy(t, bare, "far:v1"); len(held) != 1 || held["a"]+held["b"] != far.Model {
		t.Errorf("what was pulled is held by %v", held)
	}
	if code, node, text := generate(t, bare, "far:v1", "Hello"); code != 200 || node != "a" && node != "b" {
		t.Errorf("a prompt for what was pulled: %d from %q: %s", code, node, text)
	}
	exerciseCommand(t, bare.url)
	create(t, bare.url, "noise", filepath.Join(dir, "noise.gguf")) // its blob and its create find one engine
	_, text := ask(t, "GET", bare.url+"/api/v1/models/noise", "")
	if held, desired := gjson.Get(text, "replicas.#").Int(), gjson.Get(text, "wanted.digest").Str; held != 1 || desired == "" {
		t.Errorf("held by one node and wanted of it, as the node that was asked sees it at once: %s", text)
	}
	for path, want := range map[string]string{"/api/pull": "pulling manifest", "/api/push": "retrieving manifest"} {
		// There is no registry at this address. The error comes from the engine, in its stream.
		if code, text := ask(t, "POST", bare.url+path, `{"model":"127.0.0.1:1/me/noise","insecure":true}`); code != 200 || !strings.Contains(text, want) {
			t.Errorf("%s: %d %s", path, code, text)
		}
	}
	_, want := ask(t, "GET", a.url+"/api/version", "")
	if code, text := ask(t, "GET", bare.url+"/api/version", ""); code != 200 || text != want {
		t.Errorf("version: %d %s, not %s", code, text, want)
	}
}

package e2e

import (
	"encoding/json"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/api"
)

func TestAnyNodeAnswersAnyPrompt(t *testing.T) {
	t.Parallel()
	c := form(t, fakeMember(t, "a", "all", "at-a"), fakeMember(t, "b", "all", "at-b"), fakeMember(t, "c", "all", "at-c"))
	for _, m := range c {
		for _, at := range []string{"a", "b", "c"} {
			code, node, text := generate(t, m, "at-"+at, "hello")
			if code != 200 || node != at {
				t.Errorf("%s asked for at-%s: %d from %q: %s", m.name, at, code, node, text)
			}
		}
		if code, _, text := generate(t, m, "nowhere", "hello"); code != 404 || text != `{"error":"model 'nowhere' not found"}` {
			t.Errorf("%s asked for a model that nobody has: %d %s", m.name, code, text)
		}
		_, text := ask(t, "GET", m.url+"/api/tags", "")
		for _, model := range []string{"all:latest", "at-a:latest", "at-b:latest", "at-c:latest"} {
			if n := strings.Count(text, `"name":"`+model+`"`); n != 1 {
				t.Errorf("%s lists %s %d times: %s", m.name, model, n, text)
			}
		}
		if _, text := ask(t, "GET", m.url+"/v1/models", ""); strings.Count(text, `"id"`) != 4 {
			t.Errorf("%s: /v1/models: %s", m.name, text)
		}
		eventually(t, 30*time.Second, "ps lists what is loaded anywhere", func() bool {
			_, text := ask(t, "GET", m.url+"/api/ps", "")
			return strings.Contains(text, "at-a") && strings.Contains(text, "at-b") && strings.Contains(text, "at-c")
		})
		if code, text := ask(t, "POST", m.url+"/api/show", `{"model":"AT-B"}`); code != 200 {
			t.Errorf("%s: show: %d %s", m.name, code, text)
		}
		if code, text := ask(t, "GET", m.url+"/v1/models/at-c", ""); code != 200 {
			t.Errorf("%s: /v1/models/at-c: %d %s", m.name, code, text)
		}
	}
	// If all nodes have a model loaded, all answer requests for it.
	for _, m := range c {
		ask(t, "POST", m.engine+"/api/generate", `{"model":"all","prompt":"load","stream":false}`)
	}
	eventually(t, 30*time.Second, "all have it loaded", func() bool {
		_, text := ask(t, "GET", c[0].url+"/api/v1/models/all", "")
		return strings.Count(text, `"loaded":true`) == 3
	})
	served := map[string]int{}
	i := 0
	eventually(t, 20*time.Second, "all three serve", func() bool {
		_, node, _ := generate(t, c[i%3], "all", fmt.Sprint(i))
		served[node]++
		i++
		return len(served) == 3
	})
}

func TestACopyIsMadeOnOneMachineAndADeletionKeepsWhatOthersHave(t *testing.T) {
	t.Parallel()
	c := form(t, fakeMember(t, "a", "m"), fakeMember(t, "b", "m", "taken"), fakeMember(t, "c"))
	// The asked node shows the change at once, the others after its next heartbeat.
	heldAt := func(asked *member, model string) string {
		nodes := slices.Sorted(maps.Keys(heldBy(t, asked, model)))
		return strings.Join(nodes, "")
	}
	held := func(model string) string { return heldAt(c[2], model) }
	if code, text := ask(t, "POST", c[1].url+"/api/copy", `{"source":"m","destination":"m2"}`); code != 200 || text != "" {
		t.Fatalf("copy: %d %s", code, text)
	}
	eventually(t, 10*time.Second, "the copy is on the asked machine alone", func() bool { return held("m2") == "b" })
	// The asked node does not hold the model. Another node makes the copy, but not the node that has a model of the new name.
	if code, text := ask(t, "POST", c[2].url+"/api/copy", `{"source":"m","destination":"taken"}`); code != 200 {
		t.Fatalf("copy: %d %s", code, text)
	}
	if got := held("taken"); got != "ab" {
		t.Errorf("at once after the copy it is on %s", got)
	}
	// The client may delete the copy that it made, and no other.
	if code, text := ask(t, "DELETE", c[2].url+"/api/delete", `{"model":"taken"}`); code != 200 || text != `{"kept":["b"]}` {
		t.Errorf("delete: %d %s", code, text)
	}
	if got := held("taken"); got != "b" {
		t.Errorf("after the deletion it is on %s", got)
	}
	if code, text := ask(t, "DELETE", c[2].url+"/api/delete", `{"model":"m"}`); code != 409 || text != `{"error":"model 'm' exists only on a, b, where a user added it: delete it there"}` {
		t.Errorf("delete what others have: %d %s", code, text)
	}
	if text, code := run(t, "rm", "m", "--api", c[0].url); code != 0 || !strings.Contains(text, "removed m\nThe replica on b stays: it was added by a user.") {
		t.Errorf("rm: %d %s", code, text)
	}
	if got := heldAt(c[0], "m"); got != "b" {
		t.Errorf("after rm it is on %s", got)
	}
	eventually(t, 10*time.Second, "the others see the deletion", func() bool { return held("m") == "b" })
	if code, text := ask(t, "DELETE", c[0].url+"/api/delete", `{"model":"nowhere"}`); code != 404 || text != `{"error":"model 'nowhere' not found"}` {
		t.Errorf("delete of a model that nobody has: %d %s", code, text)
	}
	// An engine that cannot delete is an error.
	fault(t, c[1], `{"kind":"error500","path":"/api/delete"}`)
	if code, text := ask(t, "DELETE", c[1].url+"/api/delete", `{"model":"m"}`); code < 500 || !strings.Contains(text, "the engine responded to /api/delete") {
		t.Errorf("delete that fails: %d %s", code, text)
	}
}

func TestReplicasThatDifferInDigestAreShown(t *testing.T) {
	t.Parallel()
	c := form(t, fakeMember(t, "a", "m,"+strings.Repeat("a", 64)), fakeMember(t, "b", "m,"+strings.Repeat("b", 64)))
	for _, m := range c {
		_, text := ask(t, "GET", m.url+"/api/v1/models", "")
		var list api.Models
		if err := json.Unmarshal([]byte(text), &list); err != nil {
			t.Fatal(err)
		}
		if len(list.Models) != 1 || !list.Models[0].Conflict || len(list.Models[0].Replicas) != 2 {
			t.Errorf("%s: %s", m.name, text)
		}
		// The asked node lists and uses its own model.
		_, tags := ask(t, "GET", m.url+"/api/tags", "")
		if !strings.Contains(tags, strings.Repeat(m.name, 64)) || strings.Count(tags, `"name"`) != 1 {
			t.Errorf("%s lists %s", m.name, tags)
		}
		for i := range 10 {
			if _, node, _ := generate(t, m, "m", fmt.Sprint(i)); node != m.name {
				t.Errorf("%s had its request served by %s, which holds another model of that name", m.name, node)
			}
		}
	}
}

func TestTheOllamaCommandWorksThroughEveryNode(t *testing.T) {
	t.Parallel()
	c := form(t, realMember(t, "a"), realMember(t, "b"), realMember(t, "c"))
	for _, m := range c {
		exerciseCommand(t, m.url)
	}
	// One node holds the model. All nodes return the same text.
	create(t, c[1].url, "noise", filepath.Join(engineDir(t), "noise.gguf"))
	var texts []string
	for _, m := range c {
		eventually(t, 30*time.Second, m.name+" knows the model", func() bool {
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
	if held, wanted := gjson.Get(text, "replicas.#").Int(), gjson.Get(text, "wanted.digest").Str; held != 1 || wanted == "" {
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

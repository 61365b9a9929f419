package gateway

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/cluster/abilitytest"
)

// resolving is a scheduler with aliases whose models are all available.
type resolving struct {
	inOrder
	aliases map[string][]string
}

func (r resolving) Resolve(name string) []string {
	return r.aliases[strings.TrimSuffix(name, ":latest")]
}

// aliasGateway returns a gateway whose Ollama has m and n, and whose added engine has served. It also returns what the engines got.
func aliasGateway(t *testing.T) (http.Handler, *[]string) {
	t.Helper()
	nodes, sent := testNodes("a"), new([]string)
	for i, m := range nodes[0].Models {
		nodes[0].Models[i].Tags = fmt.Appendf(nil, `{"name":%q,"model":%[1]q,"digest":%q}`, m.Name, m.Digest)
		nodes[0].Models[i].V1 = fmt.Appendf(nil, `{"id":%q}`, m.Name)
	}
	nodes[0].OtherEngines = []cluster.EngineState{{
		Engine: &cluster.Engine{Name: "vllm", Kind: cluster.OpenAI, Abilities: abilitytest.Of(cluster.OpenAI), Condition: cluster.EngineReady, Routes: []string{"/v1/chat/completions"}},
		Models: []cluster.Model{{Name: "served", Context: 777, V1: json.RawMessage(`{"id":"served"}`)}},
	}}
	aliases := map[string][]string{"chat": {"m", "n"}, "code": {"n"}, "fast": {"served", "m"}, "gone": {"missing"}}
	g := newGateway(t, resolving{nodes, aliases}, nodes, func(_ string, r *http.Request) (*http.Response, error) {
		body, err := io.ReadAll(r.Body)
		*sent = append(*sent, r.URL.Path+" "+gjson.GetBytes(body, "model").Str)
		return respond(200, "{}"), err
	})
	g.deps.Aliases = func() map[string][]string { return aliases }
	mux := http.NewServeMux()
	g.Register(mux)
	return mux, sent
}

func TestARestrictedKeySeesOnlyItsOwnAliasesAndPullsNoOtherModel(t *testing.T) {
	h, sent := aliasGateway(t)
	h = as(cluster.Caller{User: "ann", Models: []string{"chat", "gone"}}, h)
	if got := gjson.Get(do(h, "GET", "/api/tags", "").Body.String(), "models.#.[name,model]").Raw; got != `[["chat:latest","chat:latest"]]` {
		t.Errorf("/api/tags has %s", got)
	}
	if got := gjson.Get(do(h, "GET", "/v1/models", "").Body.String(), "data").Raw; got != `[{"id":"chat"}]` {
		t.Errorf("/v1/models has %s", got)
	}
	for name, status := range map[string]int{"chat": 200, "code": 403, "gone": 404} {
		described, pulled := do(h, "GET", "/v1/models/"+name, ""), do(h, "POST", "/api/pull", `{"model":"`+name+`"}`)
		if described.Code != status || pulled.Code != status || strings.Contains(described.Body.String()+pulled.Body.String(), "missing") {
			t.Errorf("%s: described with %d %s, pulled with %d %s", name, described.Code, described.Body, pulled.Code, pulled.Body)
		}
	}
	if len(*sent) > 0 {
		t.Errorf("the engine got %q", *sent)
	}
}

func TestAnAliasOfAnAddedEnginesModelIsShownAsThatAndPullsNothing(t *testing.T) {
	h, sent := aliasGateway(t)
	if w := do(h, "POST", "/api/show", `{"model":"fast"}`); !strings.Contains(w.Body.String(), "777") {
		t.Errorf("shown is %d %s", w.Code, w.Body)
	}
	if w := do(h, "POST", "/api/pull", `{"model":"fast"}`); w.Code != 200 || !strings.HasSuffix(w.Body.String(), `{"status":"success"}`+"\n") {
		t.Errorf("the pull gave %d %s", w.Code, w.Body)
	}
	do(h, "POST", "/api/pull", `{"model":"gone"}`) // outside a cluster, the engine pulls
	if got := strings.Join(*sent, ","); got != "/api/pull missing" {
		t.Errorf("the engine got %q", got)
	}
}

// A cluster that has this one as its fallback provider asks for the digest that it has seen in the list.
func TestAnAliasCanBeAskedForWithItsListedDigest(t *testing.T) {
	h, _ := aliasGateway(t)
	tags := do(h, "GET", "/api/tags", "").Body.String()
	for listed, status := range map[string]int{"chat:latest": 200, "m": 200, "code:latest": 404} {
		digest := gjson.Get(tags, `models.#(name=="`+listed+`").digest`).Str
		w := do(h, "POST", "/api/embed", `{"model":"chat","input":"x"}`, cluster.DigestHeader, digest)
		if digest == "" || w.Code != status {
			t.Errorf("with the digest %q of %s: %d %s", digest, listed, w.Code, w.Body)
		}
	}
}

func TestAnAliasGivesARestrictedKeyNoModelToPullOrPlace(t *testing.T) {
	nodes, aliases := testNodes("a"), map[string][]string{"chat": {"m"}, "gone": {"missing"}}
	g := newGateway(t, resolving{nodes, aliases}, nodes, nil)
	g.deps.Aliases = func() map[string][]string { return aliases }
	ann := cluster.Caller{User: "ann", Models: []string{"chat", "gone"}}

	for name := range aliases {
		toPull, err := g.ModelToPull(ann, name)
		toPlace := g.ModelToPlace(ann, name)
		if toPull != "" || toPlace != "" || strings.Contains(fmt.Sprint(err), "missing") {
			t.Errorf("%s: got %q to pull (%v) and %q to place, want no model's name", name, toPull, err, toPlace)
		}
	}
}

package gateway

import (
	"encoding/json"
	"net/http"
	"slices"
	"testing"

	ollama "github.com/ollama/ollama/api"
	"github.com/ollama/ollama/types/model"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/cluster/abilitytest"
	"github.com/ollamamax/ollamamax/internal/dialect"
)

func TestOllamasListsHaveTheModelsOfOtherEngines(t *testing.T) {
	nodes := testNodes("a", "b", "c")
	for i, has := range []string{dialect.ChatCompletionsRoute, dialect.EmbeddingsRoute, "/v1/audio/speech"} {
		name := []string{"Org/Chat", "embedder:v1", "voice"}[i]
		nodes[i].Engine = &cluster.Engine{Kind: cluster.OpenAI, Abilities: abilitytest.Of(cluster.OpenAI), Condition: cluster.EngineReady, Version: "b1", Routes: []string{has}}
		nodes[i].Models = []cluster.Model{{Name: name, Size: 5, Vision: true, V1: []byte(`{"meta":{"n_params":7000000000}}`)}}
		nodes[i].Loaded = []cluster.Loaded{{Name: name, ContextLength: 8192}}
	}
	h := gatewayOf(t, byRoute{nodes}, nodes, func(string, *http.Request) (*http.Response, error) { return refusedDial(nil) })
	get := func(method, path, body string, into any) {
		t.Helper()
		got := do(h, method, path, body)
		if err := json.Unmarshal(got.Body.Bytes(), into); err != nil || got.Code != http.StatusOK {
			t.Fatalf("%s: %d %s: %v", path, got.Code, got.Body, err)
		}
	}
	var tags ollama.ListResponse
	get("GET", "/api/tags", "", &tags)
	if m := tags.Models; len(m) != 2 || m[0].Name != "Org/Chat:latest" || m[1].Model != "embedder:v1" ||
		len(m[0].Digest) != 64 || m[0].Digest == m[1].Digest || m[0].Details.ParameterSize != "7B" {
		t.Fatalf("tags: %+v", m)
	}
	var ps ollama.ProcessResponse
	get("GET", "/api/ps", "", &ps)
	if m := ps.Models; len(m) != 2 || m[0].Name != "Org/Chat:latest" || m[0].Digest != tags.Models[0].Digest || m[0].ContextLength != 8192 {
		t.Errorf("ps: %+v", m)
	}
	for i, want := range [][]model.Capability{{"completion", "tools", "vision"}, {"embedding"}} {
		var shown ollama.ShowResponse
		get("POST", "/api/show", `{"name":"`+tags.Models[i].Name+`"}`, &shown)
		architecture, _ := shown.ModelInfo["general.architecture"].(string)
		if !slices.Equal(shown.Capabilities, want) || shown.ModelInfo[architecture+".context_length"] != 8192.0 {
			t.Errorf("show: %+v", shown)
		}
	}
	var version struct{ Version string }
	if get("GET", "/api/version", "", &version); version.Version != "0.40.0" {
		t.Errorf("version: %q", version.Version)
	}
}

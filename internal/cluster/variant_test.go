package cluster_test

import (
	"encoding/json"
	"fmt"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/cluster/abilitytest"
)

// The details of /api/tags, in the forms that Ollama writes.
const (
	ggufDetails = `{"parent_model":"","format":"gguf","family":"gptoss","parameter_size":"20.9B","runner":"llamacpp"}`
	mlxDetails  = `{"parent_model":"","format":"safetensors","family":"gpt_oss","parameter_size":"","runner":"mlx"}`
)

// holder returns a node whose Ollama has pulled q on that day.
func holder(t *testing.T, name, digest, details string, day int) *cluster.Node {
	t.Helper()
	var n cluster.Node
	text := fmt.Sprintf(`{"id":%q,"name":%[1]q,"condition":"alive","state":"active","engine":{"kind":"ollama","condition":"ready"},
		"models":[{"name":"q:latest","digest":%q,"modified_at":"2026-01-%02dT00:00:00Z","tags":{"details":%s}}]}`, name, digest, day, details)
	if err := json.Unmarshal([]byte(text), &n); err != nil {
		t.Fatal(err)
	}
	n.Engine.Abilities = abilitytest.Of(cluster.Ollama)
	n.Models[0].Runner = cluster.RunnerOf(n.Models[0].Tags)
	return &n
}

func viewOf(nodes ...*cluster.Node) *cluster.View {
	return cluster.NewView("asker", time.Time{}, nodes)
}

func TestWhichModelsOfOneNameAreVariants(t *testing.T) {
	for _, c := range []struct {
		name, mac, pc string
		want          bool
	}{
		{"MLX and GGUF", mlxDetails, ggufDetails, true},
		{"an Ollama before 0.40 tells only the format", `{"format":"safetensors","family":""}`, `{"format":"gguf","family":"qwen3"}`, true},
		{"published from a file", mlxDetails, `{"parent_model":"/Users/x/.ollama/models/blobs/sha256-1f","format":"gguf"}`, true},
		{"one runner", ggufDetails, ggufDetails, false},
		{"two versions in GGUF", `{"runner":"ggml"}`, ggufDetails, false},
		{"made from another model", mlxDetails, `{"parent_model":"gpt-oss:20b","format":"gguf","family":"gptoss"}`, false},
		{"another family", mlxDetails, `{"format":"gguf","family":"llama"}`, false},
		{"nonsense", `7`, `[]`, false},
	} {
		v := viewOf(holder(t, "mac", "a", c.mac, 1), holder(t, "pc", "b", c.pc, 1))
		if v.SameModel("q", "a", "b") != c.want || v.Holds("pc", "q", "a") != c.want || v.Holds("mac", "q", "b") != c.want {
			t.Errorf("%s: variants should be %v", c.name, c.want)
		}
		if lost := len(v.OnlyOn("mac")) > 0; lost == c.want {
			t.Errorf("%s: lost with the Mac: %v", c.name, lost)
		}
		if listed := v.Models("/api/tags"); len(listed) != 1 {
			t.Errorf("%s: listed %d times", c.name, len(listed))
		}
	}
}

func TestModelsOfVeryDifferentSizesAreNoVariants(t *testing.T) {
	const gguf = 4900 << 20
	for mlx, want := range map[int64]bool{0: true, 4500 << 20: true, 16000 << 20: true, 400 << 20: false, 40000 << 20: false} {
		mac, pc := holder(t, "mac", "a", mlxDetails, 1), holder(t, "pc", "b", ggufDetails, 1)
		mac.Models[0].Size, pc.Models[0].Size = mlx, gguf
		if v := viewOf(mac, pc); v.SameModel("q", "a", "b") != want || v.SameModel("q", "b", "a") != want {
			t.Errorf("%d and %d bytes: variants should be %v", mlx, int64(gguf), want)
		}
	}
}

func TestAModelThatAUserMadeHasNoVariant(t *testing.T) {
	v := viewOf(holder(t, "mac", "a", mlxDetails, 1), holder(t, "pc", "b", ggufDetails, 1))
	v.SetDesired(map[string]cluster.Desired{"q:latest": {Digest: "b", Made: true}})
	if v.SameModel("q", "a", "b") || v.SameModel("q", "b", "a") {
		t.Error("the agreed model that a person made is mixed with the Mac's")
	}
}

func TestOnlyTheLastPulledVersionIsTheVariant(t *testing.T) {
	copied := holder(t, "copy", "old", mlxDetails, 9)
	copied.Models[0].Placed = true
	v := viewOf(copied, holder(t, "air", "older", mlxDetails, 1), holder(t, "mac", "new", mlxDetails, 2), holder(t, "pc", "b", ggufDetails, 1))
	for _, r := range v.Replicas("q") {
		if want := r.Node.Name == "mac" || r.Node.Name == "pc"; r.Is("b") != want {
			t.Errorf("%s answers for the PC's model: %v", r.Node.Name, !want)
		}
	}
}

func TestTheVariantStandsInForTheAgreedModel(t *testing.T) {
	pc := holder(t, "pc", "b", ggufDetails, 1)
	v := viewOf(holder(t, "mac", "a", mlxDetails, 1), pc, holder(t, "other", "c", `{"parent_model":"x"}`, 5))
	v.SetDesired(map[string]cluster.Desired{"q:latest": {Digest: "b"}})
	if got := v.Meaning(&cluster.Request{Model: "q", Path: "/api/chat"}).Digest; got != "b" {
		t.Errorf("the name means %s", got)
	}
	pc.Condition = cluster.Dead
	request := &cluster.Request{Model: "q", Path: "/api/chat"}
	for _, r := range v.Replicas("q") {
		if got, want := v.Meaning(request).Fit(r, request) != cluster.Unfit, r.Node.Name != "other"; got != want {
			t.Errorf("without the PC, %s may respond: %t, want %t", r.Node.Name, got, want)
		}
	}
}

func TestALibraryModelThatWasMadeFromAnotherTagHasItsVariant(t *testing.T) {
	for _, tc := range []struct {
		name, parent string
		hasPrompt    bool
		agreed       cluster.Desired
		want         bool
	}{
		{name: "another tag", parent: "q:27b-q4_K_M", want: true},
		{name: "another spelling", parent: "registry.ollama.ai/library/Q:27b-q4_K_M", want: true},
		{name: "a user has made it from a short tag", parent: "q:9b"},
		{name: "another name", parent: "q2:27b-q4_K_M"},
		{name: "another namespace", parent: "somebody/q:27b-q4_K_M"},
		{name: "a user has changed it in place", parent: "q"},
		{name: "a user has created it", parent: "q:27b-q4_K_M", agreed: cluster.Desired{Digest: "b", Made: true}},
		{name: "it may have its owner's system prompt", parent: "q:27b-q4_K_M", hasPrompt: true},
		{name: "only the other variant is agreed", parent: "q:27b-q4_K_M", hasPrompt: true, agreed: cluster.Desired{Digest: "a"}},
		{name: "it was pulled with a system prompt", parent: "q:27b-q4_K_M", hasPrompt: true, agreed: cluster.Desired{Digest: "b"}, want: true},
		{name: "the other variant is agreed", parent: "q:27b-q4_K_M", agreed: cluster.Desired{Digest: "a"}, want: true},
	} {
		pc := holder(t, "pc", "b", fmt.Sprintf(`{"parent_model":%q,"format":"gguf"}`, tc.parent), 1)
		if tc.hasPrompt {
			pc.Models[0].OwnText = 40
		}
		v := viewOf(holder(t, "mac", "a", mlxDetails, 1), pc)
		v.SetDesired(map[string]cluster.Desired{"q:latest": tc.agreed})
		if got := v.SameModel("q", "a", "b") && v.SameModel("q", "b", "a"); got != tc.want {
			t.Errorf("%s: got variants: %t, want %t", tc.name, got, tc.want)
		}
	}
}

package cluster

import (
	"strings"
	"testing"
	"time"

	"github.com/ollama/ollama/types/model"
)

func TestTwoNamesAreEqualIfOllamaSaysSo(t *testing.T) {
	var names []string
	for _, front := range []string{
		"", "library/", "Team/", "registry.ollama.ai/library/", "https://registry.ollama.ai/team/",
		"hf.co/Team/", "huggingface.co/team/", "http://host:5000/team/", "host:5000/library/",
	} {
		for _, rest := range []string{"m", "M:LATEST", "m:8b", "m:8B", "m.1", "library", "latest"} {
			names = append(names, front+rest)
		}
	}
	for _, a := range names {
		for _, b := range names {
			if want := model.ParseName(a).EqualFold(model.ParseName(b)); (CanonicalModel(a) == CanonicalModel(b)) != want {
				t.Errorf("for Ollama, %q and %q are equal: %v", a, b, want)
			}
		}
	}
}

func TestLookupKnowsSuffixesAndDigests(t *testing.T) {
	one, two := strings.Repeat("a", 64), strings.Repeat("a", 13)+strings.Repeat("b", 51)
	v := NewView("a", time.Time{}, []*Node{{ID: "a", Engine: &Engine{}, Models: []Model{
		{Name: "m:latest", Digest: one}, {Name: "m:8b", Digest: two}, {Name: "big:120b-cloud"}, {Name: "big:cloud"}, {Name: "x:local"},
	}}})
	for _, tc := range []struct{ name, key, digest string }{
		{"M", "m:latest", ""},
		{"m:local", "m:latest", ""},
		{"m:8b:LOCAL", "m:8b", ""},
		{"x:local", "x:local", ""},
		{"m:local:local", "m:local:local", ""}, // Ollama refuses these two
		{"big:cloud:local", "big:cloud:local", ""},
		{"big:120b:cloud", "big:120b-cloud", ""},
		{"big:cloud", "big:cloud", ""},
		{"m:cloud", "m:cloud", ""},
		{"sha256:" + one, "m:latest", one},
		{"SHA256-" + two + ":local", "m:8b", two},
		{two[:14], "m:8b", two},
		{one[:12], one[:12] + ":latest", ""}, // two digests begin so
		{"unknown", "unknown:latest", ""},
		{"", "", ""},
	} {
		if key, digest := v.Lookup(tc.name); key != tc.key || digest != tc.digest {
			t.Errorf("%q is %q with the digest %q", tc.name, key, digest)
		}
	}
}

func TestModelsWithoutADigestAreEqualByOriginAndSize(t *testing.T) {
	of := func(v1 string, size int64) Model { return Model{V1: []byte(v1), Size: size} }
	const llama, vllm = `{"owned_by":"llamacpp"}`, `{"owned_by":"vllm","root":"Qwen/Qwen3-8B"}`
	for _, tc := range []struct {
		name  string
		a, b  Model
		equal bool
	}{
		{"one size", of(llama, 7), of(llama, 7), true},
		{"two sizes", of(llama, 7), of(llama, 70), false},
		{"one that is not loaded", of(llama, 7), of(llama, 0), true},
		{"two programs", of(llama, 0), of(vllm, 0), false},
		{"a folder and a repository", of(vllm, 0), of(`{"owned_by":"vllm","root":"/models/qwen3-8b/"}`, 0), true},
		{"two repositories", of(vllm, 0), of(`{"owned_by":"vllm","root":"Qwen/Qwen3-8B-AWQ"}`, 0), false},
		{"one with a digest", Model{}, Model{Digest: "1"}, false},
	} {
		if tc.a.IsKin(tc.b.Kin()) != tc.equal || tc.b.IsKin(tc.a.Kin()) != tc.equal {
			t.Errorf("%s: equal is %v", tc.name, !tc.equal)
		}
	}
}

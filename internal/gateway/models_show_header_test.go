package gateway

import "testing"

func TestTheDescriptionOfAModelNamesANode(t *testing.T) {
	h := newHolders(t, ollamaWith("a", "hf.co/org/repo:q4", "1"), serverWith("b", "vllm", 0, "qwen"))
	for _, name := range []string{"hf.co/org/repo:q4", "hf.co%2Forg%2Frepo:q4", "qwen", "no/such"} {
		if w := do(h, "GET", "/v1/models/"+name, ""); w.Header().Get("X-Ollamamax-Node") == "" {
			t.Errorf("%s: %d %v", name, w.Code, w.Header())
		}
	}
}

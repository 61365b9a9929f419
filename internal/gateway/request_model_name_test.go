package gateway

import (
	"bytes"
	"fmt"
	"mime/multipart"
	"strings"
	"testing"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

func TestANameReachesItsEngineInThatEnginesSpelling(t *testing.T) {
	const digest = "0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef"
	nodes := func() []*cluster.Node {
		return []*cluster.Node{
			serverWith("a", "vllm", 0, "Qwen/Qwen3-8B", "/models/X.gguf", `C:\models\X.gguf`, "name@q4_k_m", "Twin", "twin", "twin:latest", "v:cloud"),
			ollamaWith("b", "hf.co/Org/Repo:Q4_K_M", "1"), ollamaWith("c", "m:latest", digest),
			ollamaWith("d", "m:latest", "2"), serverWith("e", "vllm", 0, "Far", "Twin"),
		}
	}
	for _, tc := range []struct{ name, node, called string }{
		{"qwen/qwen3-8b:latest", "a", "Qwen/Qwen3-8B"},
		{"Qwen/Qwen3-8B:local", "a", "Qwen/Qwen3-8B"},
		{"/models/x.gguf:latest", "a", "/models/X.gguf"},
		{`c:\models\x.gguf`, "a", `C:\models\X.gguf`},
		{`C:\models\X.gguf:latest`, "a", `C:\models\X.gguf`},
		{"NAME@Q4_K_M", "a", "name@q4_k_m"},
		{"twin", "a", "twin"},
		{"twin:latest", "a", "twin:latest"},
		{"Twin:latest", "ae", ""},
		{"v:cloud", "a", "v:cloud"},
		{"https://hf.co/org/repo:q4_k_m:LOCAL", "b", "https://hf.co/org/repo:q4_k_m:LOCAL"},
		{"sha256-" + digest, "c", "sha256-" + digest},
		{"sha256:" + digest, "c", "sha256:" + digest},
		{digest[:12], "c", digest[:12]},
		{"far:local", "e", "Far"},
	} {
		h := newHolders(t, nodes()...)
		w := do(h, "POST", v1Chat, askFor(tc.name, ""))
		if w.Code != 200 || !strings.Contains(tc.node, h.who()) || tc.called != "" && gjson.Get(h.bodies[0], "model").Str != tc.called {
			t.Errorf("%s: %q got %s: %d %s", tc.name, h.who(), h.bodies, w.Code, w.Body)
		}
	}
	for path, want := range map[string]string{"/v1/models": `"Twin" "twin" "twin:latest"`, "/api/tags": `"Twin:latest" "twin:latest"`} {
		list := do(newHolders(t, nodes()...), "GET", path, "").Body.String()
		for name := range strings.FieldsSeq(want) {
			if strings.Count(list, `"id":`+name)+strings.Count(list, `"name":`+name) != 1 {
				t.Errorf("%s does not list %s once: %s", path, name, list)
			}
		}
	}
}

// formWith returns the Content-Type and the body of a form. fields are pairs of a name and a value.
func formWith(fields ...string) (contentType, body string) {
	var b bytes.Buffer
	form := multipart.NewWriter(&b)
	_ = form.SetBoundary("edge")
	for i := 0; i < len(fields); i += 2 {
		_ = form.WriteField(fields[i], fields[i+1])
	}
	file, _ := form.CreateFormFile("file", "a.wav")
	_, _ = file.Write([]byte("RIFF\r\n--edgeless\r\n\x00"))
	_ = form.Close()
	return form.FormDataContentType(), b.String()
}

func TestAFormGetsTheEnginesSpellingAndKeepsAllOtherBytes(t *testing.T) {
	for _, id := range []cluster.NodeID{"a", "b"} {
		h := newHolders(t, serverWith(id, "vllm", 0, "Org/Whisper"))
		contentType, sent := formWith("prompt", "org/whisper:latest", "model", "org/whisper:latest")
		_, want := formWith("prompt", "org/whisper:latest", "model", "Org/Whisper")
		if w := do(h, "POST", "/v1/audio/transcriptions", sent, "Content-Type", contentType); w.Code != 200 || h.bodies[0] != want {
			t.Errorf("%s got %q: %d %s", id, h.bodies, w.Code, w.Body)
		}
	}
}

func TestOneModelIsDescribedAlsoIfItsNameHasSlashes(t *testing.T) {
	h := newHolders(t, ollamaWith("a", "hf.co/org/repo:q4", "1"), serverWith("b", "vllm", 0, "Qwen/Qwen3-8B", "/models/x.gguf"))
	for path, id := range map[string]string{
		"hf.co/org/repo:q4": "hf.co/org/repo:q4", "hf.co%2Forg%2Frepo:q4": "hf.co/org/repo:q4", "qwen/qwen3-8b": "Qwen/Qwen3-8B",
		"%2Fmodels%2Fx.gguf": "/models/x.gguf", "models/x.gguf": "/models/x.gguf", // after the redirect that removes a double slash
	} {
		if w := do(h, "GET", "/v1/models/"+path, ""); w.Code != 200 || !strings.HasPrefix(w.Body.String(), fmt.Sprintf(`{"id":%q`, id)) {
			t.Errorf("%s: %d %s", path, w.Code, w.Body)
		}
	}
	if w := do(h, "GET", "/v1/models/no/such", ""); w.Code != 404 || !strings.HasPrefix(w.Body.String(), `{"error":{"message":"model 'no/such'`) {
		t.Errorf("an unknown model: %d %s", w.Code, w.Body)
	}
}

package e2e

import (
	"fmt"
	"net"
	"net/http"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// The cluster's only engine is a real mlx_lm.server, which speaks only OpenAI's chats and completions.
// field/mlx_models.py describes its models.
func TestFieldMLXServesAllChatRoutes(t *testing.T) {
	testenv.Tier(t, "e2e")
	engine, noise := fieldMLX(t)
	const script = "field/script"
	holder := &member{name: "holder", dataDir: filepath.Join(t.TempDir(), "holder"), args: []string{"--engine", "openai", "--engine-url", engine}}
	asked := &member{name: "asked", dataDir: filepath.Join(t.TempDir(), "asked"), args: []string{"--engine", "none"}}
	form(t, holder)
	asked.start(t, "--join", newToken(t, holder))
	asked.up(t)
	eventually(t, "the other node knows the models", func() bool {
		text, _ := run(t, "models", "--api", asked.url)
		return strings.Contains(text, script)
	})
	post := func(t *testing.T, url, model, members string) gjson.Result {
		t.Helper()
		status, body := ask(t, http.MethodPost, url, fmt.Sprintf(`{"model":%q,"stream":false,%s}`, model, members))
		if status != http.StatusOK {
			t.Fatalf("%s: status %d: %s", url, status, body)
		}
		return gjson.Parse(body)
	}

	t.Run("lists", func(t *testing.T) {
		if text, _ := run(t, "engine", "list", "--api", asked.url); !strings.Contains(text, "mlx_lm") {
			t.Errorf("the engine was not recognized:\n%s", text)
		}
		for _, route := range []string{"/api/tags", "/v1/models"} {
			if _, list := ask(t, http.MethodGet, asked.url+route, ""); !strings.Contains(list, script) || !strings.Contains(list, noise) {
				t.Errorf("%s: %s", route, list)
			}
		}
	})

	t.Run("the same text as directly", func(t *testing.T) {
		const (
			system  = `{"role":"system","content":"Be brief."}`
			turns   = `{"role":"user","content":"Hi"},{"role":"assistant","content":"Yes?"},{"role":"user","content":"Why?"}`
			options = `"options":{"temperature":0,"num_predict":24}`
			chat    = `"temperature":0,"max_tokens":24,"messages":[` + system + `,` + turns + `]`
		)
		want := post(t, engine+"/v1/chat/completions", noise, chat).Get("choices.0.message.content").Str
		if len(want) != 24 {
			t.Fatalf("the engine says %q", want)
		}
		for route, members := range map[string]string{
			"/api/chat":            options + `,"messages":[` + system + `,` + turns + `]`,
			"/v1/chat/completions": chat,
			"/v1/responses":        `"temperature":0,"max_output_tokens":24,"instructions":"Be brief.","input":[` + turns + `]`,
			"/v1/messages":         `"temperature":0,"max_tokens":24,"system":"Be brief.","messages":[` + turns + `]`,
		} {
			if got := post(t, asked.url+route, noise, members); got.Get(textOfResponse[route]).Str != want {
				t.Errorf("%s does not say %q: %s", route, want, got)
			}
			status, stream := ask(t, http.MethodPost, asked.url+route, fmt.Sprintf(`{"model":%q,"stream":true,%s}`, noise, members))
			if got := streamedText(route, stream); got != want {
				t.Errorf("%s streams %q and not %q, with status %d", route, got, want, status)
			}
		}
	})

	t.Run("no stop after 512 tokens", func(t *testing.T) {
		const count = `[{"role":"user","content":"Count."}]`
		direct := post(t, engine+"/v1/chat/completions", script, `"messages":`+count)
		if text := direct.Get("choices.0.message.content").Str; !strings.HasSuffix(text, ",512,") {
			t.Errorf("the engine's default limit has changed: %s", direct)
		}
		for route, members := range map[string]string{
			"/api/chat":     `"messages":` + count,
			"/api/generate": `"prompt":"Count."`,
			"/v1/responses": `"input":` + count,
			"/v1/messages":  `"max_tokens":1000,"messages":` + count,
		} {
			if got := post(t, asked.url+route, script, members); !strings.HasSuffix(got.Get(textOfResponse[route]).Str, ",600,") {
				t.Errorf("%s: %s", route, got)
			}
		}
	})

	t.Run("an error of the template", func(t *testing.T) {
		const late = `"messages":[{"role":"user","content":"Hi"},{"role":"system","content":"Be brief."},{"role":"user","content":"Why?"}]`
		status, body := ask(t, http.MethodPost, asked.url+"/api/chat", fmt.Sprintf(`{"model":%q,%s}`, script, late))
		if status != http.StatusInternalServerError || !strings.Contains(body, "System message must be at the beginning.") {
			t.Errorf("status %d: %s", status, body)
		}
	})

	t.Run("thinking and tools", func(t *testing.T) {
		const (
			think   = `"messages":[{"role":"user","content":"Think."}]`
			weather = `"messages":[{"role":"user","content":"Weather?"}]`
		)
		for _, row := range []struct{ route, members, path, want string }{
			{"/api/chat", think + `,"think":true`, "message.[thinking,content]", `["Hmm.","Yes."]`},
			{"/api/chat", think + `,"think":false,"options":{"num_predict":2}`, "message.[thinking,content]", `["1,2,"]`},
			{
				"/api/chat", weather + `,"tools":[{"type":"function","function":{"name":"get_weather"}}]`,
				"message.tool_calls.0.function.[name,arguments.city]", `["get_weather","Paris"]`,
			},
			{
				"/v1/messages", weather + `,"max_tokens":9,"tools":[{"name":"get_weather","input_schema":{"type":"object"}}]`,
				"[stop_reason,content.0.input.city]", `["tool_use","Paris"]`,
			},
		} {
			if got := post(t, asked.url+row.route, script, row.members); got.Get(row.path).Raw != row.want {
				t.Errorf("%s, %s: %s", row.route, row.members, got)
			}
		}
	})
}

// textOfResponse and textOfEvent have the gjson path of the text, by route.
var (
	textOfResponse = map[string]string{
		"/api/chat": "message.content", "/api/generate": "response", "/v1/chat/completions": "choices.0.message.content",
		"/v1/responses": "output.0.content.0.text", "/v1/messages": "content.0.text",
	}
	textOfEvent = map[string]string{
		"/api/chat": "message.content", "/v1/chat/completions": "choices.0.delta.content", "/v1/responses": "delta", "/v1/messages": "delta.text",
	}
)

func streamedText(route, stream string) string {
	var text strings.Builder
	for line := range strings.Lines(stream) {
		text.WriteString(gjson.Get(strings.TrimPrefix(line, "data: "), textOfEvent[route]).Str)
	}
	return text.String()
}

// fieldMLX starts a real mlx_lm.server on the CPU. It returns its URL, and the name of the model noise, which is a path.
func fieldMLX(t *testing.T) (url, noise string) {
	t.Helper()
	python := filepath.Join(fieldDir(t), "mlx", "bin", "python")
	writer, err := filepath.Abs("field/mlx_models.py")
	if err != nil {
		t.Fatal(err)
	}
	home, err := filepath.EvalSymlinks(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	if out, err := exec.CommandContext(t.Context(), "env", append(emptyEnvironment(t, home), python, writer)...).CombinedOutput(); err != nil {
		t.Fatalf("%s: %v\n%s", writer, err, out)
	}
	addr, noise := freeAddr(t), filepath.Join(home, "noise")
	host, port, _ := net.SplitHostPort(addr)
	start(t, nil, "env", append(emptyEnvironment(t, home), "HF_HUB_OFFLINE=1", "OPENBLAS_NUM_THREADS=1",
		"MLX_DISABLE_COMPILE=1", // it would need a C++ compiler
		python, "-m", "mlx_lm", "server", "--host", host, "--port", port, "--model", noise)...)
	eventually(t, "mlx_lm.server answers", func() bool { return responds("http://" + addr + "/health") })
	return "http://" + addr, noise
}

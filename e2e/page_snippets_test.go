package e2e

import (
	"regexp"
	"strings"
	"testing"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// TestTheWebUIsSnippetsWorkFromAnotherMachine reads them at 127.0.0.1, before and after the node is exposed, and uses them on a laptop.
// With OLLAMAMAX_SHOTS=DIR it saves what the browser shows.
func TestTheWebUIsSnippetsWorkFromAnotherMachine(t *testing.T) {
	testenv.Tier(t, "browser")
	t.Parallel()
	chromium, npm := browser(t), newNPMClients(t)
	h := newHome(t, "studio", "laptop")
	types := func(name, command string) string {
		t.Helper()
		text, err := h.types(h.machines[name], command)
		if err != nil {
			t.Fatalf("%s: %v\n%s", command, err, text)
		}
		return strings.TrimSpace(text)
	}
	read := func(state string) gjson.Result {
		link := regexp.MustCompile(`http://127\S+`).FindString(types("studio", "ollamamax ui"))
		return gjson.Parse(types("studio", "cd "+npm.dir+" && STATE="+state+" LINK='"+link+"' BROWSER="+chromium+" node snippets.mjs"))
	}
	h.background(h.machines["studio"], fakeBinary+" -listen 127.0.0.1:11434 -model m -length 3")

	types("studio", "ollamamax serve")
	closed := read("closed")
	if !strings.Contains(closed.Get("section").Str, "only on this machine") || strings.Contains(closed.Get("join").Str, "exposes") {
		t.Errorf("a node that is not exposed shows %s", closed)
	}

	types("studio", "ollamamax serve --listen :11435")
	exposed := read("exposed")
	for _, want := range []string{"--listen :11435", "exposes the new node", "works once", "copy it from a node"} {
		if !strings.Contains(exposed.Get("join").Str, want) {
			t.Errorf("want %q in %s", want, exposed.Get("join"))
		}
	}
	section := strings.NewReplacer(
		"YOUR_KEY", types("studio", "ollamamax key create laptop"),
		"OPEN_WEBUI_KEY", types("studio", "ollamamax key create --name open-webui"),
	).Replace(exposed.Get("section").Str)
	if strings.Contains(section, "127.0.0.1") {
		t.Errorf("an address works only on the node:\n%s", section)
	}
	variables := strings.Join(regexp.MustCompile(`\b[A-Z_]+=[^\s']+`).FindAllString(section, -1), "; ")
	if want := "CLAUDE_CODE_ATTRIBUTION_HEADER=0"; !strings.Contains(variables, want) {
		t.Errorf("got %s, want %s", variables, want)
	}
	const prompt = ` -d '{"model":"m","max_tokens":9,"messages":[{"role":"user","content":"Hello"}]}'`
	for _, request := range []string{
		`"$OPENAI_BASE_URL/chat/completions" -H "Authorization: Bearer $OPENAI_API_KEY"`,
		`"$ANTHROPIC_BASE_URL/v1/messages" -H "X-Api-Key: $ANTHROPIC_API_KEY"`,
		`"$OLLAMA_HOST/api/chat"`,
		`"$OLLAMA_BASE_URL/api/chat"`,
	} {
		types("laptop", variables+"; curl -S --fail-with-body --noproxy '*' "+request+prompt)
	}
}

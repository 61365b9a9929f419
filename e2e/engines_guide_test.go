package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// The addresses in the guide stand for fake engines and for a second cluster on this machine.
func TestTheGuideForEnginesAndFallbackProviders(t *testing.T) {
	testenv.Tier(t, "e2e")
	t.Parallel()
	home, office := fakeMember(t, "studio", "llama3.2"), fakeMember(t, "office", "large")
	settings := quietConfig(t)
	home.args = append(home.args, "--config", settings)
	form(t, home)
	form(t, office)
	machines := map[string]*member{"studio": home, "home": home, "office": office}
	keyFile := filepath.Join(t.TempDir(), "key.txt")
	places := []string{"https://office.example:11435", office.url, "key.txt", keyFile}
	for inGuide, model := range map[string]string{
		"localhost:8000":               "of-vllm",
		"192.168.1.20:1234":            "of-the-mac",
		"https://openrouter.ai/api/v1": "meta-llama/llama-3.2-3b-instruct",
	} {
		addr := freeAddr(t)
		start(t, nil, fakeBinary, "-listen", addr, "-kind", "openai", "-model", model)
		eventually(t, "the fake engine answers", func() bool { return responds("http://" + addr + "/v1/models") })
		places = append(places, inGuide, addr)
	}
	user := &reader{t: t, key: "a-key", sets: func(_, text string) { appendTo(t, settings, text) }}
	user.types = func(s step) (string, error) {
		if err := os.WriteFile(keyFile, []byte(user.key+"\n"), 0o600); err != nil {
			return "", err
		}
		command := strings.NewReplacer(places...).Replace(s.command)
		if strings.Contains(command, "https://") {
			t.Fatalf("%s: nothing on this machine stands for the address in %q", s.place, command)
		}
		text, code := run(t, append(strings.Fields(command)[1:], "--api", machines[s.machine].url)...)
		if code != 0 {
			return text, fmt.Errorf("exit status %d", code)
		}
		return text, nil
	}
	user.follow(steps(t, "engines.md"))

	served := func(model, byProvider string) {
		t.Helper()
		status, header, text := askHeader(t, "POST", home.url+"/api/chat", fmt.Sprintf(chat, model, ""))
		if provider := header.Get("X-Ollamamax-Reserve"); status != 200 || provider != byProvider {
			t.Errorf("%s: status %d from the fallback provider %q, want %q: %s", model, status, provider, byProvider, text)
		}
	}
	served("of-vllm", "")
	served("large", "office")
	served("chat", "")
	home.fake.stop(t)
	served("chat", "openrouter")
}

package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// The addresses in the guides stand for fake engines and for a second cluster on this machine.
func TestTheGuidesForEnginesAndReserves(t *testing.T) {
	t.Parallel()
	home, office := fakeMember(t, "studio", "m"), fakeMember(t, "office", "large")
	form(t, home)
	form(t, office)
	machines := map[string]*member{"studio": home, "home": home, "office": office}
	keyFile := filepath.Join(t.TempDir(), "key.txt")
	places := []string{"https://office.example:11435", office.url, "key.txt", keyFile}
	for i, inGuide := range []string{"localhost:8000", "192.168.1.20:1234"} {
		addr := freeAddr(t)
		start(t, nil, fakeBinary, "-listen", addr, "-kind", "openai", "-model", fmt.Sprint("model-", i))
		eventually(t, time.Minute, "the fake engine answers", func() bool { return answers("http://" + addr + "/v1/models") })
		places = append(places, inGuide, addr)
	}
	person := &reader{t: t, key: "a-key"}
	person.types = func(s step) (string, error) {
		if err := os.WriteFile(keyFile, []byte(person.key+"\n"), 0o600); err != nil {
			return "", err
		}
		args := strings.Fields(strings.NewReplacer(places...).Replace(s.command))[1:]
		text, code := run(t, append(args, "--api", machines[s.machine].url)...)
		if code != 0 {
			return text, fmt.Errorf("exit status %d", code)
		}
		return text, nil
	}
	person.follow(steps(t, "engines.md"))
	person.follow(steps(t, "reserve.md"))

	for _, model := range []string{"model-0", "large"} {
		if status, text := ask(t, "POST", home.url+"/api/chat", fmt.Sprintf(chat, model, "")); status != 200 {
			t.Errorf("%s: %d %s", model, status, text)
		}
	}
}

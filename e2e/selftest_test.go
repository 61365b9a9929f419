package e2e

import (
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

func TestSelftestPassesOnRealOllamasAndLeavesNothingBehind(t *testing.T) {
	testenv.Tier(t, "e2e")
	t.Parallel()
	a, b, c := saver(t, "a", ""), saver(t, "b", ""), saver(t, "c", "")
	for _, m := range []*member{a, b, c} {
		m.env = append(m.env, "OLLAMA_CONTEXT_LENGTH=512") // keeps the long prompt short
	}
	form(t, a, b, c).share(t, filepath.Join(engineDir(t), "noise.gguf"))
	if code, text := ask(t, "POST", a.url+"/api/generate", `{"model":"m","keep_alive":-1}`, "X-Require-Label", "is=c"); code != 200 {
		t.Fatal(code, text)
	}

	out, code := run(t, "selftest", "--api", a.url)
	t.Log(out)
	for _, row := range []string{
		"a long-prompt passed", "b long-prompt passed", "c long-prompt passed", "a kv-cache passed", "c kv-cache passed",
		"b kv-cache passed", "links passed", "a began a response, and b finished it",
	} {
		if code != 0 || !strings.Contains(strings.Join(strings.Fields(out), " "), row) {
			t.Errorf("exit status %d, want 0 and %q", code, row)
		}
	}
	if strings.Contains(out, "does not report") {
		t.Error("an Ollama reports all that the checks need")
	}
	for _, m := range []*member{a, b} {
		eventually(t, m.name+" has unloaded the model", func() bool { return len(nodeOf(t, m, m.name).Loaded) == 0 })
	}
	if loaded := nodeOf(t, c, "c").Loaded; len(loaded) != 1 || time.Until(loaded[0].ExpiresAt) < time.Hour {
		t.Errorf("the model is no longer pinned: %v", loaded)
	}
	if files, _ := filepath.Glob(filepath.Join(a.dataDir, "prompts", "*.cache")); len(files) > 0 {
		t.Errorf("left behind: %q", files)
	}
}

func TestSelftestsFailoverLeavesRealOllamasModelsPinned(t *testing.T) {
	testenv.Tier(t, "e2e")
	t.Parallel()
	a, b := saver(t, "a", ""), saver(t, "b", "")
	form(t, a, b).share(t, filepath.Join(engineDir(t), "noise.gguf"))
	const pin = `{"model":"m","keep_alive":-1,"options":{"num_ctx":512}}`
	for _, m := range []*member{a, b} {
		if code, text := ask(t, "POST", a.url+"/api/generate", pin, "X-Require-Label", "is="+m.name); code != 200 {
			t.Fatal(code, text)
		}
	}
	a.expect(t, 0, "a began a response, and b finished it", "selftest")
	time.Sleep(6 * time.Second) // until the nodes have read their engines' lists again
	for _, m := range []*member{a, b} {
		loaded := nodeOf(t, m, m.name).Loaded
		if len(loaded) != 1 || time.Until(loaded[0].ExpiresAt) < time.Hour || loaded[0].ContextLength != 512 {
			t.Errorf("the model on %s has changed: %+v", m.name, loaded)
		}
	}
}

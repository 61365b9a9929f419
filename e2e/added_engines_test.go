package e2e

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/ollamamax/ollamamax/internal/clustertest/clienttest"
	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// onNode runs a command at a member, and returns its output. The command must end with this status, and print all of the texts.
func onNode(t *testing.T, m *member, command string, status int, texts ...string) string {
	t.Helper()
	output, code := run(t, append(strings.Fields(command), "--api", m.url)...)
	if code != status || slices.ContainsFunc(texts, func(text string) bool { return !strings.Contains(output, text) }) {
		t.Fatalf("%s on %s: status %d, want %d and %q:\n%s", command, m.name, code, status, texts, output)
	}
	return output
}

func TestAResponseIsResumedOnAnotherEngineOfItsNode(t *testing.T) {
	testenv.Tier(t, "e2e")
	t.Parallel()
	folder, ollamas, addrs := t.TempDir(), map[string]*program{}, map[string]string{}
	for _, name := range []string{"one", "two"} { // as for two GPUs
		addrs[name] = freeAddr(t)
		env := []string{"HOME=" + t.TempDir(), "OLLAMA_MODELS=" + folder, "OLLAMA_HOST=" + addrs[name], "OLLAMA_NO_CLOUD=1", "OLLAMA_NOPRUNE=1"}
		ollamas[name] = start(t, slices.Concat(exact, env), newest(t), "serve")
		eventually(t, "Ollama answers", func() bool { return responds("http://" + addrs[name] + "/api/version") })
	}
	create(t, "http://"+addrs["one"], "noise", filepath.Join(engineDir(t), "noise.gguf"))
	a := &member{name: "a", dataDir: filepath.Join(t.TempDir(), "a"), args: []string{"--engine", "none", "--config", configured(t, unfrozen)}}
	a.start(t)
	eventually(t, "the node serves", func() bool { return responds(a.url + "/healthz") })
	for name, addr := range addrs {
		ask(t, "POST", "http://"+addr+"/api/generate", `{"model":"noise"}`) // loads it
		onNode(t, a, fmt.Sprintf("engine add %s/v1/ --name %s --slots %d", addr, name, realSlots), 0, "added a/"+name+": ollama", "noise")
	}
	if !responds(a.url + "/readyz") {
		t.Error("the node is not ready")
	}

	prompts := clienttest.Mixed(len(clienttest.Routes), "noise", 300)
	want := undisturbed(t, a.url, prompts)
	round := &interrupted{prompts: prompts, wait: askAll(t.Context(), a.url, prompts), failed: []string{"a"}}
	round.first = begun(t, a, prompts, 10)
	victim := ""
	for _, r := range underWay(t, a) {
		victim = r.Engine
	}
	if err := syscall.Kill(-ollamas[victim].Process.Pid, syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
	for i, got := range round.wait() {
		if why := got.Incomplete() + got.Differs(&want[i]); why != "" {
			t.Errorf("%s: %s", prompts[i].Path, why)
		}
	}
	if _, n := resumes(t, a); n == 0 {
		t.Error("no answer went on in the other engine")
	}
	eventually(t, "faults names the engine", func() bool {
		return strings.Contains(onNode(t, a, "faults", 0), "The engine a/"+victim+" is not running")
	})
	onNode(t, a, "status", 0, "a/"+victim+": ollama is not running at "+addrs[victim])

	onNode(t, a, "engine remove a/"+victim, 0)
	a.stop(t)
	a.start(t)
	a.up(t)
	if list := onNode(t, a, "engine list", 0, "noise"); strings.Contains(list, addrs[victim]) {
		t.Errorf("after the restart:\n%s", list)
	}
	ask(t, "DELETE", a.url+"/api/delete", `{"model":"noise"}`)
	if status, text := ask(t, "POST", a.url+"/api/generate", `{"model":"noise","prompt":"x","options":{"num_predict":1}}`); status != http.StatusOK {
		t.Errorf("after the restart, and a deletion that must leave an added engine alone: %d %s", status, text)
	}
}

func TestAnAddedEngineServesTheClusterWithoutRevealingItsKey(t *testing.T) {
	testenv.Tier(t, "e2e")
	t.Parallel()
	const key = "sesame-of-the-box"
	a, b, c := fakeMember(t, "a", "first"), fakeMember(t, "b", "second"), fakeMember(t, "c")
	form(t, a, b, c)
	box, keyFile := startFake(t), filepath.Join(t.TempDir(), "key")
	if err := os.WriteFile(keyFile, []byte(key+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	serves := func(entry *member, model string) {
		t.Helper()
		if status, text := ask(t, "POST", entry.url+"/api/generate", `{"model":"`+model+`","prompt":"x"}`); status != http.StatusOK {
			t.Fatalf("%s through %s: %d %s", model, entry.name, status, text)
		}
	}
	onNode(t, b, "engine add "+box+" --name box --api-key-file "+keyFile, 0, "added b/box")
	serves(c, "m") // at once
	serves(a, "second")
	serves(b, "first")
	onNode(t, c, "models", 0, "b/box")
	onNode(t, b, "engine add "+box, 1, "is already added to this node as the engine box")
	onNode(t, b, "engine add "+b.url, 1, "OllamaMax")
	onNode(t, b, "engine add "+c.url, 1, "OllamaMax")
	onNode(t, c, "engine remove box", 1, "only b can remove")
	onNode(t, c, "engine add "+b.engine+" --name twin", 0, "c/twin: it is the same engine as b,")

	_, backup := ask(t, "POST", b.url+"/api/v1/backup", "")
	_, nodes := ask(t, "GET", c.url+"/api/v1/nodes", "")
	audit := onNode(t, b, "audit", 0, "engine b/box")
	for _, text := range []string{backup, nodes, audit, onNode(t, b, "engine list --json", 0, `"box"`), b.output.String()} {
		if strings.Contains(text, key) {
			t.Errorf("the key is in %s", text)
		}
	}
	b.kill()
	eventually(t, "the twin takes over", func() bool {
		status, _ := ask(t, "POST", c.url+"/api/generate", `{"model":"second","prompt":"x"}`)
		return status == http.StatusOK
	})
}

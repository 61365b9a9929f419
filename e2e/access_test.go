package e2e

import (
	"crypto/ed25519"
	"crypto/rand"
	"encoding/json"
	"encoding/pem"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"golang.org/x/crypto/ssh"

	"github.com/ollamamax/ollamamax/internal/access"
	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// closedMember is a node with a real Ollama that holds the model sentence. Others could reach its API, so it asks everybody for a key.
func closedMember(t *testing.T, name string) *member {
	t.Helper()
	m := &member{name: name, dataDir: filepath.Join(t.TempDir(), name), api: freeAddr(t), p2p: freeAddr(t)}
	m.args = []string{"--engine-url", startOllama(t, "sentence"), "--listen", strings.Replace(m.api, "127.0.0.1", "0.0.0.0", 1)}
	return m
}

// laptop makes a home directory with a key pair like the one that Ollama makes. It returns the file of the public key too.
func laptop(t *testing.T) (home, public string) {
	t.Helper()
	home = t.TempDir()
	pub, private, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	block, err := ssh.MarshalPrivateKey(private, "")
	if err != nil {
		t.Fatal(err)
	}
	key, err := ssh.NewPublicKey(pub)
	if err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(home, ".ollama", "id_ed25519")
	if err := os.Mkdir(filepath.Dir(file), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(file, pem.EncodeToMemory(block), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(file+".pub", ssh.MarshalAuthorizedKey(key), 0o600); err != nil {
		t.Fatal(err)
	}
	return home, file + ".pub"
}

func TestUnmodifiedClientsSignIn(t *testing.T) {
	testenv.Tier(t, "e2e")
	t.Parallel()
	npm := newNPMClients(t)
	m := closedMember(t, "a")
	m.start(t)
	m.up(t)
	eventually(t, "the model", func() bool {
		out, code := run(t, "models", "--api", m.url)
		return code == 0 && strings.Contains(out, "sentence")
	})

	out, code := run(t, "key", "create", "--name", "open-webui", "--models", "sent*", "--api", m.url)
	if code != 0 || !regexp.MustCompile(`^omx_[a-z2-7]{26}\n$`).MatchString(out) {
		t.Fatalf("key create: %d %q", code, out)
	}
	key := strings.TrimSpace(out)
	if passed, failed, text := npm.run(t, "signin.mjs", map[string]string{"NODE_URL": m.url, "KEY": key}); passed != countChecks(t, "signin.mjs") || failed != 0 {
		t.Errorf("%d passed, %d failed:\n%s", passed, failed, text)
	}

	home, public := laptop(t)
	ollama := func(env ...string) string {
		cmd := exec.Command(newest(t), "run", "sentence", "Hello")
		cmd.Env = append(append(os.Environ(), "OLLAMA_HOST="+m.url, "HOME="+home, "OLLAMA_NO_CLOUD=1"), env...)
		var said, problems strings.Builder
		cmd.Stdout, cmd.Stderr = &said, &problems
		_ = cmd.Run() // it says why it fails
		return said.String() + problems.String()
	}
	refusal := ollama()
	advice := regexp.MustCompile("`ollamamax (key create [^`]+)`, and set (OLLAMA_HOST=\\S+/key/)KEY").FindStringSubmatch(refusal)
	if advice == nil {
		t.Fatalf("the ollama command without an API key: %s", refusal)
	}
	created, _ := run(t, append(strings.Fields(advice[1]), "--api", m.url)...)
	if said := ollama(advice[2] + printedKey.FindString(created)); !strings.Contains(said, "A cluster is a small village") {
		t.Errorf("the ollama command, after following %q: %s", refusal, said)
	}
	said := ollama("OLLAMA_AUTH=1")
	line := regexp.MustCompile("`ollamamax key add NAME '(ssh-ed25519 [^']+)'`").FindStringSubmatch(said)
	if line == nil {
		t.Fatalf("the ollama command, before it is known: %s", said)
	}
	if text, err := os.ReadFile(public); err != nil || strings.TrimSpace(string(text)) != line[1] {
		t.Errorf("it is to be added as %s", line[1])
	}
	if out, code := run(t, "key", "add", "alice", public, "--api", m.url); code != 0 {
		t.Fatalf("key add: %s", out)
	}
	if said := ollama("OLLAMA_AUTH=1"); !strings.Contains(said, "A cluster is a small village") {
		t.Errorf("the ollama command, signed: %s", said)
	}
	if out, code := run(t, "user", "list", "--api", m.url); code != 0 || !regexp.MustCompile(`(?m)^alice +user +1$`).MatchString(out) || !strings.Contains(out, "open-webui") {
		t.Errorf("user list: %s", out)
	}
	if out, code := run(t, "usage", "--api", m.url); code != 0 || !regexp.MustCompile(`alice +\w+ +sentence:latest +1 +[1-9]\d* +[1-9]\d* `).MatchString(out) || !strings.Contains(out, "open-webui") {
		t.Errorf("usage: %s", out)
	}
	if out, code := run(t, "user", "remove", "alice", "--api", m.url); code != 0 {
		t.Fatalf("user remove: %s", out)
	}
	if said := ollama("OLLAMA_AUTH=1"); !strings.Contains(said, "ollamamax key add") {
		t.Errorf("the ollama command after its user was removed: %s", said)
	}
	if out, code := run(t, "nodes", "--api", m.url, "--token", key); code != 0 {
		t.Errorf("a user reads the list of nodes: %s", out)
	}
	if out, code := run(t, "drain", "a", "--api", m.url, "--token", key); code != 1 || !strings.Contains(out, "needs the role operator") {
		t.Errorf("a user drains a machine: %d %s", code, out)
	}
	if out, code := run(t, "audit", "--api", m.url); code != 0 || !strings.Contains(out, "owner of a") || !strings.Contains(out, "remove user alice") {
		t.Errorf("audit: %s", out)
	}
	if out, code := run(t, "audit", "--refused", "--api", m.url); code != 0 || !regexp.MustCompile(`open-webui .* POST /api/v1/nodes/a/drain +403`).MatchString(out) {
		t.Errorf("audit --refused: %s", out)
	}
}

func TestAHostilePageReadsAndChangesNothing(t *testing.T) {
	testenv.Tier(t, "browser")
	t.Parallel()
	chromium, npm := browser(t), newNPMClients(t)
	m := fakeMember(t, "a", "m")
	form(t, m)
	m.up(t)
	var routes [][2]string
	for pattern, need := range access.Permissions {
		method, path, ok := strings.Cut(pattern, " ")
		if ok && need != "" { // Ollama's routes keep Ollama's rules
			routes = append(routes, [2]string{method, strings.NewReplacer("{node}", "a", "{model}", "m", "{", "", "}", "").Replace(path)})
		}
	}
	routes = append(routes, [2]string{"POST", "/api/v1/generate"})
	attack := func(list [][2]string) string {
		t.Helper()
		text, err := json.Marshal(list)
		if err != nil {
			t.Fatal(err)
		}
		cmd := exec.CommandContext(t.Context(), "node", "hostile.mjs")
		cmd.Dir = npm.dir
		cmd.Env = append(os.Environ(), "NODE_URL="+m.url, "BROWSER="+chromium, "ROUTES="+string(text))
		out, err := cmd.CombinedOutput()
		if err != nil {
			t.Fatalf("%v\n%s", err, out)
		}
		return strings.TrimSpace(string(out))
	}
	if out := attack([][2]string{{"GET", "/api/version"}}); !strings.Contains(out, "evil.local") { // the control: what an Ollama allows
		t.Fatalf("the page reaches nothing at all: %q", out)
	}
	if out := attack(routes); out != "" {
		t.Errorf("a page got through:\n%s", out)
	}
	if out, code := run(t, "audit", "--api", m.url); code != 0 || strings.Count(out, "\n") != 1 {
		t.Errorf("a page has changed something:\n%s", out)
	}
}

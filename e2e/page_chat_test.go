package e2e

import (
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// TestTheChat uses the chat in a real browser, beside two real nodes that do not listen on the network. The script writes the responses
// of the engine itself, so it decides when each word comes.
func TestTheChat(t *testing.T) {
	testenv.Tier(t, "browser", "ci")
	besideOthers(t)
	chromium, npm := browser(t), newNPMClients(t)
	studio, script, keys := scriptedChatNode(t)
	closet := fakeMember(t, "closet")
	closet.start(t, "--join", newToken(t, studio))
	closet.up(t)
	eventually(t, "the doctor says that the page cannot move", func() bool {
		text, _ := run(t, "doctor", "--api", studio.url)
		return strings.Contains(text, "the web UI can fail over only between nodes that are exposed on the network: no node is")
	})

	studio.stalls.setPaused(true) // the script stops this node itself
	cmd := exec.CommandContext(t.Context(), "node", "chat.mjs")
	cmd.Dir = npm.dir
	cmd.Env = append(os.Environ(), "NODE_URL="+studio.url, "ENGINE="+script, "KEYS="+asJSON(t, keys), "BROWSER="+chromium, "HOME="+homeDir(t),
		"PID="+strconv.Itoa(studio.Process.Pid), "AGAIN="+asJSON(t, studio.Args), "SHOTS="+os.Getenv("OLLAMAMAX_SHOTS"))
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	t.Logf("%s", out)
}

// TestTheChatLosesNoText tries a table of actions at a table of moments, in a real browser.
func TestTheChatLosesNoText(t *testing.T) {
	testenv.Tier(t, "browser")
	besideOthers(t)
	chromium, npm := browser(t), newNPMClients(t)
	studio, script, keys := scriptedChatNode(t)

	cmd := exec.CommandContext(t.Context(), "node", "chat-keeps.mjs")
	cmd.Dir = npm.dir
	cmd.Env = append(os.Environ(), "NODE_URL="+studio.url, "ENGINE="+script, "KEYS="+asJSON(t, keys), "BROWSER="+chromium, "HOME="+homeDir(t))
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
}

// scriptedChatNode starts a node whose chat requests go to a script. It returns the address on which the script must listen, and the
// API keys of two users.
func scriptedChatNode(t *testing.T) (studio *member, script string, keys map[string]string) {
	t.Helper()
	const hostile = "<img src=x onerror=alert(1)>"
	script = freeAddr(t)
	engine := http.NewServeMux()
	engine.Handle("/api/chat", readFirst(httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: script})))
	engine.Handle("/", enginetest.New(enginetest.Config{Models: []enginetest.Model{
		{Name: "talks"},
		{Name: "sees", Vision: true, Thinking: true},
		{Name: "embeds", Embedding: true},
		{Name: hostile + strings.Repeat("x", 50)},
	}}))
	server := httptest.NewServer(engine)
	t.Cleanup(server.Close)

	config := configured(t, "access: {mode: required}\nmodels: {"+quietModels+"}\n")
	studio = &member{name: "studio", dataDir: filepath.Join(t.TempDir(), "studio"), args: []string{"--engine-url", server.URL, "--config", config}}
	studio.start(t)
	studio.up(t)

	keys = map[string]string{}
	for _, name := range []string{"ann", "bob"} {
		keys[name] = strings.TrimSpace(studio.expect(t, 0, "omx_", "key", "create", "--name", name))
	}
	return studio, script, keys
}

package e2e

import (
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// appScript imitates Ollama's desktop app, which starts its server again a second after each end.
const appScript = `trap "kill \$!; wait; exit" TERM; while sleep 1; do ollama serve & wait; done`

// promptOnPort prints the header and the body of a response from port 11434.
const promptOnPort = `curl -si 127.0.0.1:11434/api/generate -d '{"model":"story","prompt":"Hi","options":{"num_predict":1}}'`

// awaitOutput repeats a command until its output has all the texts.
func awaitOutput(t *testing.T, types func(string) (string, error), command string, wants ...string) (text string) {
	t.Helper()
	defer func() {
		if t.Failed() {
			t.Logf("%s printed:\n%s", command, text)
		}
	}()
	patiently(t, command+" prints "+strings.Join(wants, " and "), func() bool {
		text, _ = types(command)
		for _, want := range wants {
			if !strings.Contains(text, want) {
				return false
			}
		}
		return true
	})
	return text
}

func TestServeTakesThePortOfADesktopAppAndGivesItBack(t *testing.T) {
	testenv.Tier(t, "e2e")
	t.Parallel()
	h := newHome(t, "pc")
	pc := h.machines["pc"]
	h.within(pc.pid, "echo ::1 localhost >>/etc/hosts")
	types := func(command string) (string, error) { return h.types(pc, command) }
	shows := func(command string, wants ...string) string { return awaitOutput(t, types, command, wants...) }
	startApp := func(env string) *program { return h.background(pc, "env "+env+" sh -c '"+appScript+"'") }
	const moved = "OLLAMA_HOST=localhost:11433 "
	serve := "ollamamax serve --take-port --config " + quietConfig(t)

	app := startApp("")
	shows("echo FROM "+filepath.Join(engineDir(t), "sentence.gguf")+" >Modelfile && ollama create story", "success")
	shows("env "+serve+"; ls .ollamamax", "nothing was changed", "11433", "No such file")

	app.stop(t)
	app = startApp(moved + "OLLAMA_ORIGINS=https://app.example")
	shows(moved+"ollama list", "story")
	node := h.background(pc, serve)
	shows(promptOnPort, "X-Ollamamax-Node: pc", `"done":true`)
	shows("OLLAMA_HOST=127.0.0.1:11433 ollama cp story window", "copied")
	shows(moved+"ollama run window Hello >/dev/null 2>&1 && ollamamax history", "window")
	shows(moved+"ollamamax doctor", "at 127.0.0.1:11434 use the cluster", "`ollama` use the cluster")
	shows("curl 10.11.43.1:11434; echo status $?", "status 7")
	for _, header := range []string{"Origin: https://app.example", "Origin: https://other.example", "Host: other.example"} {
		curl := "curl -o /dev/null -w '%{http_code} %header{access-control-allow-origin}' -H '" + header + "' "
		want := shows(curl + "127.0.0.1:11433/api/tags")
		for _, address := range []string{"127.0.0.1:11434", "[::1]:11433"} {
			if got := shows(curl + address + "/api/tags"); got != want {
				t.Errorf("%s at %s: got %q, want %q as from Ollama", header, address, got, want)
			}
		}
	}

	// At the next login, the app has lost its variable.
	app.stop(t)
	// The app starts late, because each of its failed starts costs CPU time.
	time.Sleep(55 * time.Second)
	if got := shows("ollamamax doctor", "Start Ollama. If it is not on port 11433: "); strings.Count(got, "not running") != 1 {
		t.Errorf("got %s, want one finding about the stopped Ollama", got)
	}
	app = startApp("")
	eventually(t, "the app gets its port", func() bool { return strings.Contains(node.output.String(), "Ollama is back") })
	shows(strings.Replace(promptOnPort, "11434", "11435", 1), `"done":true`)
	shows("ollamamax doctor", "FIX   pc: Ollama is back on port 11434")
	shows("ollamamax status", "bypass the cluster")

	app.stop(t)
	startApp(moved)
	shows(promptOnPort, "X-Ollamamax-Node: pc", `"done":true`)
	node.kill()
	shows(moved+"ollama run story Hello && echo worked", "worked")
}

func TestInstallTakesThePortOfAnOllamaThatTheUserHasMoved(t *testing.T) {
	testenv.Tier(t, "e2e")
	t.Parallel()
	c := newPortOwner(t)
	asRoot := func(command string) (string, error) { return c.run("root", command) }
	says := func(command, want string) {
		t.Helper()
		if got := c.root(command); !strings.Contains(got, want) {
			t.Errorf("%s: got %s, want %q", command, got, want)
		}
	}
	const install = "/home/alice/ollamamax install "
	c.refuses("root", install+"--take-port=0.0.0.0", "follows the OLLAMA_HOST")
	c.editOllama("OLLAMA_HOST=127.0.0.1:11433")
	awaitOutput(t, asRoot, "curl -s 127.0.0.1:11433", "Ollama is running")

	// The node's own API can be on port 11434 too.
	c.root(install + "--listen 127.0.0.1:11434 --engine-url http://127.0.0.1:11433")
	c.wantOnPort("OllamaMax", "with --listen")
	c.refuses("root", install+"--take-port", "--listen 127.0.0.1:11435")
	says(install+"--take-port --listen 127.0.0.1:11435", "clients at 127.0.0.1:11434 now use the cluster")
	c.wantOnPort("OllamaMax", "with --take-port")

	c.refuses("root", install+"--take-port=10.11.43.1", "not an address of this machine")
	c.root(install + "--take-port=0.0.0.0")
	onLaptop := func(command string) (string, error) { return c.home.types(c.laptop, command) }
	awaitOutput(t, onLaptop, "curl "+portOnLAN+"/api/tags 10.11.43.2:11435; echo status $?", "llama3.2", "status 7")
	says("ollamamax doctor; true", "clients at 0.0.0.0:11434 use the cluster")
	says("ollamamax doctor; true", "  Set --take-port or api.take_port to 127.0.0.1")
	says("systemctl stop ollamamax; ollamamax doctor; true", "nothing serves port 11434")

	got := c.root(install + "--take-port=false")
	if !strings.HasSuffix(strings.TrimSpace(got), "Ollama's service, and restart it.") || strings.Contains(got, "--engine-url") {
		t.Errorf("got %s, want the step back at the end, and no other advice about Ollama", got)
	}
	c.root("! grep -e take_port -e 11433 /etc/ollamamax/config.yaml && ! curl 127.0.0.1:11434")
	c.root(install + "--take-port && echo 'typo: 1' >>/etc/ollamamax/config.yaml")
	c.refuses("root", install+"--take-port=false", "keeps port 11434 until it stops")
	c.root("sed -i /^typo/d /etc/ollamamax/config.yaml && systemctl stop ollamamax")
	says(install+"--take-port && ollamamax uninstall", "Remove port 11433")
	c.editOllama("")
	c.wantOnPort("Ollama", "after the step back")
}

func TestRealDockerBehindPort11434(t *testing.T) {
	testenv.Tier(t, "e2e")
	dockerParts(t)
	downloads := t.TempDir()
	packOllama(t, downloads+"/ollama.tar")
	outputOf(t, "cp", binary, "../deploy/compose.yaml", quietConfig(t), downloads)
	d := newHome(t).newDockerHost("nas", 1, downloads)
	d.importOllama("ollama.tar")
	recreate := func(port string) {
		d.must("docker rm -f ollama; docker run -d --name ollama -v ollama:/root/.ollama -p " + port + " $(docker images -q)")
		d.awaits("docker exec ollama ollama list", "NAME")
	}
	const serve = "./ollamamax serve --take-port --config config.yaml"

	recreate("11434:11434")
	d.must("docker exec ollama ollama create story -f /Modelfile")
	awaitOutput(t, d.types, serve, "nothing was changed", "-p 127.0.0.1:11433:11434")
	recreate("11433:11434")
	awaitOutput(t, d.types, serve, "listens on all addresses", "-p 127.0.0.1:11433:11434")

	recreate("127.0.0.1:11433:11434")
	start(t, nil, "nsenter", d.enter(serve)...)
	awaitOutput(t, d.types, promptOnPort, "X-Ollamamax-Node: nas", `"done":true`)
	d.awaits("./ollamamax doctor", "clients at 127.0.0.1:11434 use the cluster")

	// A container does not try the port again and again, so releasing it would only refuse clients. Status 7 of curl is a refusal.
	d.must("docker stop ollama")
	d.must("for i in $(seq 75); do curl -s 127.0.0.1:11434; [ $? != 7 ] || exit 1; sleep 1; done")
	d.must("docker start ollama")
	awaitOutput(t, d.types, promptOnPort, "X-Ollamamax-Node: nas", `"done":true`)
}

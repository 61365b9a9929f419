package e2e

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// portOwner is a computer with Ollama's service, and a second machine on its network.
type portOwner struct {
	*computer
	laptop *machine
}

const portOnLAN = "http://10.11.43.2:11434"

func newPortOwner(t *testing.T) portOwner {
	debianTree(t)
	h := newHome(t, "laptop")
	c := portOwner{h.newComputer("studio", 2), h.machines["laptop"]}
	c.installOllama()
	c.root("ln -s /opt/ollama/bin/ollama /usr/bin")
	c.must(exec.Command("cp", binary, filepath.Join(c.tree, "home/alice")))
	return c
}

// editOllama does what `systemctl edit ollama` and a restart do.
func (c portOwner) editOllama(variables string) {
	const dir = "/etc/systemd/system/ollama.service.d"
	c.root("mkdir -p " + dir + `; printf '[Service]\nEnvironment=` + variables + `\n' >` + dir + "/override.conf")
	c.restartOllama()
}

func (c *computer) restartOllama() {
	c.root("systemctl daemon-reload; systemctl reset-failed ollama; systemctl restart ollama")
}

const bypass = "Ollama behind the proxy"

// onPort waits until a prompt to port 11434 gets a response, and returns from whom: Ollama, OllamaMax or bypass.
func (c *computer) onPort() string {
	c.t.Helper()
	var text string
	patiently(c.t, "port 11434 responds to a prompt", func() bool {
		text, _ = c.run("alice", `curl -si 127.0.0.1:11434/api/generate -d '{"model":"llama3.2","prompt":"Hi","options":{"num_predict":1}}'`)
		return strings.Contains(text, `"done":true`)
	})
	if strings.Contains(text, "X-Ollamamax-Node") {
		return "OllamaMax"
	}
	if strings.Contains(text, "X-Ollamamax-Bypass") {
		return bypass
	}
	return "Ollama"
}

func (c *computer) wantOnPort(want, when string) {
	c.t.Helper()
	// A node that starts is bypassed meanwhile.
	got := c.onPort()
	for deadline := time.Now().Add(patience); got == bypass && want == "OllamaMax" && time.Now().Before(deadline); got = c.onPort() {
		time.Sleep(200 * time.Millisecond)
	}
	if got != want {
		c.t.Fatalf("%s: got %s on port 11434, want %s\n%s", when, got, want, c.root("journalctl -n 40 -t ollamamax -t systemd"))
	}
}

// admitted returns the status that each of some callers gets on port 11434.
func (c portOwner) admitted() string {
	const curl = `curl -s -o /dev/null -w '%{http_code}' `
	var all strings.Builder
	for _, request := range []string{
		"/api/tags", "/v1/models -H 'Authorization: Bearer omx_wrong'", "/ -H 'Accept: text/html'",
		"/api/tags -H 'Origin: https://app.example'", "/api/tags -H 'Origin: https://other.example'",
		"/api/tags -H 'Origin: https://other.example' -H 'X-Page-Half: 1'", "/api/chat -X OPTIONS -H 'Origin: https://app.example'",
		"/api/tags -H 'Host: host.docker.internal'", "/api/tags -H 'Host: other.example' -H 'Authorization: Bearer x'",
		"/api/tags -H 'Host: nas.example' -H 'Origin: http://nas.example'", "/api/tags -H 'Host: nas.example' -H 'Origin: ftp://other.example'",
		"/api/codex/_health", "/api/%63odex/_health", "/api/codex/_health -H 'Origin: https://other.example'",
		"/api/codex/_health -H 'Host: other.example'",
		"/api/codex/_health -H 'X-Forwarded-For: 127.0.0.1' -H 'X-Ollamamax-Port-Caller: 127.0.0.1:1 HTTP/1.1 network'",
		"/api/tags -H 'Host: other.example' -H 'X-Ollamamax-Port-Caller: 127.0.0.1:1 HTTP/1.1 network'",
		"/ui/", "/metrics", "/healthz", "/api/v1/health", "/api/v1/nodes", "/api/v1/keys -d {}", "/api/v1/schedule/explain -d {}",
	} {
		local, _ := c.run("alice", curl+"127.0.0.1:11434"+request)
		remote, _ := c.home.types(c.laptop, curl+portOnLAN+request)
		fmt.Fprintf(&all, "%s here, %s from the laptop: %s\n", local, remote, request)
	}
	overIPv6, _ := c.run("alice", curl+"'[::1]:11434/api/tags'")
	fmt.Fprintf(&all, "%s over IPv6\n", overIPv6)
	return all.String()
}

// tokensRead returns how much of a prompt of over 10,000 tokens the model reads.
func (c portOwner) tokensRead() (int64, string) {
	body := `{"model":"long","stream":false,"options":{"num_predict":1},"prompt":"` + strings.Repeat("7", 10_000) + `"}`
	text := c.alice("curl -s 127.0.0.1:11434/api/generate -d '" + body + "'")
	return gjson.Get(text, "prompt_eval_count").Int(), gjson.Get(text, "error").Str
}

func TestTakingOverOllamasPortChangesNothingForItsClients(t *testing.T) {
	testenv.Tier(t, "e2e", "ci")
	t.Parallel()
	c := newPortOwner(t)
	c.must(exec.Command("install", "-m", "644", testModel(t, "-model", "noise", "-layers", "1", "-width", "64", "-context", "32768"), c.tree+"/opt/long.gguf"))
	c.alice("echo FROM /opt/long.gguf >Modelfile && ollama create long")
	closed := c.admitted()
	c.editOllama("OLLAMA_HOST=0.0.0.0 OLLAMA_ORIGINS=https://app.example")
	c.wantOnPort("Ollama", "before the installation")
	open, files := c.admitted(), c.files()
	clientsWork := func(when string) {
		c.alice("ollama run llama3.2 Hello")
		c.root("HOME=/usr/share/ollama setpriv --reuid=ollama --regid=ollama --clear-groups ollama list")
		if text, err := c.home.types(c.laptop, "OLLAMA_HOST="+portOnLAN+" ollama run llama3.2 Hello"); err != nil {
			t.Errorf("%s, the laptop gets %v: %s", when, err, text)
		}
		if got := c.admitted(); got != open {
			t.Errorf("%s: got\n%swant\n%s", when, got, open)
		}
	}
	clientsWork("before")

	c.givesOllamaTheUsualModes()
	screen, err := c.answering("sudo ./ollamamax install", "y", "y", "y")
	if err != nil || strings.Count(screen, endOfQuestion) != 3 || !strings.Contains(screen, "Whoever can reach 0.0.0.0:11434") {
		t.Fatalf("got %v, want three questions that name the callers:\n%s", err, screen)
	}
	t.Log(screen)
	if !strings.Contains(screen, "Let OllamaMax read Ollama's models?") || strings.Contains(screen, "cannot read Ollama's model folder") {
		t.Errorf("want the offer for Ollama's private home folder, and a node that reads the models:\n%s", screen)
	}
	c.root("setpriv --reuid=ollamamax --regid=ollamamax --init-groups sh -c " +
		"'cd ~ollama/.ollama && cat models/blobs/* >/dev/null && test ! -r id_ed25519 -a ! -w models -a ! -r ..'")
	rows := 0
	for line := range strings.Lines(screen[strings.LastIndex(screen, endOfQuestion):]) {
		rows += (len(line) + 79) / 80
	}
	if rows > 23 {
		t.Errorf("got %d rows after the last question, want one screen", rows)
	}
	c.wantOnPort("OllamaMax", "after the installation")
	clientsWork("with OllamaMax")
	c.refuses("alice", "curl -fsS 127.0.0.1:11435/api/tags", "401")
	if read, refusal := c.tokensRead(); read < 10_000 {
		t.Errorf("got %d tokens and %q, want the whole prompt", read, refusal)
	}
	text, _ := c.answering("ollamamax doctor")
	if !strings.HasPrefix(text, "WARN") || !strings.Contains(text, "without an API key at 10.11.43.2:11434") {
		t.Errorf("got\n%swant the warnings first, and one about the open port", text)
	}
	if text := c.alice("ollamamax status"); !strings.Contains(text, "long:latest") {
		t.Errorf("got\n%swant the loaded model", text)
	}
	c.alice("ollamamax drain studio --for 1h && ollama run llama3.2 Hello && ollamamax undrain studio")

	c.root("systemctl stop ollamamax")
	c.wantOnPort(bypass, "without the node")
	clientsWork("without the node")

	c.root("ollamamax install && ollamamax install --take-port")
	c.writeOllamaUnit()
	c.wantOnPort("OllamaMax", "after upgrades of both")
	c.off()
	c.boot()
	c.home.connect(c.name, c.pid, c.number)
	c.wantOnPort("OllamaMax", "after a power cut")

	c.editOllama("")
	for _, path := range [][2]string{{"true", "OllamaMax"}, {"systemctl stop ollamamax", bypass}} {
		c.root(path[0])
		c.wantOnPort(path[1], "with the new settings")
		if got := c.admitted(); got != closed {
			t.Errorf("on loopback, from %s: got\n%swant\n%s", path[1], got, closed)
		}
	}
	c.root("systemctl start ollamamax")
	c.editOllama("OLLAMA_HOST=0.0.0.0 OLLAMA_ORIGINS=https://app.example")
	patiently(t, "the port is open again", func() bool { return c.admitted() == open })

	c.alice("ollamamax key create ollama --role operator")
	c.root("ollamamax uninstall")
	c.wantOnPort("Ollama", "after uninstall")
	clientsWork("afterwards")
	c.wantOllamasHome("700", "after uninstall")
	if left := missing(c.files(), files); strings.Contains(left, "ollamamax") {
		t.Errorf("got these new files, want none of OllamaMax:\n%s", left)
	}
}

func TestOllamaKeepsItsPortWhenTakingItFails(t *testing.T) {
	testenv.Tier(t, "e2e")
	t.Parallel()
	c := newPortOwner(t)
	const take = "/home/alice/ollamamax install --take-port"

	c.root("systemctl stop ollama")
	c.refuses("root", take, "sudo systemctl start ollama")
	c.editOllama("OLLAMA_HOST=127.0.0.1:8080")
	patiently(t, "Ollama has moved", func() bool { _, err := c.run("alice", "curl 127.0.0.1:8080"); return err == nil })
	c.refuses("root", take, "listens on 127.0.0.1:8080")
	c.editOllama(`A=b\nIPAddressDeny=192.0.2.0/24`)
	c.onPort()
	c.refuses("root", take, "IPAddressDeny")
	c.editOllama("")
	c.wantOnPort("Ollama", "with its usual settings")
	c.refuses("root", take+" --engine none", "another engine")
	other := listenIn(t, c.pid, "127.0.0.1:11433")
	c.refuses("root", take, "another program uses 127.0.0.1:11433")
	other.Close()
	c.root("mount -o bind,ro /etc/systemd/system /etc/systemd/system")
	c.refuses("root", take, "is read-only, as on NixOS")
	c.root("umount /etc/systemd/system && test ! -e /etc/ollamamax")

	// These stand in for systemd's commands, and kill the installer at its nth call. That call may still take effect.
	const shim = `#!/bin/sh
echo >>/tmp/calls
[ $(wc -l </tmp/calls) != $KILL_AT ] || kill -9 $PPID
exec /usr/bin/${0##*/} "$@"
`
	for _, name := range []string{"systemctl", "systemd-run"} {
		if err := os.WriteFile(filepath.Join(c.tree, "opt", name), []byte(shim), 0o755); err != nil {
			t.Fatal(err)
		}
	}
	for _, change := range []struct{ command, undo, want string }{{take, take + "=false", "OllamaMax"}, {take + "=false", take, "Ollama"}} {
		for call := 1; ; call++ {
			text, err := c.run("root", fmt.Sprintf("rm -f /tmp/calls; KILL_AT=%d PATH=/opt:$PATH %s; exit", call, change.command))
			if err == nil && call > 1 {
				break
			}
			if !strings.Contains(text, "Killed") {
				t.Fatalf("%s: got %v, want a kill at call %d:\n%s", change.command, err, call, text)
			}
			patiently(t, "systemd has finished", func() bool { return c.root("pgrep 'systemctl|systemd-run'; systemctl -q list-jobs") == "" })
			c.onPort()
			c.restartOllama()
			if (c.onPort() == "Ollama") == (change.want == "Ollama") {
				c.root(change.undo)
			}
		}
		c.wantOnPort(change.want, "after "+change.command)
	}

	const dropIns = "/etc/systemd/system/ollama.service.d"
	c.root("mount -o bind,ro " + dropIns + " " + dropIns)
	c.refuses("root", take, "make "+dropIns+" writable")
	c.wantOnPort("Ollama", "with a read-only folder")
	c.root("umount " + dropIns)

	c.root(take)
	c.editOllama("OLLAMA_HOST=127.0.0.1:8080")
	c.refuses("alice", "curl 127.0.0.1:11434", "(7)")
	other = listenIn(t, c.pid, "127.0.0.1:11434")
	c.editOllama("")
	other.Close()
	c.onPort()
	if log := c.root("journalctl -u ollama"); !strings.Contains(log, "cannot listen on 127.0.0.1:11434, which another program may use") {
		t.Errorf("got\n%swant the reason why the port was not taken", log)
	}

	for _, byHand := range []string{
		"rm /usr/local/bin/ollamamax; systemctl restart ollama",
		"rm /usr/local/bin/ollamamax; systemctl kill ollamamax-port.service",
		"systemctl revert ollama; systemctl restart ollama",
		"sed -i 's,ExecStart=,&/usr/bin/env OLLAMA_HOST=0.0.0.0 ,' /etc/systemd/system/ollama.service; systemctl daemon-reload; systemctl restart ollama",
	} {
		c.root("systemctl reset-failed; " + take)
		c.wantOnPort("OllamaMax", "before "+byHand)
		c.root(byHand)
		patiently(t, "Ollama has its port after "+byHand, func() bool { return c.onPort() == "Ollama" })
	}
}

// TestRealOpenWebUIOnOllamasPort has one Open WebUI on another machine chat before, during and after a take-over.
func TestRealOpenWebUIOnOllamasPort(t *testing.T) {
	testenv.Tier(t, "e2e")
	fieldDir(t)
	c := newPortOwner(t)
	c.editOllama("OLLAMA_HOST=0.0.0.0")
	const addr = "10.11.43.1:8080"
	machines.Store(addr, c.laptop.pid)
	t.Cleanup(func() { machines.Delete(addr) })
	url := startOpenWebUIAt(t, fieldServer{url: portOnLAN}, addr, []string{"nsenter", "-t", c.laptop.pid, "-n"}).url
	_, account := ask(t, "POST", url+"/api/v1/auths/signup", `{"name":"Admin","email":"admin@example.com","password":"only-for-this-test"}`)
	header := []string{"Authorization", "Bearer " + gjson.Get(account, "token").Str, "Connection", "close"}

	for _, step := range [][2]string{
		{"true", "Ollama"}, {"/home/alice/ollamamax install --take-port --listen :11435", "OllamaMax"}, {"ollamamax uninstall", "Ollama"},
	} {
		c.root(step[0])
		c.wantOnPort(step[1], "after "+step[0])
		_, models := ask(t, "GET", url+"/api/models", "", header...)
		_, stream := ask(t, "POST", url+"/api/chat/completions",
			`{"model":"llama3.2:latest","stream":true,"messages":[{"role":"user","content":"Tell me a story."}]}`, header...)
		if got := readTurn(stream); !strings.Contains(models, "llama3.2") || !strings.Contains(got.Text, "village") {
			t.Errorf("after %s: got %s and %s, want the model and its story", step[0], models, stream)
		}
	}
}

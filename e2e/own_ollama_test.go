package e2e

import (
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
)

// This file has the steps by which TestTheDebianPackageInstallsUpgradesAndUninstalls tries `ollamamax cache on` and `off`.

const sharedPrompts = "/var/cache/ollamamax/prompts"

// installOllama runs a real Ollama as its installer does: as a service of the user ollama, whose group has alice too.
func (c *computer) installOllama() {
	c.t.Helper()
	from, to := engineDir(c.t), filepath.Join(c.tree, "opt/ollama")
	const script = `mkdir -p "$1/bin" && cp -L "$0/bin/ollama" "$1/bin" && cp -a "$0/lib" "$0/sentence.gguf" "$1" && chmod -R a+rX "$1"`
	c.must(exec.Command("sh", "-c", script, from, to))
	c.root("useradd -r -U -m -d /usr/share/ollama ollama && usermod -aG ollama alice")
	c.writeOllamaUnit()
	eventually(c.t, "the Ollama answers", func() bool {
		_, err := c.run("alice", "/opt/ollama/bin/ollama list")
		return err == nil
	})
	c.alice("echo FROM /opt/ollama/sentence.gguf >Modelfile && /opt/ollama/bin/ollama create llama3.2")
}

// writeOllamaUnit does with systemd what Ollama's installer does, also for an upgrade.
func (c *computer) writeOllamaUnit() {
	const unit = `[Service]
ExecStart=/opt/ollama/bin/ollama serve
User=ollama
Restart=always
RestartSec=3
UMask=077
Environment=OLLAMA_NO_CLOUD=1 LLAMA_ARG_THREADS=1
[Install]
WantedBy=default.target`
	c.root("echo '" + unit + "' >/etc/systemd/system/ollama.service")
	c.root("systemctl daemon-reload && systemctl enable ollama && systemctl restart ollama")
}

// refuses expects a command to fail with some words.
func (c *computer) refuses(user, command, words string) {
	c.t.Helper()
	if text, err := c.run(user, command); err == nil || !strings.Contains(text, words) {
		c.t.Errorf("%s: %v, want an error with %q:\n%s", command, err, words, text)
	}
}

// loadsAnew makes the Ollama start a new llama-server, which must answer.
func (c *computer) loadsAnew(when string) {
	c.t.Helper()
	const generate = `curl -s 127.0.0.1:11434/api/generate -d '{"model":"llama3.2","stream":false,`
	eventually(c.t, "the model is unloaded", func() bool {
		_, err := c.run("alice", generate+`"keep_alive":0}' && ! pgrep -u ollama -f llama-server`)
		return err == nil
	})
	if text := c.alice(generate + `"prompt":"Hello","options":{"num_predict":2}}'`); !strings.Contains(text, `"done":true`) {
		c.t.Errorf("%s, Ollama cannot load its model: %s\n%s", when, text, c.root("journalctl -u ollama -n 60"))
	}
}

// asNode runs a command as the service's user, in the service's sandbox.
func (c *computer) asNode(command string) string {
	c.t.Helper()
	return c.root("nsenter -m -t $(systemctl show -P MainPID ollamamax) setpriv --reuid=ollamamax --regid=ollamamax --init-groups " +
		"sh -c '" + command + "'")
}

// askRunner finds the Ollama's llama-server as the node does, and has it save or restore its slot.
func (c *computer) askRunner(action, file string) string {
	c.t.Helper()
	port := regexp.MustCompile(`--port (\d+)`).FindStringSubmatch(c.asNode("pgrep -a -u ollama"))
	if port == nil {
		c.t.Fatal("the service's user sees no llama-server")
	}
	return c.root(`curl -s '127.0.0.1:` + port[1] + `/slots/0?action=` + action + `' -d '{"filename":"` + file + `"}'`)
}

func (c *computer) hasNoCache(after string) {
	c.t.Helper()
	if text := c.root("find /etc /var/cache -name llama.cpp -o -path '/var/cache/ollamamax*'"); text != "" {
		c.t.Errorf("after %s, this is left:\n%s", after, text)
	}
}

// installsWithoutTheCache expects an installation to name the command, and neither to ask nor to turn the cache on.
func (c *computer) installsWithoutTheCache(install string) {
	c.t.Helper()
	if text := c.root(install); !strings.Contains(text, "run `sudo ollamamax cache on`") || strings.Contains(text, "[y/N]") {
		c.t.Errorf("%s:\n%s", install, text)
	}
	c.hasNoCache(install)
}

// answeringYes runs a command at a terminal, and types y once the command has offered the KV cache.
func answeringYes(command string) string {
	const await = `timeout 300 sh -c "until grep -qsE 'y/N|cache on' screen; do sleep 0.2; done"`
	return "rm -f screen; { " + await + "; echo y; } | script -qefc '" + command + "' screen"
}

// asksForTheCache installs the service at a terminal. Only a first installation in the foreground asks, and only while the cache is off.
func (c *computer) asksForTheCache() {
	c.t.Helper()
	c.installsWithoutTheCache(answeringYes("timeout 600 ollamamax install; true")) // timeout makes it a background job
	c.installsWithoutTheCache(answeringYes("ollamamax install"))
	c.root("ollamamax uninstall --force")
	if text := c.root(answeringYes("ollamamax install --take-port=false")); !strings.Contains(text, "[y/N]") || !strings.Contains(text, sharedPrompts) {
		c.t.Errorf("a first installation at a terminal:\n%s", text)
	}
	if text := c.root("ollamamax install"); strings.Contains(text, "KV cache") {
		c.t.Errorf("the cache is on, and is offered again:\n%s", text)
	}
	c.loadsAnew("after the installation has turned the cache on")
	patiently(c.t, "the node says that its cache is on", func() bool { return strings.HasSuffix(c.alice("ollamamax cache"), " on\n") })
}

func (c *computer) turnsTheCacheOnAndOff() {
	c.t.Helper()
	user := reader{t: c.t, strict: true, types: func(s step) (string, error) {
		return c.run("root", "umask 077; "+strings.TrimPrefix(s.command, "sudo "))
	}}
	c.root("mkdir /etc/llama.cpp; echo threads = 1 >/etc/llama.cpp/config.ini")
	c.refuses("root", "ollamamax cache on", "/usr/share/ollama/.config/llama.cpp/config.ini")
	c.root("ollamamax cache off && grep -qx 'threads = 1' /etc/llama.cpp/config.ini && rm -r /etc/llama.cpp")
	c.root("ollamamax cache on --dry-run")
	c.hasNoCache("a dry run")

	guide := steps(c.t, "kv-cache.md", "Keep the KV cache when a model is unloaded")
	user.follow(guide[:1])
	c.loadsAnew("with the cache on")
	// These files lack the node's prefix, so that the running node leaves them alone.
	if text := c.askRunner("save", "saved"); !strings.Contains(text, "n_saved") {
		c.t.Fatalf("the slot is not saved: %s", text)
	}
	c.root("ollamamax cache on") // keeps the file
	c.asNode("umask 077; cd " + sharedPrompts + " && mv saved renamed && cat renamed >copied")
	if text := c.askRunner("restore", "copied"); !strings.Contains(text, "n_restored") {
		c.t.Errorf("the engine cannot read the node's file: %s", text)
	}
	c.refuses("root", "setpriv --reuid=alice --regid=alice --init-groups cat "+sharedPrompts+"/renamed", "Permission denied")
	c.asNode("! test -w /etc/llama.cpp/config.ini")          // root's programs read it too
	c.alice("/opt/ollama/lib/ollama/llama-server --version") // the closed folder does not stop another user's llama.cpp

	c.asNode("cd " + sharedPrompts + " && mv renamed omx-1 && mv copied omx-2")
	c.refuses("alice", "ollamamax cache off", "with sudo")
	user.strict = false
	user.follow(guide[1:])
	c.hasNoCache("`ollamamax cache off`")
	c.loadsAnew("with the cache off")
	if text := c.askRunner("save", "saved"); strings.Contains(text, "n_saved") {
		c.t.Errorf("with the cache off, the slot is saved: %s", text)
	}
}

// keepsTheFilesOfARepair tries to uninstall while the node has a list of models that it must put back into Ollama.
func (c *computer) keepsTheFilesOfARepair() {
	c.t.Helper()
	const list = "/var/lib/ollamamax/spool/away.json"
	c.root("echo [] >" + list)
	if text, err := c.run("root", "ollamamax uninstall"); err == nil || !strings.Contains(text, "is repairing a model") {
		c.t.Errorf("got %v and %q, want a refusal because of the repair", err, text)
	}
	c.root("rm " + list)
}

// loadsWhateverIsDeleted takes the service and its files away without asking OllamaMax, and then uninstalls the rest.
func (c *computer) loadsWhateverIsDeleted() {
	c.t.Helper()
	for _, deleted := range []string{sharedPrompts, "/var/cache/ollamamax/*.ini", "/var/cache/ollamamax"} {
		c.root("ollamamax cache on && (rm -r " + deleted + " || rm -r " + deleted + ")") // the node may just write there
		c.loadsAnew("without " + deleted)
	}
	c.root("ollamamax cache on && systemctl stop ollamamax && userdel ollamamax && mv /usr/bin/ollamamax /tmp")
	c.root("rm -r /var/lib/ollamamax && find " + sharedPrompts + " -mindepth 1 -delete")
	c.loadsAnew("without OllamaMax, its user and its files")

	c.root("mv /tmp/ollamamax /usr/bin && ollamamax install && ollamamax cache on")
	c.asNode("echo a prompt >" + sharedPrompts + "/omx-1")
	c.keepsTheFilesOfARepair()
	c.root("ollamamax uninstall")
	c.hasNoCache("`ollamamax uninstall`")
}

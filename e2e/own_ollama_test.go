package e2e

import (
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
)

// This file has the steps by which TestTheDebianPackageInstallsUpgradesAndUninstalls tries the changes to a user's own Ollama:
// `ollamamax cache on` and `off`, and the opening of its home folder.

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

// installsUnasked runs a command of root at a terminal whose user would agree to everything. It expects no question, and no KV cache.
func (c *computer) installsUnasked(install string) {
	c.t.Helper()
	text, err := c.agreeingTo("sudo "+install, "?")
	if err != nil || strings.Contains(text, endOfQuestion) || !strings.Contains(text, "OllamaMax is running") {
		c.t.Errorf("%s: got %v, want an installation without questions:\n%s", install, err, text)
	}
	c.hasNoCache(install)
}

// opensOllamasHome agrees to the offer to read Ollama's models, which only a first installation in the foreground makes.
func (c *computer) opensOllamasHome() {
	c.t.Helper()
	c.givesOllamaTheUsualModes()
	c.installsUnasked("timeout 600 ollamamax install; true") // timeout makes it a background job
	c.installsUnasked("ollamamax install")
	c.wantOllamasHome("700", "without a yes")
	c.root("ollamamax uninstall --force")

	const question = "Let OllamaMax read Ollama's models?"
	text, err := c.agreeingTo("sudo ollamamax install", question)
	if err != nil || !strings.Contains(text, question) || strings.Contains(text, "cannot read Ollama's model folder") {
		c.t.Errorf("got %v, want the offer, and a node that reads the models:\n%s", err, text)
	}
	c.wantOllamasHome("710", "after a yes")
	c.hasNoCache("a first installation at a terminal")
}

// givesOllamaTheUsualModes undoes the strict umask of the tests' Ollama. Only its home folder and its key stay private.
// Changing the modes is not enough, because Ollama creates more folders when it restarts.
func (c *computer) givesOllamaTheUsualModes() {
	const dir = "/etc/systemd/system/ollama.service.d"
	c.root("mkdir -p " + dir + `; printf '[Service]\nUMask=022\n' >` + dir + "/umask.conf")

	// A starting Ollama deletes its empty folders, which would fail a chmod at that moment.
	c.root("chmod 755 ~ollama/.ollama && chmod -R go+rX ~ollama/.ollama/models")
	c.root("systemctl daemon-reload; systemctl reset-failed ollama; systemctl restart ollama")
	c.loadsAnew("with the usual umask")
}

func (c *computer) wantOllamasHome(mode, when string) {
	c.t.Helper()
	if got := strings.TrimSpace(c.root("stat -c %a ~ollama")); got != mode {
		c.t.Errorf("%s: got the mode %s for Ollama's home folder, want %s", when, got, mode)
	}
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

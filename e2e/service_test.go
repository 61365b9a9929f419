package e2e

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// computer is a small Debian that systemd runs, with a user alice who may use sudo.
type computer struct {
	t               *testing.T
	home            *home
	name, tree, pid string
	number          int
	process, ollama *program
}

// newComputer starts a computer on the home's network.
func (h *home) newComputer(name string, number int) *computer {
	h.t.Helper()
	c := &computer{t: h.t, name: name, number: number, home: h, tree: filepath.Join(h.t.TempDir(), "tree")}
	c.must(exec.Command("cp", "-a", debianTree(h.t), c.tree))
	dist, err := filepath.Abs("../dist")
	if err != nil {
		h.t.Fatal(err)
	}
	c.must(exec.Command("cp", "-a", dist, filepath.Join(c.tree, "dist")))
	c.boot()
	h.connect(name, c.pid, number)
	c.root("useradd -m alice")

	// An Ollama that cannot resolve localhost gives each llama-server a random port, which is sometimes in use.
	c.root("echo 127.0.0.1 localhost >/etc/hosts && chmod 644 /etc/hosts")
	return c
}

func (c *computer) must(cmd *exec.Cmd) {
	c.t.Helper()
	if text, err := cmd.CombinedOutput(); err != nil {
		c.t.Fatalf("%s: %v\n%s", strings.Join(cmd.Args, " "), err, text)
	}
}

// boot starts systemd and waits until the computer is up.
func (c *computer) boot() {
	c.t.Helper()
	mounts, err := os.ReadFile("/proc/mounts")
	groups := regexp.MustCompile(`(?m)^cgroup2 (\S+) `).FindSubmatch(mounts)
	if err != nil || groups == nil {
		testenv.Missing(c.t, "cgroup v2", "boot with systemd.unified_cgroup_hierarchy=1")
	}
	group := filepath.Join(string(groups[1]), fmt.Sprintf("ollamamax-%s-%d-%d", c.name, os.Getpid(), time.Now().UnixNano()))
	if err := os.Mkdir(group, 0o755); err != nil {
		testenv.Missing(c.t, "a cgroup of its own", asRoot)
	}
	c.process = start(c.t, nil, "sh", "-c", `echo $$ >"$0/cgroup.procs" && exec unshare -n -u -m -p -i -C --fork --kill-child sh boot.sh "$1" "$2"`, group, c.tree, c.name)
	c.t.Cleanup(func() {
		c.off()
		eventually(c.t, "the control group is empty", func() bool {
			return exec.Command("find", group, "-depth", "-type", "d", "-exec", "rmdir", "{}", ";").Run() == nil
		})
	})
	eventually(c.t, c.name+" has started", func() bool {
		children, err := os.ReadFile(fmt.Sprintf("/proc/%d/task/%[1]d/children", c.process.Process.Pid))
		c.pid = strings.TrimSpace(string(children))
		if err != nil || c.pid == "" {
			return false
		}
		text, _ := c.run("root", "systemctl is-system-running")
		return strings.Contains(text, "running") || strings.Contains(text, "degraded")
	})
}

// off cuts the computer's power.
func (c *computer) off() {
	if c.ollama != nil {
		c.ollama.kill()
	}
	select {
	case <-c.process.exited:
	default:
		_ = exec.Command("kill", "-KILL", c.pid).Run() // the first process takes all others with it
		<-c.process.exited
	}
}

// run runs a command in the computer as alice, or as root like alice with sudo.
func (c *computer) run(user, command string) (string, error) {
	text, err := c.command(user, command).CombinedOutput()
	return string(text), err
}

func (c *computer) command(user, command string) *exec.Cmd {
	args := []string{"-t", c.pid, "-a", "-r", "env", "-i", "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin", "OLLAMAMAX_RELEASE=file:///dist"}
	if user == "root" {
		args = append(args, "HOME=/root", "SUDO_UID=1000")
	} else {
		args = append(args, "HOME=/home/alice", "setpriv", "--reuid=1000", "--regid=1000", "--clear-groups")
	}
	return exec.Command("nsenter", append(args, "sh", "-c", "cd; "+command)...)
}

func (c *computer) root(command string) string  { c.t.Helper(); return c.mustRun("root", command) }
func (c *computer) alice(command string) string { c.t.Helper(); return c.mustRun("alice", command) }

func (c *computer) mustRun(user, command string) string {
	c.t.Helper()
	text, err := c.run(user, command)
	if err != nil {
		c.t.Fatalf("%s on %s: %s: %v\n%s", user, c.name, command, err, text)
	}
	return text
}

// terminal returns a command as it runs at a terminal.
func terminal(command string) string { return "script -qec '" + command + "' /dev/null" }

// startOllama runs a real Ollama beside the computer's programs, on 127.0.0.1:11434 there.
func (c *computer) startOllama(models ...string) {
	c.t.Helper()
	home := c.t.TempDir()
	env := []string{"HOME=" + home, "OLLAMA_NO_CLOUD=1"}
	in := []string{"-t", c.pid, "-n", newest(c.t)}
	c.ollama = start(c.t, env, "nsenter", append(in, "serve")...)
	ollama := func(args ...string) ([]byte, error) {
		cmd := exec.Command("nsenter", append(in, args...)...)
		cmd.Env = append(os.Environ(), env...)
		return cmd.CombinedOutput()
	}
	eventually(c.t, "the Ollama of "+c.name+" answers", func() bool { _, err := ollama("list"); return err == nil })
	for _, m := range models {
		file := filepath.Join(home, "Modelfile")
		if err := os.WriteFile(file, []byte("FROM "+filepath.Join(engineDir(c.t), "sentence.gguf")+"\n"), 0o644); err != nil {
			c.t.Fatal(err)
		}
		if text, err := ollama("create", m, "-f", file); err != nil {
			c.t.Fatalf("%v\n%s", err, text)
		}
	}
}

// machines returns how many machines of a computer's cluster are up.
func (c *computer) machines() int {
	text, _ := c.run("alice", "ollamamax status --json")
	return len(gjson.Get(text, `nodes.#(condition=="alive")#`).Array())
}

// TestTwoBareMachinesAndAPhoneInThreeCommands installs what `make package` made on computers that have nothing but a Debian and an Ollama.
func TestTwoBareMachinesAndAPhoneInThreeCommands(t *testing.T) {
	testenv.Tier(t, "e2e", "figures")
	t.Parallel()
	debianTree(t)
	h := newHome(t, "phone")
	studio, tower := h.newComputer("studio", 2), h.newComputer("tower", 3)
	studio.startOllama("llama3.2")
	tower.startOllama("llama3.2")
	before := tower.files()

	began := time.Now()
	installed := studio.root(terminal("env -u OLLAMAMAX_RELEASE sh /dist/install.sh --listen :11435"))
	link := regexp.MustCompile(`http://\S+/ui/invite#\S+`).FindString(installed)
	if link == "" {
		t.Fatalf("the first machine gave no link for a phone:\n%s", installed)
	}
	token := start(t, nil, "nsenter", studio.command("alice", terminal("ollamamax token create")).Args[1:]...)
	var line string
	eventually(t, "the line for the second machine is there", func() bool {
		line = regexp.MustCompile(`echo \S+ \| sudo .*`).FindString(token.output.String())
		return line != ""
	})
	tower.root(strings.Replace(strings.TrimSpace(line), `sudo "$(command -v ollamamax || echo ./ollamamax)" install`, "sh /dist/install.sh", 1))
	eventually(t, "the terminal of the first machine says that the second has arrived", func() bool {
		return strings.Contains(token.output.String(), "tower has joined the cluster")
	})
	key := h.accepts(h.machines["phone"], link)
	response := ""
	eventually(t, "the phone has an answer", func() bool {
		response, _ = h.types(h.machines["phone"], `curl -s http://10.11.43.3:11435/api/generate -H "Authorization: Bearer `+key+`" -d '{"model":"llama3.2","prompt":"Hello","stream":false}'`)
		return gjson.Get(response, "done").Bool()
	})
	t.Logf("from two bare machines to an answer on a phone: %.1f s", time.Since(began).Seconds())

	// The first line that install has printed works, although the machine asks for keys. It has no ollama command.
	useIt := regexp.MustCompile(`Use it +(.*)ollama list`).FindStringSubmatch(installed)
	if useIt == nil || !strings.Contains(studio.alice(useIt[1]+`curl -fsS "$OLLAMA_HOST/api/tags"`), "llama3.2") {
		t.Errorf("the line for the first use does not list the models:\n%s", installed)
	}

	if text, err := studio.run("alice", "ollamamax doctor"); err != nil {
		t.Errorf("the doctor finds fault with machines that are well: %v\n%s", err, text)
	} else {
		t.Log(text)
	}

	for _, c := range []*computer{studio, tower} {
		c.off()
	}
	for i, c := range []*computer{studio, tower} { // before the router, which gives out other addresses
		c.boot()
		eventually(t, c.name+" serves without a network", func() bool { return c.machines() == 1 })
		h.connect(c.name, c.pid, 20+i)
		c.startOllama("llama3.2")
	}
	began = time.Now()
	eventually(t, "machines whose power was cut find each other", func() bool { return tower.machines() == 2 && studio.machines() == 2 })
	t.Logf("after a power cut, with new addresses, they found each other in %.0f s", time.Since(began).Seconds())

	t.Log(tower.root("ollamamax uninstall --force"))
	eventually(t, "the machine has left its cluster, and is not merely offline", func() bool {
		text, _ := studio.run("alice", "ollamamax status --json")
		return gjson.Get(text, "nodes.#").Int() == 1
	})
	if after := tower.files(); after != before {
		t.Errorf("uninstall leaves files behind:\n%s", missing(after, before))
	}
}

// TestTheDebianPackageInstallsUpgradesAndUninstalls installs the .deb for a user who has run `ollamamax serve` before.
func TestTheDebianPackageInstallsUpgradesAndUninstalls(t *testing.T) {
	testenv.Tier(t, "e2e")
	t.Parallel()
	debianTree(t)
	c := newHome(t).newComputer("mini", 1)
	c.installOllama()
	const deb = "dpkg -i /dist/ollamamax-linux-amd64.deb"
	if text := c.root(deb); !strings.Contains(text, "sudo ollamamax install") {
		t.Errorf("the package does not say how to go on:\n%s", text)
	}
	id := func() string {
		text, _ := c.run("alice", "ollamamax status --json")
		return gjson.Get(text, "cluster_id").String() + gjson.Get(text, "nodes.0.id").String()
	}

	serve := start(t, nil, "nsenter", c.command("alice", "exec ollamamax serve").Args[1:]...)
	eventually(t, "the node of the person answers", func() bool { return id() != "" })
	was := id()
	c.alice("ollamamax key create --name open-webui")
	c.refuses("alice", "ollamamax cache on", "with sudo")
	if text, err := c.run("root", "ollamamax install"); err == nil || !strings.Contains(text, "stop it") {
		t.Errorf("a service beside a running node: %v\n%s", err, text)
	}
	c.root("pkill -u alice -x ollamamax")
	<-serve.exited

	c.installsUnasked("umask 077; yes | ollamamax install --engine-url 127.0.0.1:11434")
	if text := c.alice("ollamamax config show"); !strings.Contains(text, "url: http://127.0.0.1:11434 # /etc/ollamamax/config.yaml") {
		t.Errorf("the service does not use the engine that install has named:\n%s", text)
	}
	if now := id(); now != was {
		t.Errorf("the service is another machine than the one before: %s and not %s", now, was)
	}
	if text := c.alice("ollamamax user list"); !strings.Contains(text, "open-webui") {
		t.Errorf("the service does not know who had a key:\n%s", text)
	}

	c.root(`cp /etc/ollamamax/config.yaml /tmp/good; echo "api: {lissten: x}" >/etc/ollamamax/config.yaml`)
	if text, err := c.run("root", "ollamamax install --listen :11435"); err == nil || !strings.Contains(text, "lissten") || id() != was {
		t.Errorf("settings with a mistake: %v\n%s", err, text)
	}

	c.alice("mkdir run; echo mine >run/letter") // a folder of that name in the data directory goes with the service
	c.root(`(cat /tmp/good; echo "node: {data_dir: /home/alice}") >/etc/ollamamax/config.yaml`)
	if text, err := c.run("root", "ollamamax install"); err == nil || !strings.Contains(text, "/home/alice/ollamamax") {
		t.Errorf("a person's folder becomes the service's: %v\n%s", err, text)
	}
	if text, err := c.run("alice", "cat run/letter; echo more >>run/letter"); err != nil || text != "mine\n" {
		t.Errorf("a person has lost a letter: %v\n%s", err, text)
	}
	c.root("cp /tmp/good /etc/ollamamax/config.yaml")

	pid := c.root("systemctl show -P MainPID ollamamax")
	c.root(deb)
	eventually(t, "the new version serves as the same machine", func() bool { return id() == was })
	if now := c.root("systemctl show -P MainPID ollamamax"); now == pid {
		t.Error("an upgrade leaves the old program running")
	}

	c.turnsTheCacheOnAndOff()
	c.root("ollamamax cache on")
	c.root("ollamamax install --take-port")
	c.root(deb)
	c.wantOnPort("OllamaMax", "after the package's upgrade")
	t.Log(c.root("dpkg -r ollamamax"))
	c.wantOnPort("Ollama", "after the package's removal")
	c.hasNoCache("the package's removal")
	if text, _ := c.run("root", "systemctl is-active ollamamax; ls /var/lib/ollamamax"); strings.HasPrefix(text, "active") || !strings.Contains(text, "identity.key") {
		t.Errorf("after the package's removal:\n%s", text)
	}
	c.root(deb)
	c.opensOllamasHome()
	c.root("dpkg -r ollamamax")
	c.wantOllamasHome("700", "after the package's removal")

	c.root(deb + " && ollamamax install")
	c.loadsWhateverIsDeleted()
}

// files lists the computer's files, without those that systemd and Debian write by themselves.
func (c *computer) files() string {
	return c.root(`find / -xdev \( -path /var/log -o -path /var/lib/systemd -o -path /tmp -o -path "/etc/*-" -o -path "/etc/.*" -o -path /var/tmp \) -prune -o -print | sort`)
}

// missing returns the lines of a text that another one lacks.
func missing(in, from string) string {
	var lines []string
	for line := range strings.SplitSeq(in, "\n") {
		if !strings.Contains(from, line+"\n") {
			lines = append(lines, line)
		}
	}
	return strings.Join(lines, "\n")
}

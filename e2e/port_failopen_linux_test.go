package e2e

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// steadyClient opens a connection to port 11434 every 100 ms, for a prompt or the list of models. It is a service, so that it can begin at boot.
const steadyClient = `ask() { curl -s -m 60 -o /dev/null -w '%{exitcode} %{http_code} %{time_total}\n' "$@" >>/run/requests & sleep 0.1; }
until [ -e /run/enough ]; do
  ask 127.0.0.1:11434/api/generate -d '{"model":"llama3.2","prompt":"Hi","options":{"num_predict":1}}'
  ask 127.0.0.1:11434/api/tags
done
wait
`

// outage is what the steadyClient has seen.
type outage struct {
	sent, refused, failed int     // a failed request had a connection, but no status 200
	longest               float64 // seconds
}

func (c *computer) write(file, text string) {
	c.t.Helper()
	if err := os.WriteFile(filepath.Join(c.tree, file), []byte(text), 0o755); err != nil {
		c.t.Fatal(err)
	}
}

func (c *computer) addSteadyClient() {
	// Beside other tests, so many prompts would only pile up.
	script := steadyClient
	if !quiet {
		script = strings.Replace(script, "/api/generate", "/api/show", 1)
	}
	c.write("opt/steady", script)
	c.write("etc/systemd/system/steady.service", "[Service]\nExecStart=/bin/sh /opt/steady\n[Install]\nWantedBy=multi-user.target\n")
	c.root("systemctl daemon-reload")
}

// during runs the steadyClient from before an event until a second after it.
func (c *computer) during(name string, event func()) (seen outage) {
	c.t.Helper()
	c.root("rm -f /run/enough /run/requests; systemctl reset-failed; systemctl start steady; sleep 0.3")
	event()
	text := c.root("sleep 1; touch /run/enough; while systemctl -q is-active steady; do sleep 0.2; done; cat /run/requests")

	for line := range strings.Lines(text) {
		var exit, status string
		var seconds float64
		if _, err := fmt.Sscan(line, &exit, &status, &seconds); err != nil {
			c.t.Fatalf("%q: %v", line, err)
		}
		seen.sent++
		seen.longest = max(seen.longest, seconds)
		if exit == "7" {
			seen.refused++
		} else if exit != "0" || status != "200" {
			seen.failed++
		}
	}
	c.t.Logf("%s: %+v", name, seen)
	return seen
}

// beginStream starts a response that does not end by itself, with a model of its own.
func (c *computer) beginStream() *program {
	const curl = `exec curl -sN 127.0.0.1:11434/api/generate -d '{"model":"noise","prompt":"Hi","options":{"num_predict":1000000}}'`
	stream := start(c.t, nil, "nsenter", c.command("alice", "echo $$ >stream; "+curl).Args[1:]...)
	patiently(c.t, "the stream has begun", func() bool { return strings.Contains(stream.output.String(), "response") })
	return stream
}

// The times are judged only by `make figures`.
func TestLosingTheNodeLeavesOllamaOnItsPort(t *testing.T) {
	testenv.Tier(t, "e2e", "figures")
	t.Parallel()
	c := newPortOwner(t)
	c.must(exec.Command("install", "-m", "644", filepath.Join(engineDir(t), "noise.gguf"), c.tree+"/opt"))
	c.alice("echo FROM /opt/noise.gguf >Modelfile && ollama create noise")
	c.addSteadyClient()
	c.root("/home/alice/ollamamax install --take-port")
	c.wantOnPort("OllamaMax", "after the installation")
	ollama := c.root("systemctl show -P MainPID ollama")

	survives := func(name, fault, repair string, longest float64) {
		seen := c.during(name, func() {
			c.root(fault)
			patiently(t, "the node is bypassed after "+name, func() bool { return c.onPort() == bypass })
			c.root("sleep 1; " + repair)
			c.wantOnPort("OllamaMax", "after the repair of "+name)
		})
		// A crash breaks the requests that the node has accepted.
		if seen.refused > 0 || (seen.failed > 0 && name != "a crash") || (quiet && seen.longest > longest) {
			t.Errorf("%s: got %+v, want every request served within %v s", name, seen, longest)
		}
	}
	const restart = "systemctl restart ollamamax"
	const state = "/var/lib/ollamamax/raft/raft.db"
	const saysSo = "for c in status doctor; do ollamamax $c 2>&1 | grep 'bypass the node' || exit; done; "
	survives("a stop", "systemctl stop ollamamax", saysSo+restart, 1)
	survives("a crash", "chmod -x /usr/local/bin/ollamamax; systemctl kill -s KILL ollamamax", "chmod +x /usr/local/bin/ollamamax", 1)
	survives("a typo", "echo lissten: x >>/etc/ollamamax/config.yaml; "+restart, "sed -i /lissten/d /etc/ollamamax/config.yaml; "+restart, 1)
	survives("damaged state", "systemctl stop ollamamax; cp "+state+" /tmp; head -c 65536 /dev/zero >"+state+"; "+restart,
		"systemctl stop ollamamax; cp /tmp/raft.db "+state+"; "+restart, 1)
	c.root("systemctl kill -s STOP ollamamax")
	survives("a frozen node", "sleep 2", "systemctl kill -s CONT ollamamax", 5)
	c.beginStream()
	survives("a restart during a stream", "systemctl --no-block restart ollamamax", "kill $(cat /home/alice/stream); true", 1)

	const proxyID = "systemctl show -P MainPID ollamamax-port.service"
	oldProxy := c.root(proxyID)
	seen := c.during("an upgrade", func() { c.root("/home/alice/ollamamax install") })
	if seen.refused+seen.failed > 0 || (quiet && seen.longest > 1) {
		t.Errorf("an upgrade: got %+v, want every request served within 1 s", seen)
	}
	patiently(t, "the upgrade has replaced the proxy", func() bool { return c.root(proxyID) != oldProxy })

	if seen := c.during("a crash of the proxy", func() { c.root("systemctl kill -s KILL ollamamax-port.service") }); seen.refused > 0 {
		t.Errorf("a crash of the proxy: got %+v, want no refusal", seen)
	}
	for _, units := range []string{"'ollamamax*'", "ollamamax-port.socket"} {
		c.root("systemctl stop " + units + "; " + restart)
		c.wantOnPort("OllamaMax", "after a stop of "+units)
	}
	c.root("systemctl isolate default.target")
	c.wantOnPort("OllamaMax", "in the end")
	if now := c.root("systemctl show -P MainPID ollama"); now != ollama {
		t.Errorf("got Ollama's process %s, want still %s", now, ollama)
	}
}

func TestAResponseOnTheTakenPortSurvivesItsOllama(t *testing.T) {
	testenv.Tier(t, "e2e")
	t.Parallel()
	c := newPortOwner(t)
	tower := c.home.newComputer("tower", 3)
	tower.installOllama()
	for _, pc := range []*computer{c.computer, tower} {
		pc.must(exec.Command("install", "-m", "755", binary, filepath.Join(engineDir(t), "noise.gguf"), pc.tree+"/opt"))
		pc.alice("echo FROM /opt/noise.gguf >Modelfile && /opt/ollama/bin/ollama create noise")
	}
	c.root("/opt/ollamamax install --take-port")
	tower.root("/opt/ollamamax install --join " + strings.TrimSpace(c.alice("ollamamax token create 2>/dev/null")))

	for _, fault := range []string{"systemctl stop ollama", "systemctl kill -s KILL ollama; systemctl stop ollama"} {
		c.root("systemctl start ollama; ollamamax drain tower")
		c.wantOnPort("OllamaMax", "before "+fault)
		stream := c.beginStream()

		// The runner is frozen, so that the response is still short when the other node resumes it.
		c.root("pkill -STOP -P $(systemctl show -P MainPID ollama); ollamamax undrain tower; " + fault)
		patiently(t, "the other node has the response", func() bool {
			return strings.Contains(c.alice("ollamamax requests"), "tower") || strings.Contains(stream.output.String(), `"error"`)
		})
		before := len(stream.output.String())
		if text := stream.output.String(); strings.Contains(text, `"error"`) {
			t.Fatalf("after %s: got %s, want more text", fault, text[max(0, before-500):])
		}
		patiently(t, "the response goes on", func() bool { return len(stream.output.String()) > before+2000 })
		c.alice("kill $(cat stream); true")
	}
}

func TestAnUpgradeConvertsTheTakeoverOfRelease070(t *testing.T) {
	testenv.Tier(t, "releases", "figures")
	t.Parallel()
	c := newPortOwner(t)
	c.must(exec.Command("cp", filepath.Join(releases, "3b2fc5e", "takeover.tar.gz"), c.tree+"/opt"))
	c.addSteadyClient()
	c.root("/home/alice/ollamamax install")

	// The drop-in runs the installed program before Ollama starts. Today's would start the proxy, so a script stands in for 0.7.0 then.
	// Without a proxy, today's node serves the port itself, as 0.7.0 did.
	c.write("opt/move", "#!/bin/sh\nexec tar -C / -xzf /opt/takeover.tar.gz run\n")
	takeAsOfOld := func() {
		c.root(`set -e; tar -C / -xzf /opt/takeover.tar.gz etc; systemctl daemon-reload; systemctl reset-failed
			mv /usr/local/bin/ollamamax /opt/today; cp /opt/move /usr/local/bin/ollamamax; systemctl restart ollama
			mv /opt/today /usr/local/bin/ollamamax; systemctl restart ollamamax`)
		c.wantOnPort("OllamaMax", "with the files of 0.7.0")
		if _, err := c.run("root", "systemctl is-active ollamamax-port.socket"); err == nil {
			t.Fatal("got a proxy before the conversion, want the node itself on the port")
		}
	}

	takeAsOfOld()
	ollama := c.root("systemctl show -P MainPID ollama")
	if seen := c.during("the conversion", func() { c.root("/home/alice/ollamamax install") }); quiet && seen.refused > 50 {
		t.Errorf("got %+v, want the port closed for at most 5 s", seen)
	}
	c.wantOnPort("OllamaMax", "after the upgrade")
	c.root("systemctl stop ollamamax")
	c.wantOnPort(bypass, "after the upgrade, without the node")
	c.root("systemctl stop 'ollamamax*'; systemctl start ollamamax")
	c.wantOnPort("OllamaMax", "after the upgrade and a stop of all units")
	if now := c.root("systemctl show -P MainPID ollama"); now != ollama {
		t.Errorf("got Ollama's process %s, want still %s", now, ollama)
	}

	// This stands in for systemctl, and kills the conversion before its nth call that changes something.
	c.write("usr/local/bin/systemctl", `#!/bin/sh
if grep -q convert /proc/$PPID/cmdline && [ $1 != show -a $1 != is-active ]; then
  echo >>/run/calls
  [ $(wc -l </run/calls) != $(cat /run/kill-at) ] || exec kill -9 $PPID
fi
exec /usr/bin/systemctl "$@"
`)
	for call := 1; ; call++ {
		c.root("ollamamax ollama-port return")
		c.wantOnPort("Ollama", "after giving the port back")
		takeAsOfOld()
		text, err := c.run("root", fmt.Sprintf("rm -f /run/calls; echo %d >/run/kill-at; /home/alice/ollamamax install", call))
		if err == nil && call > 1 {
			break
		}
		if !strings.Contains(text, "start the proxy of port 11434") {
			t.Fatalf("got %v, want a kill at call %d:\n%s", err, call, text)
		}
		c.wantOnPort("OllamaMax", fmt.Sprint("after a kill at call ", call))
	}
}

func TestFiguresOfTheTakenPortBesideOllamaAlone(t *testing.T) {
	testenv.Tier(t, "e2e", "figures")
	figures(t)
	c := newPortOwner(t)
	c.addSteadyClient()
	c.root("systemctl enable steady")
	measure := func(who string) map[string]outage {
		seen := map[string]outage{}
		for name, event := range map[string]func(){
			"a boot":           func() { c.off(); c.boot() },
			"Ollama's restart": func() { c.root("systemctl restart ollama") },
			"Ollama's crash":   func() { c.root("systemctl kill -s KILL ollama") },
		} {
			c.wantOnPort(who, "before "+name)
			seen[name] = c.during(name+" with "+who, func() {
				event()
				c.wantOnPort(who, "after "+name)
				time.Sleep(2 * time.Second)
			})
		}
		return seen
	}

	alone := measure("Ollama")
	c.root("/home/alice/ollamamax install --take-port")
	for name, got := range measure("OllamaMax") {
		if got.refused > alone[name].refused || got.longest > alone[name].longest+1 {
			t.Errorf("%s: got %+v, want no more refusals than %+v, and at most one more second", name, got, alone[name])
		}
	}

	const usage = "cd /proc/$(systemctl show -P MainPID ollamamax-port.service); grep -E '^(Rss|Pss|Anonymous):' smaps_rollup; " +
		"echo ticks $(cut -d' ' -f14,15 stat)"
	t.Logf("the proxy, before and after an idle minute:\n%s", c.root(usage+"; sleep 60; "+usage))
}

package e2e

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

const floatingIP = "10.11.43.50"

// floating is two nodes with keepalived, and a device that knows only their floating address.
type floating struct {
	*office
	holder, other *computer
}

// TestTheGuideForAFloatingAddress gives Debian's keepalived the files of docs/network.md.
func TestTheGuideForAFloatingAddress(t *testing.T) {
	testenv.Tier(t, "e2e")
	t.Parallel()
	f := &floating{office: newExposedPair(t, "device")}
	f.holder, f.other = f.computers["studio"], f.computers["tower"]
	f.installKeepalived(f.holder)
	f.installKeepalived(f.other)
	patiently(t, "both nodes report the shared address", func() bool {
		return gjson.Get(f.holder.alice("ollamamax status --json"), "nodes.#.shared_address").Raw == "[true,true]"
	})

	f.whileStreaming("nothing happens", func() {}) // takes longer than a node needs to notice a new address
	told := f.other.alice("ollamamax status --json") + f.holder.alice("ollamamax status --json; ollamamax dns")
	if strings.Contains(told, floatingIP) || !strings.Contains(told, "/ip4/10.11.43.2/") {
		t.Errorf("the node should advertise only its own address:\n%s", told)
	}

	// tower has the higher address, so VRRP would prefer it.
	f.whileStreaming("the node is drained", func() {
		f.holder.alice("ollamamax drain studio")
		f.whileStreaming("a drained node gets a request", func() {})
	})
	f.moves("the last stream of a drained node")
	f.comesBack(func() { f.other.alice("ollamamax undrain studio") })

	f.whileStreaming("the node stops", func() { f.holder.root("systemctl stop --no-block ollamamax") })
	f.moves("the last stream of a stopping node")
	f.comesBack(func() { f.other.root("systemctl start ollamamax") })

	f.stream() // an open connection must not keep the address on a node that hangs
	f.holder.root("systemctl kill --signal STOP ollamamax")
	f.moves("a freeze")
	f.comesBack(func() { f.other.root("systemctl kill --signal CONT ollamamax") })

	f.home.within(f.home.network, "ip link set tower down")
	f.moves("a pulled cable")
	f.comesBack(func() { f.home.within(f.home.network, "ip link set tower up") })

	f.stream()
	f.holder.root("systemctl kill --signal KILL ollamamax; systemctl stop ollamamax")
	f.moves("a crash")
	f.comesBack(func() { f.other.root("systemctl start ollamamax") })

	// exit is the shutdown of a systemd in a container.
	f.whileStreaming("the machine shuts down", func() { f.holder.root("systemctl start --no-block exit.target") })
	f.moves("the last stream before a shutdown")
}

// newExposedPair installs a cluster of studio and tower, whose fake engines generate ten tokens a second, and creates an API key.
func newExposedPair(t *testing.T, client string) *office {
	debianTree(t)
	o := &office{home: newHome(t, client), computers: map[string]*computer{}}
	o.reader = reader{t: t, types: o.run}
	for i, name := range []string{"studio", "tower"} {
		c := o.home.newComputer(name, i+2)
		o.computers[name] = c
		c.alice("echo silent >.curlrc")
		start(t, nil, "nsenter", "-t", c.pid, "-n", fakeBinary, "-listen", "127.0.0.1:11434", "-model", "llama3.2", "-token-gap", "100ms")
	}
	o.download(binary)
	o.follow([]step{
		{machine: "studio", command: "sudo ./ollamamax install --listen :11435"},
		{machine: "studio", command: "ollamamax token create"},
		{machine: "tower", command: "sudo ./ollamamax install --listen :11435 --join omx1-…"},
		{machine: "studio", command: "ollamamax key create " + client},
	})
	return o
}

func (f *floating) installKeepalived(c *computer) {
	here := strings.NewReplacer("192.168.1.50", floatingIP)
	packaged := filepath.Join(debianTree(f.t), "../keepalived")
	c.must(exec.Command("sh", "-c", `tar -C "$0" -c usr etc/keepalived | tar -C "$1" -x --skip-old-files`, packaged, c.tree))
	files := regexp.MustCompile("(?s)```text\n(# (/etc/\\S+)\n.*?)```")
	for _, file := range files.FindAllStringSubmatch(string(contentOf(f.t, "../docs/network.md")), -1) {
		write := c.command("root", fmt.Sprintf("mkdir -p %s && cat >%s", filepath.Dir(file[2]), file[2]))
		write.Stdin = strings.NewReader(here.Replace(file[1]))
		c.must(write)
	}
	f.t.Cleanup(func() {
		if f.t.Failed() {
			log, _ := c.run("root", "journalctl -u keepalived -u ollamamax -n 60")
			f.t.Log(log)
		}
	})
	c.root("keepalived --config-test")
	c.root(`sed -i 's/^api:$/&\n  shared_address: true/' /etc/ollamamax/config.yaml`)
	guide := steps(f.t, "network.md", "Give the cluster a floating IP address with keepalived")
	for i := range guide {
		guide[i].machine, guide[i].command = c.name, here.Replace(guide[i].command)
	}
	f.follow(guide)
}

// stream starts a response of eight seconds, which is longer than keepalived takes to move the address.
func (f *floating) stream() *program {
	f.t.Helper()
	const request = `curl -NS --max-time %.0f http://%s:11435/key/%s/api/generate -d '{"model":"llama3.2","prompt":"Hi","options":{"num_predict":80}}'`
	curl := f.home.background(f.home.machines["device"], fmt.Sprintf(request, patience.Seconds(), floatingIP, f.key))
	eventually(f.t, "the stream has begun", func() bool { return curl.output.String() != "" })
	return curl
}

func (f *floating) whileStreaming(what string, do func()) {
	f.t.Helper()
	curl := f.stream()
	do()
	<-curl.exited
	if curl.err != nil {
		f.t.Fatalf("%s, and the stream breaks: %v", what, curl.err)
	}
	eventually(f.t, what+", and the response is complete", func() bool { // the output may lag behind the exit
		text := curl.output.String()
		return strings.Count(text, `"done":false`) == 80 && strings.Contains(text, `"done":true`)
	})
}

func holdsFloatingIP(c *computer) bool { return strings.Contains(c.root("ip address"), floatingIP) }

// moves waits until the other node serves the device.
func (f *floating) moves(after string) {
	f.t.Helper()
	began := time.Now()
	patiently(f.t, "the address moves after "+after, func() bool {
		if !holdsFloatingIP(f.other) {
			return false
		}
		_, err := f.home.types(f.home.machines["device"], "curl -f --max-time 1 http://"+floatingIP+":11435/readyz")
		return err == nil
	})
	f.t.Logf("%s serves %.1f s after %s", f.other.name, time.Since(began).Seconds(), after)
	f.holder, f.other = f.other, f.holder
}

// comesBack checks that the former holder's return leaves the address and its streams alone.
func (f *floating) comesBack(do func()) {
	f.t.Helper()
	f.whileStreaming(f.other.name+" returns", do)
	patiently(f.t, "both nodes are up", func() bool { return f.other.machines() == 2 })
	if holdsFloatingIP(f.other) {
		f.t.Fatalf("%s has taken the address back", f.other.name)
	}
}

package e2e

import (
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/tidwall/gjson"
	"golang.org/x/sys/unix"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// office is three computers with systemd and a real Ollama, and a user who follows the guides on them.
type office struct {
	reader
	home      *home
	computers map[string]*computer
}

const officeSettings = "models: {mirror: \"http://10.11.43.1\"}\napi:\n  listen: \"127.0.0.1:11435\"\n"

func newOffice(t *testing.T) *office {
	debianTree(t)
	o := &office{home: newHome(t, "registry"), computers: map[string]*computer{}}
	o.reader = reader{t: t, types: o.run, sets: func(name, settings string) {
		write := o.computers[name].command("root", "cat >>/etc/ollamamax/config.yaml")
		write.Stdin = strings.NewReader(settings)
		o.computers[name].must(write)
	}}
	registry, _, _ := upstreamOf(t, "llama3.2", "sentence.gguf")
	server := &http.Server{Handler: registry}
	go server.Serve(listenIn(t, o.home.machines["registry"].pid, ":80"))
	t.Cleanup(func() { server.Close() })
	for i, name := range []string{"studio", "tower", "mini"} {
		c := o.home.newComputer(name, i+2)
		o.computers[name] = c
		c.startOllama()
		c.root("mkdir /etc/ollamamax; echo 10.11.43.2 studio >>/etc/hosts")
		o.sets(name, officeSettings)
		c.alice("echo silent >.curlrc; echo ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIB" + strings.Repeat("x", 42) + " >carol.pub")
	}
	return o
}

// listenIn listens in the network of a process.
func listenIn(t *testing.T, pid, addr string) (l net.Listener) {
	t.Helper()
	network, err := os.Open("/proc/" + pid + "/ns/net")
	if err != nil {
		t.Fatal(err)
	}
	defer network.Close()
	done := make(chan struct{})
	go func() {
		defer close(done)
		runtime.LockOSThread() // the thread ends with the goroutine
		if err = unix.Setns(int(network.Fd()), unix.CLONE_NEWNET); err == nil {
			l, err = net.Listen("tcp", addr)
		}
	}()
	if <-done; err != nil {
		t.Fatal(err)
	}
	return l
}

// download puts a program into alice's folder on each computer.
func (o *office) download(program string) {
	for _, c := range o.computers {
		c.must(exec.Command("cp", program, filepath.Join(c.tree, "home/alice/ollamamax")))
	}
}

func (o *office) run(s step) (string, error) {
	if names, is := strings.CutPrefix(s.given, "lost: "); is {
		for name := range strings.FieldsSeq(names) {
			o.computers[name].off()
		}
	}
	c := o.computers[s.machine]
	if command, is := strings.CutPrefix(s.command, "sudo "); is {
		return c.run("root", "cd /home/alice; "+strings.Replace(command, "-u ollamamax ollamamax", "setpriv --reuid=ollamamax --regid=ollamamax --clear-groups ollamamax", 1))
	}
	return c.run("alice", s.command)
}

// upgrade follows upgrade.md for one computer. Meanwhile a program asks another computer without a pause, and must get every response.
func (o *office) upgrade(name, asked string) {
	const prompts = `until [ -e stop ]; do echo "$(curl http://127.0.0.1:11435/api/generate -H "Authorization: Bearer %s" -d '{"model":"llama3.2","prompt":"Hello","stream":false}')"; sleep 0.1; done; rm stop`
	asks := start(o.t, nil, "nsenter", o.computers[asked].command("alice", fmt.Sprintf(prompts, o.key)).Args[1:]...)
	eventually(o.t, "the first answer is there", func() bool { return asks.output.String() != "" })
	guide := steps(o.t, "upgrade.md", "Rolling upgrade without downtime")
	for i := range guide {
		s := &guide[i]
		s.machine, s.command = name, strings.ReplaceAll(s.command, "tower", name)
		for j := range s.shows {
			s.shows[j] = strings.ReplaceAll(s.shows[j], "tower", name)
		}
	}
	const process = "systemctl show -P MainPID ollamamax"
	before := o.computers[name].root(process)
	o.follow(guide)
	if o.computers[name].root(process) == before {
		o.t.Errorf("the old program still runs on %s", name)
	}
	o.computers[asked].alice("touch stop")
	<-asks.exited
	responses := slices.Collect(strings.Lines(asks.output.String()))
	for _, response := range responses {
		if !gjson.Get(response, "done").Bool() {
			o.t.Errorf("while %s was upgraded, %s answered %q", name, asked, response)
		}
	}
	o.t.Logf("%d answers while %s was upgraded", len(responses), name)
}

// TestTheGuides does what the guides say, line by line. The computers begin with previousRelease, and are upgraded.
func TestTheGuides(t *testing.T) {
	testenv.Tier(t, "releases")
	t.Parallel()
	o := newOffice(t)
	old, err := buildRelease(previousRelease)
	if errors.Is(err, errNoHistory) { // the guides are still worth their test
		t.Log("upgrading from today's program: ", err)
		old, err = binary, nil
	}
	if err != nil {
		t.Fatal(err)
	}
	o.download(old)
	o.follow([]step{
		{machine: "studio", command: "sudo ./ollamamax install --listen :11435"},
		{machine: "studio", command: "ollamamax token create --uses 2"},
		{machine: "tower", command: "sudo ./ollamamax install --join omx1-…"},
		{machine: "mini", command: "sudo ./ollamamax install --join omx1-…"},
		{machine: "studio", command: "ollamamax status", shows: []string{"3 …, 3 up, …"}},
		{machine: "studio", command: "ollamamax pull llama3.2"},
		{machine: "studio", command: "ollamamax place llama3.2 --replicas all"},
		{machine: "studio", command: "ollamamax models", shows: []string{"llama3.2:latest … mini studio tower"}},
		{machine: "studio", command: "ollamamax key create --name load"},
	})
	o.download(binary)
	o.upgrade("tower", "studio")
	o.upgrade("studio", "mini")
	o.upgrade("mini", "tower")
	o.follow([]step{{machine: "studio", command: "ollamamax stop llama3.2"}}) // the guide shows a model that is not loaded
	o.follow(steps(t, "nodes.md", "Add a node"))
	o.follow(steps(t, "models.md", "Pull a model once for all nodes", "Update models", "Load, unload or preload a model"))
	o.follow(steps(t, "api-keys.md"))
	o.follow(steps(t, "network.md", "Give the cluster one name"))
	o.follow(steps(t, "nodes.md", "Rename or replace a node"))
	o.follow([]step{{machine: "studio", command: "ollamamax rename laptop mini"}})
	o.follow(steps(t, "configuration.md", "Change the configuration"))
	o.follow(steps(t, "models.md", "Give a model an alias", "Turn thinking off"))
	o.follow(steps(t, "clients.md", "Call the API with curl"))
	o.follow(steps(t, "routing.md", "How are requests load balanced?", "Give batch jobs a low priority"))
	o.follow(steps(t, "web-ui.md"))
	o.follow(steps(t, "monitoring.md"))
	o.follow(steps(t, "upgrade.md", "Back up and restore"))
	o.follow(steps(t, "nodes.md", "Let a node sleep, with Wake-on-LAN"))
	o.follow(steps(t, "troubleshooting.md"))
}

func TestTheGuideForMachinesInOtherPlaces(t *testing.T) {
	testenv.Tier(t, "e2e")
	t.Parallel()
	debianTree(t)
	o := &office{home: newHome(t), computers: map[string]*computer{}}
	o.reader = reader{t: t, types: o.run}
	for i, s := range []site{{"house", portRestricted}, {"rented", noNAT}, {"office", symmetric}} {
		c := o.home.newComputer(s.name, i+1)
		o.computers[s.name] = c
		c.root("echo " + publicIP(2) + " rented.example >>/etc/hosts")
		c.startOllama()
		// The computer has no ip command. Its Ollama is in its network, and sees this machine's programs.
		(&chaos{home: o.home}).moveOut(&member{name: s.name, machine: fmt.Sprint(c.ollama.Process.Pid)}, i+1, s.nat)
	}
	o.download(binary)
	o.follow(steps(t, "network.md", "Connect nodes behind NAT without a VPN"))
}

// TestTheGuideForTakingOverOllamasPort begins with a service on the default ports, beside an Ollama that is a service too.
func TestTheGuideForTakingOverOllamasPort(t *testing.T) {
	testenv.Tier(t, "e2e")
	t.Parallel()
	debianTree(t)
	c := newHome(t).newComputer("studio", 1)
	o := &office{computers: map[string]*computer{"studio": c}}
	o.reader = reader{t: t, types: o.run}
	c.installOllama()
	o.download(binary)
	c.root("/home/alice/ollamamax install")
	o.follow(steps(t, "port-11434.md", "Take over port 11434 so that no client changes"))
	c.wantOnPort("Ollama", "at the guide's end")
}

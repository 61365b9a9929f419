package e2e

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/tidwall/gjson"
	"golang.org/x/sys/unix"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
)

// machines has, for the API's address of each node on a machine of its own, the process that has that machine's network.
var machines sync.Map

func init() {
	for _, c := range []*http.Client{client, loadClient} {
		c.Transport.(*http.Transport).DialContext = dialMachine
	}
}

// dialMachine connects from inside the machine that has the address. So the node takes the test for a program of its own machine.
func dialMachine(ctx context.Context, network, addr string) (net.Conn, error) {
	pid, elsewhere := machines.Load(addr)
	if !elsewhere {
		return new(net.Dialer).DialContext(ctx, network, addr)
	}
	return dialIn(ctx, pid.(string), network, addr)
}

// dialIn connects from the network of a process.
func dialIn(ctx context.Context, pid, network, addr string) (net.Conn, error) {
	type result struct {
		net.Conn
		error
	}
	done := make(chan result, 1)
	go func() {
		runtime.LockOSThread() // for ever: the thread ends with this function
		file, err := os.Open(fmt.Sprintf("/proc/%s/ns/net", pid))
		if err != nil {
			done <- result{nil, err}
			return
		}
		defer file.Close()
		if err := unix.Setns(int(file.Fd()), unix.CLONE_NEWNET); err != nil {
			done <- result{nil, err}
			return
		}
		conn, err := new(net.Dialer).DialContext(ctx, network, addr)
		done <- result{conn, err}
	}()
	r := <-done
	return r.Conn, r.error
}

// chaos is a cluster whose nodes have machines of their own, on one switch, with load.
type chaos struct {
	*home
	members testCluster
	load    *load
	fakes   string        // a folder of a machine's sensors, GPUs and programs for each member
	slowest time.Duration // the longest that a healthy engine takes to generate 20 tokens

	mu   sync.Mutex
	busy map[*member]bool       // has a fault, or had one a moment ago
	gone atomic.Pointer[member] // that machine, whose view of the others does not count
	log  []*injection
}

// newChaos forms a cluster of machines with fake engines, and waits until the nodes know how fast these usually are.
func newChaos(t *testing.T, size int, engine string, extra ...string) *chaos {
	t.Helper()
	var names []string
	for i := range size {
		names = append(names, fmt.Sprintf("m%d", i+1))
	}
	c := &chaos{home: newHome(t, names...), fakes: t.TempDir(), slowest: 400 * time.Millisecond, busy: map[*member]bool{}}
	for i, name := range names {
		m := supervisedFake(t, name)
		c.settle(m, i+1)
		c.relayHalf(m, i+1)
		m.env = []string{"FAKEENGINE_MODELS=m", "FAKEENGINE_ARGS=" + engine, "PATH=" + filepath.Join(c.fakes, name, "bin") + ":" + os.Getenv("PATH")}
		m.args = append(m.args, extra...)
		m.models = quietModels + "}\nnode: {always_on: true}\nengine: {models_dir: " + c.disk(m)
		c.fakeHardware(m)
	}
	form(t, c.members...)
	return c
}

// settle gives a member the machine of its name, which has the address 10.11.43.NUMBER.
func (c *chaos) settle(m *member, number int) {
	m.machine, m.api, m.p2p = c.machines[m.name].pid, freeAddr(c.t), fmt.Sprintf("10.11.43.%d:4001", number)
	machines.Store(m.api, m.machine)
	c.t.Cleanup(func() { machines.Delete(m.api) })
	c.members = append(c.members, m)
}

// relayed is true for `make chaos RELAYED=1`.
var relayed = os.Getenv("RELAYED") != ""

// relayHalf gives a machine a network of its own if relayed is set, and every second one a NAT through which nobody can punch.
func (c *chaos) relayHalf(m *member, number int) {
	if relayed {
		c.moveOut(m, number, []natKind{symmetric, noNAT}[number%2])
	}
}

// fakeHardware gives a machine a temperature sensor and an NVIDIA GPU that faults can change.
func (c *chaos) fakeHardware(m *member) {
	c.t.Helper()
	dir := filepath.Join(c.fakes, m.name)
	for file, text := range map[string]string{
		"class/hwmon/hwmon0/name": "coretemp\n", "class/hwmon/hwmon0/temp1_label": "Package\n", "class/hwmon/hwmon0/temp1_input": "45000\n",
		"class/hwmon/hwmon0/temp1_crit": "100000\n", "devices/0000:01:00.0/vendor": "0x10de\n", "devices/0000:01:00.0/class": "0x030000\n",
		"cards":          "GPU-1, A, 12288, 9000, 0, 40\n",
		"bin/nvidia-smi": "#!/bin/sh\ngrep . " + filepath.Join(dir, "cards") + " || { echo 'No devices were found'; exit 6; }\n",
	} {
		file = filepath.Join(dir, file)
		if err := os.MkdirAll(filepath.Dir(file), 0o755); err != nil {
			c.t.Fatal(err)
		}
		if err := os.WriteFile(file, []byte(text), 0o755); err != nil {
			c.t.Fatal(err)
		}
	}
	c.within(m.machine, fmt.Sprintf("mount --bind %s/class /sys/class && mount --bind %[1]s/devices /sys/bus/pci/devices", dir))
	c.within(m.machine, "mkdir -p "+c.disk(m)+" && mount -t tmpfs -o size=4g none "+c.disk(m))
}

// disk returns the folder of the engine's models, on a disk of its own.
func (c *chaos) disk(m *member) string { return filepath.Join(c.fakes, m.name, "models") }

// silence loses all packets that a machine sends to the others. It still gets theirs.
func (c *chaos) silence(m *member, command string) {
	script := ""
	for i, other := range c.members {
		ip := fmt.Sprint("10.11.43.", i+1)
		if m.edge != "" {
			ip = publicIP(i + 1)
		}
		if other != m {
			script += fmt.Sprintf("ip neigh %s %s lladdr 02:00:00:00:00:99 dev eth0 nud permanent;", command, ip)
		}
	}
	c.within(cmp.Or(m.edge, m.machine), script)
}

func (c *chaos) write(m *member, file, text string) {
	if err := os.WriteFile(filepath.Join(c.fakes, m.name, file), []byte(text), 0o755); err != nil {
		c.t.Error(err)
	}
}

var engineAddress = regexp.MustCompile(`msg="engine started".* addr=(\S+)`)

// engineFault makes the member's engine fail as the body says, until it is restarted.
func (c *chaos) engineFault(m *member, body string) {
	if text, err := c.askEngine(m, "/_fault", body); err != nil {
		c.t.Errorf("%v: %s", err, text)
	}
}

// askEngine sends a request to the member's engine, past the node.
func (c *chaos) askEngine(m *member, path, body string) (string, error) {
	return c.askEngineFor(m, 2*time.Second, path, body)
}

// askEngineFor is askEngine, and waits so long for the response.
func (c *chaos) askEngineFor(m *member, limit time.Duration, path, body string) (string, error) {
	all := engineAddress.FindAllStringSubmatch(m.output.String(), -1)
	if len(all) == 0 {
		return "", errors.New("no engine has started")
	}
	text, err := exec.Command("nsenter", "-t", m.machine, "-n", "curl", "-sf", "-m", fmt.Sprint(limit.Seconds()), "-d", body, "http://"+all[len(all)-1][1]+path).CombinedOutput()
	return string(text), err
}

// look reads what a member reports, and returns false if it does not answer soon.
func look(m *member, path string, v any) bool {
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, m.url+path, nil)
	if err != nil {
		return false
	}
	resp, err := client.Do(r)
	if err != nil {
		return false
	}
	defer resp.Body.Close()
	return json.NewDecoder(resp.Body).Decode(v) == nil
}

// kind is a kind of fault that can be injected.
type kind struct {
	name  string
	class cluster.FaultClass // what it should be taken for
	away  bool               // other machines cannot reach the machine meanwhile. One at a time: those that fail at the same moment are one incident
	lasts time.Duration      // until the injector takes it back; 0: the cluster must end it
	limit time.Duration      // for the cluster to be well again after that
	begin func(c *chaos, m *member)
	end   func(c *chaos, m *member)
}

func signalTo(signal syscall.Signal, node, engine bool) func(c *chaos, m *member) {
	return func(c *chaos, m *member) {
		if engine {
			if err := syscall.Kill(enginePID(c.t, m.dataDir), signal); err != nil {
				c.t.Error(err)
			}
		}
		if node {
			if err := m.signal(signal); err != nil {
				c.t.Error(err)
			}
		}
	}
}

// kinds are the faults. The power comes back, and a service manager starts the node again: both are the injector's work. Engines that have
// died, hang, crawl or fail are the cluster's.
var kinds = []kind{
	{
		"power cut", cluster.NodeDead, true, 8 * time.Second, time.Minute,
		func(c *chaos, m *member) { m.crash(c.t) }, func(c *chaos, m *member) { m.start(c.t) },
	},
	{
		"node killed, engine left behind", cluster.NodeDead, true, 8 * time.Second, time.Minute,
		func(c *chaos, m *member) { m.kill() }, func(c *chaos, m *member) { m.start(c.t) },
	},
	{"machine frozen", cluster.NodeDead, true, 20 * time.Second, time.Minute, signalTo(syscall.SIGSTOP, true, true), signalTo(syscall.SIGCONT, true, true)},
	{
		"unplugged", cluster.NodeDead, true, 20 * time.Second, time.Minute,
		func(c *chaos, m *member) { c.within(c.network, "ip link set "+m.name+" down") },
		func(c *chaos, m *member) { c.within(c.network, "ip link set "+m.name+" up") },
	},
	{
		"what it sends is lost", cluster.NodeDead, true, 20 * time.Second, time.Minute,
		func(c *chaos, m *member) { c.silence(m, "replace") }, func(c *chaos, m *member) { c.silence(m, "del") },
	},
	{"engine killed", cluster.EngineCrashed, false, 0, 170 * time.Second, signalTo(syscall.SIGKILL, false, true), nil},
	{"engine frozen", cluster.EngineFrozen, false, 0, 5 * time.Minute, signalTo(syscall.SIGSTOP, false, true), nil},
	{
		"engine crawls", cluster.Slow, false, 100 * time.Second, 3 * time.Minute,
		func(c *chaos, m *member) { c.engineFault(m, `{"kind":"slow","delay":"30ms"}`) },
		func(c *chaos, m *member) { c.engineFault(m, `{"kind":"none"}`) },
	},
	{
		"engine answers errors", cluster.ModelFails, false, 0, 5 * time.Minute,
		func(c *chaos, m *member) { c.engineFault(m, `{"kind":"error500"}`) }, nil,
	},
	{
		"graphics card lost", cluster.GPULost, false, 80 * time.Second, 2 * time.Minute,
		func(c *chaos, m *member) { c.write(m, "cards", "") }, func(c *chaos, m *member) { c.write(m, "cards", "GPU-1, A, 12288, 9000, 0, 40\n") },
	},
	{
		"heat", cluster.Overheating, false, 4 * time.Minute, 5 * time.Minute,
		func(c *chaos, m *member) { c.write(m, "class/hwmon/hwmon0/temp1_input", "99500\n") },
		func(c *chaos, m *member) { c.write(m, "class/hwmon/hwmon0/temp1_input", "45000\n") },
	},
	{
		"disk full", cluster.DiskFull, false, 200 * time.Second, 4 * time.Minute,
		func(c *chaos, m *member) { c.within(m.machine, "mount -o remount,size=200m "+c.disk(m)) },
		func(c *chaos, m *member) { c.within(m.machine, "mount -o remount,size=4g "+c.disk(m)) },
	},
}

// injection is one fault that was injected, and what became of it.
type injection struct {
	kind   *kind
	on     string
	at     time.Time
	seen   map[string]cluster.FaultClass        // by the machine that noticed it; "" if it did not
	first  map[cluster.FaultClass]time.Duration // until the first machine had an incident of a class
	mended time.Duration                        // since the fault was taken back, or since it began if only the cluster could end it
	failed string                               // why it does not count as repaired
}

func (i *injection) String() string {
	seen := map[cluster.FaultClass]int{}
	for _, class := range i.seen {
		seen[class]++
	}
	return fmt.Sprintf("%s %-32s on %-4s first seen %v, in the end %v, mended after %.1fs %s", i.at.Format(time.TimeOnly), i.kind.name, i.on, i.first, seen, i.mended.Seconds(), i.failed)
}

// inject carries out a fault on a machine that has none, waits until the cluster is well again, and writes down what happened.
func (c *chaos) inject(k *kind, m *member) {
	if k.away {
		c.gone.Store(m)
		defer c.gone.Store(nil)
		c.load.avoid(m.url, true)
	}
	i := &injection{kind: k, on: m.name, at: time.Now(), seen: map[string]cluster.FaultClass{}, first: map[cluster.FaultClass]time.Duration{}}
	looks := map[string]map[cluster.FaultClass]int{}
	over := func() (ill string) { // looks once at everybody
		for _, from := range c.members {
			var list api.Faults
			if from == c.gone.Load() || !look(from, "/api/v1/faults", &list) {
				continue
			}
			for _, fault := range list.Faults {
				if fault.Ended != nil || !slices.ContainsFunc(fault.Machines, func(a cluster.Affected) bool { return a.Name == m.name }) {
					continue
				}
				if i.first[fault.Class] == 0 {
					i.first[fault.Class] = time.Since(i.at).Round(100 * time.Millisecond)
				}
				if looks[from.name] == nil {
					looks[from.name] = map[cluster.FaultClass]int{}
				}
				looks[from.name][fault.Class]++
				ill = fmt.Sprintf("%s still has the incident %q", from.name, fault.What)
			}
		}
		return ill
	}
	k.begin(c, m)
	lasts := k.lasts
	if relayed && k.away { // behind a NAT, only silence shows a crash
		lasts = max(lasts, 20*time.Second)
	}
	for time.Since(i.at) < lasts {
		over()
		time.Sleep(time.Second)
	}
	from := i.at
	if k.end != nil {
		from = time.Now()
		k.end(c, m)
	}
	for {
		i.failed = over()
		if i.failed == "" && (len(i.first) > 0 || time.Since(from) > k.limit/2) {
			i.failed = c.unwell(m)
		} else if i.failed == "" {
			i.failed = "nobody noticed it"
		}
		if i.mended = time.Since(from); i.failed == "" || i.mended > k.limit {
			break
		}
		time.Sleep(time.Second)
	}
	for _, from := range c.members {
		if from == m && k.away || looks[from.name] == nil && from == c.gone.Load() {
			continue
		}
		i.seen[from.name] = ""
		most := 0
		for class, n := range looks[from.name] {
			if n > most {
				i.seen[from.name], most = class, n
			}
		}
	}
	c.load.avoid(m.url, false)
	c.t.Log(i)
	if i.failed != "" { // so that the next faults do not suffer from this one
		signalTo(syscall.SIGKILL, false, true)(c, m)
		time.Sleep(time.Minute)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.log = append(c.log, i)
}

// unwell says what the others still miss of a machine; "" for nothing. Its engine is asked directly.
func (c *chaos) unwell(m *member) string {
	for _, from := range c.members {
		var s api.Status
		if c.isBusy(from) && from != m {
			continue
		}
		if !look(from, "/api/v1/cluster/status", &s) {
			return from.name + " does not answer"
		}
		at := slices.IndexFunc(s.Nodes, func(n *cluster.Node) bool { return n.Name == m.name })
		if at < 0 || s.Nodes[at].Condition != cluster.Alive || s.Nodes[at].Engine == nil || s.Nodes[at].Engine.Condition != cluster.EngineReady || !s.Nodes[at].Serves() {
			return from.name + " does not see it well"
		}
	}
	text, err := c.askEngineFor(m, 2*time.Second+c.slowest, "/api/generate", `{"model":"m","prompt":"x","stream":false,"options":{"num_predict":20}}`)
	if took := time.Duration(gjson.Get(text, "eval_duration").Int()); err != nil || took > c.slowest {
		return fmt.Sprintf("its engine is not well: %v, 20 tokens in %v", err, took)
	}
	return ""
}

func (c *chaos) isBusy(m *member) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.busy[m]
}

// strike injects random faults until the time is over: one at a time that takes a machine away, and several others.
func (c *chaos) strike(r *rand.Rand, atOnce int, lasts time.Duration, among []kind) {
	end := time.Now().Add(lasts)
	var workers sync.WaitGroup
	for i := range atOnce {
		among := slices.DeleteFunc(slices.Clone(among), func(k kind) bool { return k.away != (i == 0) })
		workers.Go(func() {
			for len(among) > 0 {
				c.mu.Lock()
				k, m := &among[r.IntN(len(among))], c.members[r.IntN(len(c.members))]
				if c.busy[m] {
					c.mu.Unlock()
					time.Sleep(100 * time.Millisecond)
					continue
				}
				c.busy[m] = true
				c.mu.Unlock()
				last := time.Until(end) < k.lasts
				if !last {
					c.inject(k, m)
				}
				if last {
					return
				}
				c.mu.Lock()
				c.busy[m] = false
				c.mu.Unlock()
			}
		})
	}
	workers.Wait()
}

// disruptions counts what the nodes did that costs somebody something, and why.
func (c *chaos) disruptions() (all []string) {
	for _, m := range c.members {
		text := m.output.String()
		for what, pattern := range map[string]string{
			"takes a node for dead": `msg="node is dead"`, "restarts its engine": `msg="engine exited`, "attempts a repair": `msg="attempting a repair"`,
			"notices a fault": `msg="fault: `, "changes models": `msg="changing a node's models"`,
		} {
			for line := range strings.Lines(text) {
				if strings.Contains(line, pattern) {
					all = append(all, m.name+" "+what+": "+strings.TrimSpace(line))
				}
			}
		}
	}
	return all
}

package e2e

import (
	"encoding/hex"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// sleeper is a member whose machine can sleep. Then its processes stand still, it sends nothing, and its network card
// waits for the magic packet.
type sleeper struct {
	*member
	c       *chaos
	dir     string // plays the system: the files "idle", "held" and "suspend"
	deaf    atomic.Bool
	packets atomic.Int64
	from    atomic.Value // the address of the last packet's sender

	mu     sync.Mutex
	frozen []int
}

// newHouse returns machines that are not started yet. Each has a fake engine with a model of the machine's name.
func newHouse(t *testing.T, names ...string) *chaos {
	c := &chaos{home: newHome(t, names...)}
	for i, name := range names {
		m := supervisedFake(t, name)
		m.env = []string{"FAKEENGINE_MODELS=" + name}
		c.settle(m, i+1)
		c.within(m.machine, "mount -t tmpfs none /sys/class") // no battery, also if the test runs on a laptop
	}
	return c
}

// maySleep gives a member the settings of the section sleep, a system that is idle, and a network card.
func (c *chaos) maySleep(m *member, settings string) *sleeper {
	s := &sleeper{member: m, c: c, dir: c.t.TempDir()}
	s.write("idle", "IdleHint=yes")
	s.write("loadavg", "0.01 0.01 0.01 1/100 1\n")
	s.write("loginctl", "#!/bin/sh\ncat "+s.dir+"/idle")
	s.write("systemctl", "#!/bin/sh\ntouch "+s.dir+"/$1")
	s.write("systemd-inhibit", "#!/bin/sh\ntouch "+s.dir+"/held; cat; rm "+s.dir+"/held")
	c.within(m.machine, "mount --bind "+s.dir+"/loadavg /proc/loadavg")
	m.env = append(m.env, "PATH="+s.dir+":"+os.Getenv("PATH"))
	m.models = quietModels + "}\nsleep: {wake: true, " + settings
	listens := make(chan error)
	go s.playNetworkCard(listens)
	if err := <-listens; err != nil {
		c.t.Fatal(err)
	}
	return s
}

func (s *sleeper) write(file, text string) {
	if err := os.WriteFile(filepath.Join(s.dir, file), []byte(text), 0o755); err != nil {
		s.c.t.Fatal(err)
	}
}

func (s *sleeper) has(file string) bool {
	_, err := os.Stat(filepath.Join(s.dir, file))
	return err == nil
}

// playNetworkCard listens for broadcasts only, because a machine that sleeps does not tell anybody its hardware address.
func (s *sleeper) playNetworkCard(listens chan<- error) {
	runtime.LockOSThread() // for ever: the thread ends with this function
	var conn *net.UDPConn
	var card *net.Interface
	file, err := os.Open("/proc/" + s.machine + "/ns/net")
	if err == nil {
		defer file.Close()
		err = unix.Setns(int(file.Fd()), unix.CLONE_NEWNET)
	}
	if err == nil {
		card, err = net.InterfaceByName("eth0")
	}
	if err == nil {
		conn, err = net.ListenUDP("udp4", &net.UDPAddr{IP: net.IPv4(10, 11, 43, 255), Port: 9})
	}
	if err == nil {
		s.c.t.Cleanup(func() { conn.Close() })
	}
	if listens <- err; err != nil {
		return
	}
	for packet := make([]byte, 1500); ; {
		n, from, err := conn.ReadFromUDP(packet)
		if err != nil {
			return
		}
		if hex.EncodeToString(packet[:n]) == "ffffffffffff"+strings.Repeat(hex.EncodeToString(card.HardwareAddr), 16) {
			s.from.Store(from.IP.String())
			if s.packets.Add(1); !s.deaf.Load() {
				s.resume()
			}
		}
	}
}

func (s *sleeper) suspend() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.stalls.setPaused(true)
	s.frozen = append(processes(s.c.t, s.member, "engine.json"), s.Process.Pid)
	for _, pid := range s.frozen {
		_ = syscall.Kill(-pid, syscall.SIGSTOP)
	}
	s.c.silence(s.member, "replace")
	s.c.t.Cleanup(s.resume)
	time.Sleep(1500 * time.Millisecond) // no machine sleeps and wakes faster
}

func (s *sleeper) resume() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.frozen != nil {
		s.c.silence(s.member, "del")
		s.stalls.setPaused(false)
	}
	for _, pid := range s.frozen {
		_ = syscall.Kill(-pid, syscall.SIGCONT)
	}
	s.frozen = nil
}

// obey waits until the node asks its system for sleep, and then sleeps.
func (s *sleeper) obey() {
	s.c.t.Helper()
	eventually(s.c.t, s.name+" goes to sleep", func() bool { return os.Remove(filepath.Join(s.dir, "suspend")) == nil })
	s.suspend()
}

func seesAsleep(t *testing.T, m *member, name string) {
	t.Helper()
	eventually(t, m.name+" sees "+name+" asleep", func() bool { return nodeOf(t, m, name).Asleep })
}

func wakesFor(t *testing.T, through *member, model, node string) {
	t.Helper()
	began := time.Now()
	if code, by, text := generate(t, through, model, "hello"); code != 200 || by != node {
		t.Fatalf("%d from %q: %s", code, by, text)
	}
	t.Logf("%s answered through %s after %.2f s", node, through.name, time.Since(began).Seconds())
}

// prints waits until a command on a member's machine prints a text.
func (c *chaos) prints(m *member, command, want string) {
	c.t.Helper()
	text := ""
	defer func() { c.t.Logf("$ ollamamax %s\n%s", command, text) }()
	eventually(c.t, command+" prints "+want, func() bool {
		text, _ = c.types(c.machines[m.name], "HOME="+homeDir(c.t)+" "+binary+" "+command+" --api "+m.url) // doctor fails if it finds something
		if !strings.Contains(text, want) {
			time.Sleep(time.Second)
		}
		return strings.Contains(text, want)
	})
}

func hasNoIncident(t *testing.T, m *member) {
	t.Helper()
	var list api.Faults
	if !look(m, "/api/v1/faults", &list) {
		t.Fatal(m.name, "does not answer")
	}
	for _, f := range list.Faults {
		if f.Class == cluster.NodeDead || f.Class == cluster.Partition || f.Class == cluster.QuorumAtRisk {
			t.Errorf("%s has the incident %q", m.name, f.What)
		}
	}
}

func TestTheFounderOfTwoSleepsByItsOwnersRuleAndWakesForItsModel(t *testing.T) {
	testenv.Tier(t, "e2e")
	besideOthers(t)
	c := newHouse(t, "tower", "mini")
	tower, mini := c.maySleep(c.members[0], "after: 5s"), c.members[1]
	tower.write("idle", "IdleHint=no")
	form(t, c.members...)
	eventually(t, "only mini votes", func() bool { s, _ := status(t, mini); return s.Leader == "mini" && s.Voters == 1 })
	c.prints(mini, "nodes", "tower stays awake: a user is active on it")
	engine := engineAddress.FindStringSubmatch(tower.output.String())[1]
	direct := c.background(c.machines["tower"], "bash -c 'exec sleep 600 3<>/dev/tcp/"+strings.Replace(engine, ":", "/", 1)+"'")
	c.prints(mini, "nodes", "tower stays awake: a client is connected to its engine")
	if tower.write("idle", "IdleHint=yes"); tower.has("suspend") {
		t.Fatal("it went to sleep while somebody used it")
	}
	direct.kill()
	tower.obey()
	c.prints(mini, "status", "asleep since")

	mini.kill()
	mini.start(t)
	mini.up(t)
	newToken(t, mini)
	c.prints(mini, "models", "tower(original)(asleep)")
	if _, tags := ask(t, "GET", mini.url+"/api/tags", ""); !strings.Contains(tags, "tower:latest") || tower.packets.Load() > 0 {
		t.Fatalf("%d packets without need; the models are %s", tower.packets.Load(), tags)
	}
	wakesFor(t, mini, "tower", "tower")
	eventually(t, "work keeps the system awake", func() bool {
		generate(t, mini, "tower", "more")
		return tower.has("held")
	})
	tower.obey()
	hasNoIncident(t, mini)
}

func TestANeighbourWakesAMachineThatItsSystemPutToSleep(t *testing.T) {
	testenv.Tier(t, "e2e")
	besideOthers(t)
	c := newHouse(t, "mini", "tower", "far")
	tower, far := c.maySleep(c.members[1], ""), c.members[2]
	c.within(far.machine, "ip address add 10.11.43.3/32 dev eth0 && ip address del 10.11.43.3/24 dev eth0 && ip route replace default dev eth0") // no local network
	form(t, c.members...)
	tower.suspend()
	wakesFor(t, far, "tower", "tower") // before anybody has noticed the sleep
	if from := tower.from.Load(); from != "10.11.43.1" {
		t.Errorf("the packet came from %v", from)
	}
	c.members.settled(t)
	time.Sleep(time.Second) // for packets that are on their way
	tower.suspend()
	seesAsleep(t, far, "tower")
	time.Sleep(7 * time.Second) // a dead machine is an incident by now
	if code, text := ask(t, "POST", far.url+"/api/show", `{"model":"tower","verbose":true}`); code != 200 {
		t.Errorf("show: %d %s", code, text)
	}
	wakesFor(t, far, "tower", "tower")
	for _, m := range c.members {
		hasNoIncident(t, m)
	}
}

func TestTwoMachinesThatEachThinkTheOtherAsleepKeepServing(t *testing.T) {
	testenv.Tier(t, "e2e", "figures")
	besideOthers(t)
	c := newHouse(t, "one", "two")
	one, two := c.maySleep(c.members[0], "wake_timeout: 5s"), c.maySleep(c.members[1], "wake_timeout: 5s")
	form(t, c.members...)
	c.within(c.network, "ip link set one nomaster")
	for m, other := range map[*member]string{one.member: "two", two.member: "one"} {
		seesAsleep(t, m, other)
		for try, limit := range []time.Duration{18 * time.Second, 4 * time.Second} {
			began := time.Now()
			code, _, text := generate(t, m, other, "hello")
			t.Logf("prompt %d: %d after %.3f s: %s", try+1, code, time.Since(began).Seconds(), text)
			if code != 503 || !strings.Contains(text, "did not wake within 5s") {
				t.Fail()
			}
			checkFigure(t, fmt.Sprint("prompt ", try+1), time.Since(began), limit)
		}
		if code, _, text := generate(t, m, m.name, "hello"); code != 200 {
			t.Errorf("its own model: %d %s", code, text)
		}
	}
	c.prints(one.member, "doctor", "Wake-on-LAN")
	c.prints(one.member, "faults", "one has lost contact with all other nodes")
	c.within(c.network, "ip link set one master switch")
	c.members.settled(t)
}

func TestAChangeWakesTheOnlyVoter(t *testing.T) {
	testenv.Tier(t, "e2e")
	besideOthers(t)
	c := newHouse(t, "one", "two")
	one, two := c.maySleep(c.members[0], ""), c.maySleep(c.members[1], "")
	form(t, c.members...)
	one.suspend()
	seesAsleep(t, two.member, "one")
	c.prints(two.member, "status", "A configuration change will wake them")
	newToken(t, two.member)

	_, backup := ask(t, "POST", two.url+"/api/v1/backup", "")
	c.members.settled(t)
	time.Sleep(time.Second) // for packets that are on their way
	one.suspend()
	seesAsleep(t, two.member, "one")
	if code, text := ask(t, "POST", two.url+"/api/v1/restore", backup); code != 200 {
		t.Errorf("restore: %d %s", code, text)
	}
}

func TestAPromptOnItsWayToAMachineThatNeverWakesEndsInTime(t *testing.T) {
	testenv.Tier(t, "e2e", "figures")
	besideOthers(t)
	c := newHouse(t, "mini", "tower")
	mini, tower := c.members[0], c.maySleep(c.members[1], "wake_timeout: 5s")
	form(t, c.members...)
	wakesFor(t, mini, "tower", "tower") // leaves a connection open
	tower.deaf.Store(true)
	tower.suspend()
	began := time.Now()
	code, _, text := generate(t, mini, "tower", "hello")
	t.Logf("%d after %.0f s: %s", code, time.Since(began).Seconds(), text)
	if code != 503 || !strings.Contains(text, "did not wake") {
		t.Fail()
	}
	checkFigure(t, "the error", time.Since(began), 45*time.Second)
}

func TestAMachineSaysWhatKeepsItFromSleeping(t *testing.T) {
	testenv.Tier(t, "e2e")
	besideOthers(t)
	c := newHouse(t, "far", "tower")
	far, tower := c.members[0], c.maySleep(c.members[1], "after: 5s")
	c.within(far.machine, "ip address add 10.11.43.1/32 dev eth0 && ip address del 10.11.43.1/24 dev eth0 && ip route replace default dev eth0")
	for i, m := range c.members { // two houses with the same addresses
		c.within(c.network, fmt.Sprintf("ip link add house%d up type veth peer name eth1 netns %s", i, m.machine))
		c.within(m.machine, fmt.Sprintf("ip address add 192.168.1.%d/24 dev eth1 && ip link set eth1 up", i+1))
	}
	tower.write("systemd-inhibit", "#!/bin/sh\necho Access denied >&2; exit 1")
	form(t, c.members...)
	if time.Sleep(12 * time.Second); tower.has("suspend") {
		t.Fatal("it went to sleep, and nobody in its house can wake it")
	}
	c.prints(far, "nodes", "tower stays awake: "+cluster.NoNeighbour)
	c.prints(far, "nodes", "Access denied")
	c.prints(far, "doctor", "sudo ollamamax install")
	c.within(c.network, "ip link add cable up type bridge && ip link set house0 master cable && ip link set house1 master cable")
	eventually(t, "with a real neighbour it sleeps", func() bool { return tower.has("suspend") })
}

func TestASlowMachineAnswersWhileAQuickOneWakes(t *testing.T) {
	testenv.Tier(t, "e2e")
	besideOthers(t)
	c := newHouse(t, "mini", "tower")
	mini := c.members[0]
	mini.env, c.members[1].env = []string{"FAKEENGINE_MODELS=m", "FAKEENGINE_ARGS=-token-gap 400ms"}, []string{"FAKEENGINE_MODELS=m", "FAKEENGINE_ARGS=-token-gap 2ms -length 400"}
	tower := c.maySleep(c.members[1], "")
	form(t, c.members...)
	long := func() *http.Response {
		resp, err := client.Post(mini.url+"/api/generate", "application/json", strings.NewReader(`{"model":"m","prompt":"a story"}`))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { resp.Body.Close() })
		return resp
	}
	first := long() // one of these two goes to tower, and shows its speed
	for _, resp := range []*http.Response{long(), first} {
		if resp.Header.Get("X-Ollamamax-Node") == "tower" {
			_, _ = io.Copy(io.Discard, resp.Body)
		}
		resp.Body.Close()
	}
	tower.deaf.Store(true)
	tower.suspend()
	seesAsleep(t, mini, "tower")
	for range 2 {
		if wakesFor(t, mini, "m", "mini"); tower.packets.Load() > 0 {
			t.Fatal("a short answer wakes it")
		}
	}
	if resp := long(); resp.StatusCode != 200 || resp.Header.Get("X-Ollamamax-Node") != "mini" {
		t.Fatalf("nobody answers meanwhile: %v", resp)
	}
	eventually(t, "a long answer wakes it", func() bool { return tower.packets.Load() > 0 })
	tower.deaf.Store(false)
	c.members.settled(t)
	wakesFor(t, mini, "m", "tower")
}

// watchHold gives a member a system that never sleeps. It returns the member's sleep settings, and a check of whether
// the member forbids sleep.
func watchHold(t *testing.T, m *member) (settings string, holds func(bool)) {
	s := &sleeper{c: &chaos{home: &home{t: t}}, dir: t.TempDir()}
	s.write("loginctl", "#!/bin/sh\necho IdleHint=no")
	s.write("systemd-inhibit", "#!/bin/sh\ntouch "+s.dir+"/held; cat; rm "+s.dir+"/held")
	m.env = append(m.env, "PATH="+s.dir+":"+os.Getenv("PATH"))
	return "}\nsleep: {wake: true, after: 5s, command: ['false']", func(want bool) {
		t.Helper()
		since := time.Now()
		eventually(t, fmt.Sprint(m.name, " forbids sleep: ", want), func() bool {
			if s.has("held") != want {
				since = time.Now()
			}
			return time.Since(since) > 5*time.Second // longer than the hold after a request
		})
	}
}

func TestBothMachinesStayAwakeForACopy(t *testing.T) {
	testenv.Tier(t, "e2e")
	besideOthers(t)
	a, folder := folderMember(t, "a", quietModels+", bandwidth: 65536")
	b, _ := folderMember(t, "b", a.models)
	write(t, folder, "big:v1", 8e6, 1)
	settings, sender := watchHold(t, a)
	_, receiver := watchHold(t, b)
	a.models, b.models = a.models+settings, b.models+settings
	form(t, a, b)
	sender(false)
	pull := start(t, []string{"HOME=" + homeDir(t)}, binary, "pull", "big:v1", "--replicas", "2", "--api", b.url)
	eventually(t, "the copy begins", func() bool { // before that, the engine asks the registry in vain
		return slices.ContainsFunc(transfers(t, b), func(c api.Transfer) bool { return c.Digest != "" })
	})
	pull.kill() // the copy goes on without a request
	receiver(true)
	sender(true)
	b.kill()
	sender(false)
}

// TestFiguresOfWaking has a real Ollama sleep until all its connections have ended. The hardware's own time to wake is not in the figures.
func TestFiguresOfWaking(t *testing.T) {
	testenv.Tier(t, "e2e", "figures")
	if !quiet {
		t.Skip("a figure: run `make figures`")
	}
	c := newHouse(t, "mini", "tower")
	mini, tower := c.members[0], c.maySleep(c.members[1], "after: 10s, wake_timeout: 15s")
	tower.args = []string{"--engine-command", newest(t)}
	form(t, c.members...)
	create(t, tower.url, "sentence", filepath.Join(engineDir(t), "sentence.gguf"))
	for _, sleep := range []time.Duration{0, 20 * time.Second, 100 * time.Second} {
		tower.obey()
		time.Sleep(sleep)
		t.Log("asleep for", sleep)
		wakesFor(t, mini, "sentence", "tower")
	}
	tower.obey()
	if text, err := c.types(c.machines["mini"], "OLLAMA_HOST="+mini.url+" ollama run sentence hello </dev/null"); err != nil {
		t.Errorf("ollama run: %v\n%s", err, text)
	}
	hasNoIncident(t, mini)
	hasNoIncident(t, tower.member)

	tower.deaf.Store(true)
	tower.suspend()
	began := time.Now()
	code, _, text := generate(t, mini, "sentence", "hello")
	t.Logf("a prompt that was sent as the machine fell silent for good: %d after %.0f s: %s", code, time.Since(began).Seconds(), text)
	if !strings.Contains(text, "did not wake") {
		t.Fail()
	}
}

func TestFiguresOfALenderThatStaysAwake(t *testing.T) {
	testenv.Tier(t, "e2e", "figures")
	figures(t)
	c := newSplitCluster(t, 2)
	a, b := c.testCluster[0], c.testCluster[1]
	settings, holds := watchHold(t, b)
	b.crash(t)
	b.start(t, "--config", configured(t, smallMachine(threeLayers, sevenLayers, quietModels+settings)))
	b.up(t)
	holds(false)
	c.split(t)
	if _, problem, _ := c.read(t, a, nil); problem != "" {
		t.Fatal(problem)
	}
	holds(true)
	a.crash(t)
	holds(false)
}

func TestAMachineThatMaySleepButOnlySwapsKeepsItsResponse(t *testing.T) {
	testenv.Tier(t, "e2e")
	besideOthers(t)
	c := newHouse(t, "mini", "tower")
	mini, tower := c.members[0], c.maySleep(c.members[1], "wake_timeout: 5s")
	form(t, c.members...)
	wakesFor(t, mini, "tower", "tower")
	tower.deaf.Store(true)
	tower.freeze(t)
	defer tower.signal(syscall.SIGCONT)
	done := make(chan error, 1)
	go func() {
		_, err := complete(mini.url+"/api/generate", `{"model":"tower","prompt":"x"}`)
		done <- err
	}()
	eventually(t, "the time to wake is over", func() bool { return strings.Contains(mini.output.String(), "did not wake") })
	time.Sleep(time.Second)
	tower.signal(syscall.SIGCONT)
	if err := <-done; err != nil {
		t.Error(err)
	}
}

package e2e

import (
	"fmt"
	"io"
	"os/exec"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// twoOnASlowNetwork forms a cluster of two machines whose only network has the given rate.
func twoOnASlowNetwork(t *testing.T, rate string) (c *chaos, a, b *member) {
	c = &chaos{home: newHome(t, "left", "right")}
	for i, name := range []string{"left", "right"} {
		m := supervisedFake(t, name)
		m.env = []string{"FAKEENGINE_MODELS=" + name, "FAKEENGINE_ARGS=" + steadyEngine}
		c.settle(m, i+1)
		m.p2p = "0.0.0.0:11436"
		c.throttle(m, "eth0", rate)
	}
	form(t, c.members...)
	return c, c.members[0], c.members[1]
}

func (c *chaos) throttle(m *member, device, rate string) {
	c.within(m.machine, fmt.Sprintf("tc qdisc replace dev %s root tbf rate %s burst 16k latency 500ms", device, rate))
}

// addCable connects two machines with a second network, on the device "cable". A rate of "" is unlimited.
func (c *chaos) addCable(a, b *member, rate string) {
	c.within(a.machine, "ip link add cable type veth peer name cable netns "+b.machine)
	for i, m := range []*member{a, b} {
		if rate != "" {
			c.throttle(m, "cable", rate)
		}
		c.within(m.machine, fmt.Sprintf("ip address add 192.168.7.%d/24 dev cable && ip link set cable up", i+1))
	}
}

// sentOn returns the bytes and packets that a member's machine has sent on a device.
func sentOn(t *testing.T, m *member, device string) (bytes, packets int) {
	t.Helper()
	table, _ := exec.Command("nsenter", enter(m.machine, "grep "+device+": /proc/net/dev")...).Output()
	fields := strings.Fields(string(table))
	if len(fields) < 11 {
		t.Fatalf("the counters of %s: %q", device, table)
	}
	bytes, _ = strconv.Atoi(fields[9])
	packets, _ = strconv.Atoi(fields[10])
	return bytes, packets
}

// stayAlive fails the test if one of two members suspects the other for some time from now.
func stayAlive(t *testing.T, a, b *member, d time.Duration) {
	t.Helper()
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(200 * time.Millisecond) {
		if ofB, ofA := condition(t, a, b.name), condition(t, b, a.name); ofB != cluster.Alive || ofA != cluster.Alive {
			t.Fatalf("%s is %s, and %s is %s", a.name, ofA, b.name, ofB)
		}
	}
}

func TestAllTrafficMovesToABetterNetwork(t *testing.T) {
	testenv.Tier(t, "e2e")
	t.Parallel()
	c, a, b := twoOnASlowNetwork(t, "5mbit")
	resp, err := client.Post(a.url+"/api/generate", "application/json", strings.NewReader(`{"model":"right","prompt":"x","options":{"num_predict":700}}`))
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	c.addCable(a, b, "")
	eventually(t, "the nodes switch to the cable", func() bool {
		stayAlive(t, a, b, time.Second)
		return strings.Contains(a.output.String()+b.output.String(), "switched to a better network path")
	})
	stayAlive(t, a, b, 3*time.Second)
	if text, err := io.ReadAll(resp.Body); err != nil || !strings.Contains(string(text), `"done":true`) {
		t.Errorf("the running response: %v", err)
	}
	if _, metrics := ask(t, "GET", a.url+"/metrics", ""); !strings.Contains(metrics, "ollamamax_resume_pause_seconds_count 0") {
		t.Error("the running response broke, and had to be resumed")
	}
	eventually(t, "Raft, heartbeats and prompts have left the slow network", func() bool {
		_, before := sentOn(t, a, "eth0")
		c.prompt(a, b)
		c.prompt(b, a)
		stayAlive(t, a, b, 4*time.Second)
		_, after := sentOn(t, a, "eth0")
		return after-before < 3
	})

	c.within(a.machine, "ip link set cable down")
	eventually(t, "the nodes are back on the slow network", func() bool {
		code, by, _ := generate(t, a, b.name, "hello")
		return code == 200 && by == b.name
	})
}

func TestTwoSlowNetworksCauseNoFlappingAndNoSuspects(t *testing.T) {
	testenv.Tier(t, "e2e")
	t.Parallel()
	c, a, b := twoOnASlowNetwork(t, "1mbit")
	c.addCable(a, b, "1mbit")
	eventually(t, "the paths were compared twice", func() bool {
		c.prompt(a, b)
		stayAlive(t, a, b, 2*time.Second)
		fromA, _ := sentOn(t, a, "cable")
		fromB, _ := sentOn(t, b, "cable")
		return min(fromA, fromB) > 500<<10
	})
	for _, m := range c.members {
		if n := strings.Count(m.output.String(), "switched to a better network path"); n > 1 {
			t.Errorf("%s has switched %d times", m.name, n)
		}
	}
}

func TestANetworkWithOnlyIPv6NeedsNoSettings(t *testing.T) {
	testenv.Tier(t, "e2e")
	t.Parallel()
	h := newHome(t, "studio", "tower")
	studio, tower := h.machines["studio"], h.machines["tower"]
	for i, m := range []*machine{studio, tower} {
		h.within(m.pid, fmt.Sprintf("ip -4 address flush dev eth0 && ip address add fd00:1::%d/64 dev eth0 nodad", i+1))
	}
	says := func(command, want string) (text string) {
		t.Helper()
		eventually(t, command+" says "+want, func() bool {
			text, _ = h.types(studio, command)
			return strings.Contains(text, want)
		})
		return text
	}
	h.background(studio, "ollamamax serve --engine none --listen :11435")
	token := says("ollamamax token create 2>/dev/null", "omx1-")
	h.background(tower, "ollamamax serve --engine none --listen :11435 --join "+strings.TrimSpace(token))
	says("ollamamax status", "fd00:1::2")
	says("ollamamax dns", "fd00:1::2")
	says("ollamamax invite anna", "http://[fd00:1::1]:11435/")
}

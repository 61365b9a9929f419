package e2e

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
)

// natKind has the nftables rules of a router, for packets that come in and go out. HOST is the machine behind it. The
// zero value means no router.
type natKind struct{ in, out string }

// The kinds of RFC 3489, for UDP. None lets a TCP connection in.
var (
	noNAT          = natKind{}
	fullCone       = natKind{"udp dport 11436 dnat ip to HOST", "masquerade"}
	restricted     = natKind{"ip saddr @contacted udp dport 11436 dnat ip to HOST", "masquerade"}
	portRestricted = natKind{"counter", "masquerade"}
	symmetric      = natKind{"counter", "masquerade fully-random"}
)

const routerRules = `table inet filter {
	set contacted { type ipv4_addr; flags dynamic; }
	set cut { type ipv4_addr; }
	chain miniupnpd {}
	chain prerouting_miniupnpd {}
	chain postrouting_miniupnpd {}
	chain input { type filter hook input priority 0; iif eth0 drop; }
	chain forward { type filter hook forward priority 0; ip saddr @cut drop; ip daddr @cut drop; oif eth0 udp sport 11436 add @contacted { ip daddr }; }
	chain prerouting { type nat hook prerouting priority -100; jump prerouting_miniupnpd; iif eth0 %s; }
	chain postrouting { type nat hook postrouting priority 100; oif eth0 %s; }
}
`

// publicIP returns the address of a network. It exists only in the test's namespaces. libp2p does not take those for
// documentation as public.
func publicIP(number int) string { return fmt.Sprintf("11.0.%d.1", number) }

// moveOut gives a member a network of its own, for which the switch is the internet.
func (c *chaos) moveOut(m *member, number int, nat natKind) {
	c.t.Helper()
	m.p2p, m.edge = "0.0.0.0:11436", m.machine
	if nat != noNAT {
		m.edge = isolated(c.t, "router", "/etc/hosts")
		c.connect(m.name, m.edge, number)
		lan := fmt.Sprintf("192.168.%d.", number)
		c.within(m.edge, fmt.Sprintf("ip link add lan type veth peer name eth0 netns %s && ip address add %s1/24 dev lan && ip link set lan up && "+
			"echo 1 >/proc/sys/net/ipv4/ip_forward", m.machine, lan))
		c.within(m.machine, fmt.Sprintf("ip address add %s2/24 dev eth0 && ip link set eth0 up && ip route add default via %[1]s1", lan))
		c.nft(m, strings.ReplaceAll(fmt.Sprintf(routerRules, nat.in, nat.out), "HOST", lan+"2"))
	}
	// Packets for private addresses vanish, as on the internet.
	c.within(m.edge, "ip address flush dev eth0 && ip address add "+publicIP(number)+"/24 dev eth0 && ip route add 11.0.0.0/16 dev eth0 && "+
		"ip neigh add 11.0.0.1 lladdr 02:00:00:00:00:99 dev eth0 nud permanent && ip route replace default via 11.0.0.1")
}

// nft changes the rules of a member's router.
func (c *chaos) nft(m *member, rules string) {
	c.t.Helper()
	c.within(m.edge, "echo '"+rules+"' | "+debianProgram(c.t, "nft")+" -f -")
}

// site is a network with one machine.
type site struct {
	name string
	nat  natKind
}

// newInternet prepares a member at each site, and starts none. Each has a model with its own name.
func newInternet(t *testing.T, sites ...site) *chaos {
	t.Helper()
	var names []string
	for _, s := range sites {
		names = append(names, s.name)
	}
	c := &chaos{home: newHome(t, names...)}
	for i, s := range sites {
		m := supervisedFake(t, s.name)
		m.env = []string{"FAKEENGINE_MODELS=" + s.name, "FAKEENGINE_ARGS=" + steadyEngine}
		c.settle(m, i+1)
		c.moveOut(m, i+1, s.nat)
	}
	return c
}

// setP2P gives a member settings under p2p.
func (c *chaos) setP2P(m *member, settings string) {
	file := filepath.Join(c.t.TempDir(), "config.yaml")
	if err := os.WriteFile(file, []byte("p2p: {mdns: false, "+settings+"}\nmodels: {"+quietModels+"}\n"), 0o600); err != nil {
		c.t.Fatal(err)
	}
	m.args = append(m.args, "--config", file)
}

// command runs ollamamax on a member's machine.
func (c *chaos) command(m *member, args string) (string, error) {
	c.t.Helper()
	text, err := c.types(c.machines[m.name], "HOME="+homeDir(c.t)+" "+binary+" "+args+" --api "+m.url)
	return strings.TrimSpace(text), err
}

// reachabilities returns what a member has gathered, by name.
func (c *chaos) reachabilities(m *member) map[string]cluster.Reachability {
	var network api.Network
	if code, text := ask(c.t, "GET", m.url+"/api/v1/network", ""); code != 200 || json.Unmarshal([]byte(text), &network) != nil {
		c.t.Fatalf("network: %d %s", code, text)
	}
	all := map[string]cluster.Reachability{}
	for _, r := range network.Reachability {
		all[r.Node] = r
	}
	return all
}

func pathTo(from cluster.Reachability, to *member) cluster.Path {
	for _, r := range from.Remote {
		if r.Node == to.name && !r.Lost {
			return r.Path
		}
	}
	return ""
}

func (c *chaos) awaitPath(from, to *member, want cluster.Path) {
	c.t.Helper()
	eventually(c.t, fmt.Sprintf("the path from %s to %s is %s", from.name, to.name, want), func() bool {
		return pathTo(c.reachabilities(from)[from.name], to) == want && condition(c.t, from, to.name) == cluster.Alive
	})
}

// prompt asks one member for the model that only another one has.
func (c *chaos) prompt(from, to *member) {
	c.t.Helper()
	if code, by, text := generate(c.t, from, to.name, "hello"); code != 200 || by != to.name {
		c.t.Errorf("%s asks %s: %d from %q: %s", from.name, to.name, code, by, text)
	}
}

// doctorSays waits until the doctor says all the texts, and returns its report.
func (c *chaos) doctorSays(m *member, texts ...string) (report string) {
	c.t.Helper()
	defer func() { c.t.Logf("the doctor on %s:\n%s", m.name, report) }()
	eventually(c.t, fmt.Sprintf("the doctor says %q", texts), func() bool {
		report, _ = c.command(m, "doctor") // the test's disk may be almost full
		for _, text := range texts {
			if !strings.Contains(report, text) {
				return false
			}
		}
		return true
	})
	return report
}

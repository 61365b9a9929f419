package e2e

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// TestAHomeAnOfficeAndARentedMachineFormOneCluster begins at home, and has no setting for NAT.
func TestAHomeAnOfficeAndARentedMachineFormOneCluster(t *testing.T) {
	testenv.Tier(t, "e2e")
	t.Parallel()
	c := newInternet(t, site{"house", portRestricted}, site{"rented", noNAT}, site{"office", symmetric}, site{"cottage", portRestricted})
	house, rented, office, cottage := c.members[0], c.members[1], c.members[2], c.members[3]
	form(t, house)
	rented.start(t, "--join", newToken(t, house))
	eventually(t, "the error says what to do", func() bool { return strings.Contains(rented.output.String(), "token create --at ADDRESS") })
	<-rented.exited
	token, err := c.command(house, "token create --at "+publicIP(2))
	if err != nil {
		t.Fatal(err, token)
	}
	rented.start(t, "--join", token)
	rented.up(t)
	c.members[:2].settled(t)

	token = newToken(t, house)
	office.start(t, "--join", token)
	cottage.start(t, "--join", token)
	c.members.settled(t)
	c.awaitPath(office, house, cluster.Relayed)
	c.awaitPath(house, cottage, cluster.Punched)
	c.prompt(office, house)
	c.prompt(rented, office)
	report := c.doctorSays(house, "office through the relay rented", "house: it is behind a NAT", "rented: it is reachable from other networks")
	if strings.Contains(report, "cannot connect") {
		t.Error("the doctor takes a NAT for a fault")
	}

	rented.crash(t)
	c.doctorSays(house, "office: it may be healthy, but its relay rented is unreachable")
	eventually(t, "the incident names the relay", func() bool {
		var list api.Faults
		look(house, "/api/v1/faults", &list)
		return slices.ContainsFunc(list.Faults, func(f cluster.Incident) bool {
			if f.Class == cluster.NodeDead && f.Machines[0].Name != rented.name {
				t.Fatalf("the relay has died, and the incident is: %s", f.What)
			}
			return strings.Contains(f.Cause, "The relay rented is unreachable")
		})
	})
	c.prompt(house, cottage)
	rented.start(t)
	c.awaitPath(house, office, cluster.Relayed)
	c.prompt(house, office)
}

func TestAPunchedPathOutlastsAMachineThatSwaps(t *testing.T) {
	testenv.Tier(t, "e2e")
	t.Parallel()
	c := newInternet(t, site{"rented", noNAT}, site{"house", portRestricted}, site{"cottage", portRestricted})
	house, cottage := c.members[1], c.members[2]
	form(t, c.members...)
	c.awaitPath(house, cottage, cluster.Punched)
	resp, err := client.Post(house.url+"/api/generate", "application/json", strings.NewReader(`{"model":"cottage","prompt":"x","options":{"num_predict":100}}`))
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	time.Sleep(2 * time.Second) // the heartbeats leave the relay
	signalTo(syscall.SIGSTOP, true, false)(c, cottage)
	time.Sleep(13 * time.Second) // longer than they wait
	signalTo(syscall.SIGCONT, true, false)(c, cottage)
	if text, err := io.ReadAll(resp.Body); err != nil || !strings.Contains(string(text), `"done":true`) {
		t.Errorf("%v: %s", err, text)
	}
	if _, metrics := ask(t, "GET", house.url+"/metrics", ""); !strings.Contains(metrics, "ollamamax_resume_pause_seconds_count 0") {
		t.Error("the answer broke, and had to be resumed")
	}
}

// TestARouterOpensAPortOnlyWhenAsked has two houses, and no machine with a public address.
func TestARouterOpensAPortOnlyWhenAsked(t *testing.T) {
	testenv.Tier(t, "e2e")
	t.Parallel()
	with := func(protocols string) func(t *testing.T) {
		return func(t *testing.T) {
			c := newInternet(t, site{"house", symmetric}, site{"office", symmetric})
			house, office := c.members[0], c.members[1]
			for _, m := range c.members {
				file := filepath.Join(t.TempDir(), "miniupnpd.conf")
				text := "ext_ifname=eth0\nlistening_ip=lan\nipv6_disable=yes\nuuid=00000000-0000-0000-0000-000000000001\n" + protocols
				if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
					t.Fatal(err)
				}
				router := start(t, nil, "nsenter", "-t", m.edge, "-n", debianProgram(t, "miniupnpd"), "-d", "-f", file, "-P", file+".pid")
				t.Cleanup(router.kill) // it misses a SIGTERM that comes just before its select, as when the node has just closed a port
				eventually(t, "the router listens", func() bool { return strings.Contains(strings.ToLower(router.output.String()), "listening") })
			}
			closed := "! " + debianProgram(t, "nft") + " list ruleset | grep dnat"
			c.setP2P(house, "port_mapping: true")
			form(t, house)
			eventually(t, "both ports are open", func() bool { return len(c.reachabilities(house)["house"].Mapped) == 2 })
			office.start(t, "--join", newToken(t, house))
			c.members.settled(t)
			c.prompt(office, house)
			c.doctorSays(office, "house: its router forwards port", "house: it is reachable from other networks, and acts as a relay")
			c.within(office.edge, closed)
			house.stop(t)
			c.within(house.edge, closed)
			house.start(t)
			c.members.settled(t) // the port is the same
		}
	}
	atOnce(t, map[string]func(t *testing.T){
		"UPnP":    with("enable_upnp=yes\nenable_pcp_pmp=no\n"),
		"NAT-PMP": with("enable_upnp=no\nenable_pcp_pmp=yes\n"),
	})
}

// TestSTUNPutsThePublicAddressIntoTheToken has a machine that does not see its own public address, as in many data centres.
func TestSTUNPutsThePublicAddressIntoTheToken(t *testing.T) {
	testenv.Tier(t, "e2e")
	t.Parallel()
	c := newInternet(t, site{"rented", natKind{"dnat ip to HOST", "masquerade"}}, site{"house", portRestricted}, site{"stun", noNAT})
	rented, house, server := c.members[0], c.members[1], c.members[2]
	c.within(server.machine, "ip address add 11.0.3.2/24 dev eth0")
	start(t, nil, "nsenter", "-t", server.machine, "-n", debianProgram(t, "stund"), "-h", publicIP(3), "-a", "11.0.3.2")
	c.setP2P(rented, "relay: true, stun_servers: ["+publicIP(3)+"]")
	c.setP2P(house, "relay: off, stun_servers: ['"+publicIP(3)+":9']")
	form(t, rented)
	eventually(t, "the server has answered", func() bool { return c.reachabilities(rented)["rented"].Outside == publicIP(1)+":11436" })
	house.start(t, "--join", newToken(t, rented))
	c.members[:2].settled(t)
	c.doctorSays(house, "FIX   house: no STUN server responds (11.0.3.1:9: no response)")
}

// TestFiguresOfNATs has one reachable member and NATs of each kind. Then it pulls cables.
func TestFiguresOfNATs(t *testing.T) {
	testenv.Tier(t, "e2e", "figures")
	figures(t)
	sites := []site{
		{"rented", noNAT},
		{"full-cone", fullCone},
		{"restricted", restricted},
		{"port-a", portRestricted},
		{"port-b", portRestricted},
		{"symmetric-a", symmetric},
		{"symmetric-b", symmetric},
	}
	c := newInternet(t, sites...)
	rented, portA, portB, far := c.members[0], c.members[3], c.members[4], c.members[5]
	began := time.Now()
	since := func() time.Duration { return time.Since(began).Round(100 * time.Millisecond) }
	form(t, c.members...)
	t.Logf("all reach all %v after the first one's start; paths are looked at every 2 s", since())
	seen := map[string]cluster.Path{}
	eventually(t, "each pair has its best path, and AutoNAT has answered", func() bool {
		all, best := c.reachabilities(rented), true
		for i, from := range c.members {
			best = best && all[from.name].State == map[bool]cluster.Reach{true: cluster.ReachPublic, false: cluster.ReachPrivate}[from == rented]
			for j := i + 1; j < len(sites); j++ {
				want, pair, got := cluster.Punched, from.name+" and "+sites[j].name, pathTo(all[from.name], c.members[j])
				if from == rented {
					want = cluster.Direct
				} else if sites[j].nat == symmetric && (sites[i].nat == symmetric || sites[i].nat == portRestricted) {
					want = cluster.Relayed
				}
				if best = best && got == want; got != seen[pair] {
					seen[pair] = got
					t.Logf("%-28s %-8s by %v", pair, got, since())
				}
			}
		}
		return best
	})
	for _, from := range c.members {
		for _, to := range c.members {
			c.prompt(from, to)
		}
	}
	c.within(rented.machine, "tc qdisc add dev eth0 root tbf rate 256kbit burst 4kb latency 400ms") // slow is not broken
	for range 20 {
		c.prompt(portA, far)
	}
	c.within(rented.machine, "tc qdisc del dev eth0 root")
	if all := c.disruptions(); len(all) > 0 {
		t.Errorf("without any fault:\n%s", strings.Join(all, "\n"))
	}

	// during pulls a cable in the middle of a response that takes 5 s.
	during := func(what string, from, to *member, pull func()) {
		done := make(chan error, 1)
		began = time.Now()
		go func() {
			_, err := complete(from.url+"/api/generate", fmt.Sprintf(`{"model":%q,"prompt":"x","options":{"num_predict":100}}`, to.name))
			done <- err
		}()
		time.Sleep(2 * time.Second)
		pull()
		if err := <-done; err != nil {
			t.Errorf("%s: %v", what, err)
		}
		t.Logf("%s: an answer of 5 s took %v", what, since())
	}
	unplug := func(m *member, lasts time.Duration) func() {
		return func() {
			c.within(c.network, "ip link set "+m.name+" down")
			time.Sleep(lasts)
			c.within(c.network, "ip link set "+m.name+" up")
		}
	}
	during("the relay is unplugged for 5 s", portA, far, unplug(rented, 5*time.Second))
	c.members.settled(t)
	during("the punched path is cut for good", portA, portB, func() { c.nft(portA, "add element inet filter cut { "+publicIP(5)+" }") })
	c.awaitPath(portA, portB, cluster.Relayed)
	c.prompt(portA, portB)
	c.nft(portA, "flush set inet filter cut")
	began = time.Now()
	c.awaitPath(portA, portB, cluster.Punched)
	t.Logf("punched again %v after the repair", since())
	for _, m := range []*member{far, rented} {
		unplug(m, 30*time.Second)()
		began = time.Now()
		c.members.settled(t)
		t.Logf("%s was unplugged for 30 s: all reach all %v later", m.name, since())
		c.prompt(portA, far)
	}
}

// Over TCP, as in a VPN, a response simply waits until the line is back.
func TestFiguresOfAnOutageOnAPunchedPath(t *testing.T) {
	testenv.Tier(t, "e2e", "figures")
	figures(t)
	c := newInternet(t, site{"rented", noNAT}, site{"house", portRestricted}, site{"office", portRestricted})
	house, office := c.members[1], c.members[2]
	form(t, c.members...)
	c.awaitPath(house, office, cluster.Punched)
	time.Sleep(15 * time.Second) // the relayed connection is closed
	done := make(chan error, 1)
	go func() {
		_, err := complete(house.url+"/api/generate", `{"model":"office","prompt":"x","options":{"num_predict":100}}`)
		done <- err
	}()
	time.Sleep(2 * time.Second)
	c.within(c.network, "ip link set office nomaster")
	time.Sleep(40 * time.Second)
	c.within(c.network, "ip link set office master switch")
	back := time.Now()
	if err := <-done; err != nil {
		t.Fatal(err)
	}
	t.Logf("the answer was complete %v after an outage of 40 s", time.Since(back).Round(100*time.Millisecond))
}

// TestFiguresOfACopyThroughARelay has real Ollamas. The house has two machines, and the rented one does not see its public address.
func TestFiguresOfACopyThroughARelay(t *testing.T) {
	testenv.Tier(t, "e2e", "figures")
	figures(t)
	c := newInternet(t, site{"house", symmetric}, site{"attic", noNAT}, site{"rented", natKind{"dnat ip to HOST", "masquerade"}}, site{"office", symmetric})
	house, attic, rented, office := c.members[0], c.members[1], c.members[2], c.members[3]
	c.within(c.network, "ip link del attic")
	c.within(house.edge, "ip link add up2 type veth peer name eth0 netns "+attic.machine+" && ip address add 192.168.2.1/24 dev up2 && ip link set up2 up")
	c.within(attic.machine, "ip address add 192.168.2.2/24 dev eth0 && ip link set eth0 up && ip route add default via 192.168.2.1")
	for _, m := range []*member{attic, office} {
		m.args = append(m.args, "--engine-command", newest(t))
	}
	form(t, house, attic)
	token, err := c.command(house, "token create --at "+publicIP(3))
	if err != nil {
		t.Fatal(err, token)
	}
	rented.start(t, "--join", token)
	c.members[:3].settled(t)
	office.start(t, "--join", newToken(t, attic))
	c.members.settled(t)
	c.awaitPath(office, attic, cluster.Relayed)
	create(t, attic.url, "m", filepath.Join(engineDir(t), "noise.gguf"))
	began := time.Now()
	if text, err := c.command(attic, "place m --nodes attic,office"); err != nil {
		t.Fatal(err, text)
	}
	eventually(t, "the office holds the model", func() bool { return heldBy(t, office, "m")["office"] != "" })
	t.Logf("11 MB went through the relay in %v", time.Since(began).Round(100*time.Millisecond))
}

package e2e

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// TestChaosWithRealOllamas injects one fault after another into four machines with real Ollamas, which all hold the model m. An Ollama
// repairs some of these faults by itself, and slow is not broken: then nobody should notice a fault.
func TestChaosWithRealOllamas(t *testing.T) {
	testenv.Tier(t, "e2e")
	lasts, random := chaosFor(t)
	names := []string{"m1", "m2", "m3", "m4"}
	c := &chaos{home: newHome(t, names...), fakes: t.TempDir(), slowest: 20 * time.Second, busy: map[*member]bool{}}
	slowly := map[*member]string{} // the file that makes the next load slow
	for i, name := range names {
		ollama, marker := slowOllama(t)
		m := memberOf(t, name, ollama)
		m.models = `replicas: 4, mirror: "http://127.0.0.1:9", check_rate: 500000000, check_every: 5s`
		c.settle(m, i+1)
		c.relayHalf(m, i+1)
		slowly[m] = marker
		if err := os.Mkdir(filepath.Join(c.fakes, name), 0o755); err != nil {
			t.Fatal(err)
		}
		c.outOfMemory(m, 0)
		c.within(m.machine, fmt.Sprintf("mount --bind %s /proc/vmstat", filepath.Join(c.fakes, name, "vmstat")))
	}
	form(t, c.members...)
	create(t, c.members[0].url, "m", filepath.Join(engineDir(t), "noise.gguf"))
	eventually(t, "all hold the model", func() bool { return len(heldBy(t, c.members[0], "m")) == len(names) })

	kills := 0 // because memory ran out
	faults := []kind{
		{"runner killed", "", false, 0, 40 * time.Second, func(c *chaos, m *member) { c.killRunner(m) }, nil},
		{"Ollama killed", cluster.EngineCrashed, false, 0, 170 * time.Second, signalTo(syscall.SIGKILL, false, true), nil},
		{"Ollama frozen", cluster.EngineFrozen, false, 0, 5 * time.Minute, signalTo(syscall.SIGSTOP, false, true), nil},
		{"a byte of the model has changed", "", false, 0, time.Minute, func(c *chaos, m *member) { file, _ := m.weights(t); flip(t, file) }, whole},
		{"slow disk", "", false, 0, time.Minute, func(c *chaos, m *member) {
			if err := os.WriteFile(slowly[m], nil, 0o600); err != nil {
				t.Error(err)
			}
			c.killRunner(m)
			c.load.running.Go(func() {
				if _, err := c.askEngineFor(m, time.Minute, "/api/generate", `{"model":"m"}`); err != nil {
					t.Errorf("the slow load of %s failed: %v", m.name, err)
				}
			})
		}, nil},
		{"memory hog", cluster.OutOfMemory, false, 0, 7 * time.Minute, func(c *chaos, m *member) { // the kernel ends the largest program
			kills++
			c.outOfMemory(m, kills)
			c.killRunner(m)
		}, nil},
		{"node killed", cluster.NodeDead, true, 8 * time.Second, time.Minute, func(c *chaos, m *member) { m.kill() }, func(c *chaos, m *member) { m.start(t) }},
	}
	only, among := regexp.MustCompile(os.Getenv("FAULT")), []*kind{}
	for i := range faults {
		if only.MatchString(faults[i].name) {
			among = append(among, &faults[i])
		}
	}
	if len(among) == 0 {
		t.Skip("FAULT matches none of these faults")
	}
	c.begin(2, 15) // Nodes learn no speeds from such short responses. Here, four engines share the CPU, and one or another is always slow.
	time.Sleep(10 * time.Second)
	for began := time.Now(); time.Since(began) < lasts; {
		for _, i := range random.Perm(len(among)) {
			if time.Since(began) >= lasts {
				break
			}
			m := c.members[random.IntN(len(c.members))]
			for _, from := range c.members {
				if from != m {
					c.load.running.Go(func() { // a response that is being generated when the fault begins
						if _, err := complete(from.url+"/api/generate", `{"model":"m","prompt":"x","options":{"num_predict":400}}`); err != nil {
							t.Errorf("%s lost a long answer during %q on %s: %v", from.name, among[i].name, m.name, err)
						}
					})
				}
			}
			time.Sleep(300 * time.Millisecond)
			c.inject(among[i], m)
		}
	}
	c.load.end(t)
	c.score()
}

// outOfMemory makes a machine's kernel say how many programs it has ended because memory ran out.
func (c *chaos) outOfMemory(m *member, kills int) {
	c.write(m, "vmstat", fmt.Sprintf("pswpin 0\npswpout 0\nallocstall_normal %d\noom_kill %d\n", 100*kills, kills))
}

// killRunner kills the process that runs the model, if there is one.
func (c *chaos) killRunner(m *member) {
	ollama := enginePID(c.t, m.dataDir)
	for _, pid := range group(c.t, ollama) {
		if pid != ollama {
			_ = syscall.Kill(pid, syscall.SIGKILL) // it may have ended
		}
	}
}

// whole waits until the member's model file is right again.
func whole(c *chaos, m *member) {
	for range 60 {
		if file, digest := m.weights(c.t); sumOf(c.t, file) == digest {
			return
		}
		time.Sleep(time.Second)
	}
	c.t.Errorf("%s still has a damaged model", m.name)
}

// TestChaosBetweenTwoMachines loses all packets between the leader and another machine. The other machines reach both.
func TestChaosBetweenTwoMachines(t *testing.T) {
	testenv.Tier(t, "e2e")
	chaosFor(t)
	c := newChaos(t, 4, quickEngine)
	c.begin(10, 24)
	a, others := c.members.leader(t)
	b, others := others[0], others[1:]
	part := func(command string) {
		for _, way := range [][2]*member{{a, b}, {b, a}} {
			to, _, _ := strings.Cut(way[1].p2p, ":")
			if relayed {
				to = publicIP(slices.Index(c.members, way[1]) + 1)
			}
			c.within(cmp.Or(way[0].edge, way[0].machine), fmt.Sprintf("ip neigh %s %s lladdr 02:00:00:00:00:99 dev eth0 nud permanent", command, to))
		}
	}
	part("replace")
	at := time.Now()
	if relayed { // another machine passes their bytes on
		c.awaitPath(a, b, cluster.Relayed)
		c.members.settled(t)
		t.Logf("%s reaches %s through a relay after %.1fs", a.name, b.name, time.Since(at).Seconds())
		c.load.end(t)
		return
	}
	for time.Since(at) < 40*time.Second {
		for _, from := range others {
			for _, m := range []*member{a, b} {
				if now := condition(t, from, m.name); now != cluster.Alive {
					t.Errorf("after %v, %s takes %s for %s", time.Since(at), from.name, m.name, now)
				}
			}
			if list := faults(t, from).Faults; len(list) > 0 {
				t.Errorf("%s notices %+v", from.name, list)
			}
		}
		time.Sleep(time.Second)
	}
	for _, way := range [][2]*member{{a, b}, {b, a}} {
		list := faults(t, way[0]).Faults
		if len(list) != 1 || list[0].Class != cluster.Partition || len(list[0].Machines) != 1 || list[0].Machines[0].Name != way[1].name {
			t.Errorf("%s notices %+v, not that it has lost %s", way[0].name, list, way[1].name)
			continue
		}
		t.Logf("%s notices that it has lost %s after %.1fs", way[0].name, way[1].name, list[0].Noticed.Sub(at).Seconds())
	}
	eventually(t, b.name+" takes part in agreements again", func() bool { s, ok := status(t, b); return ok && s.Quorum })
	part("del")
	c.members.settled(t)
	eventually(t, "the fault is over", func() bool {
		return faults(t, a).Faults[0].Ended != nil && faults(t, b).Faults[0].Ended != nil
	})
	c.load.end(t)
}

package e2e

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// These tests need several minutes each, and `make chaos` runs them. CHAOS says for how long each injects faults, and SEED chooses the
// faults, of those whose name matches FAULT. With OLLAMAMAX_BINARY they test another build, to compare with.

// chaosFor returns how long a test of `make chaos` lasts, and its random numbers. It skips the test otherwise.
func chaosFor(t *testing.T) (time.Duration, *rand.Rand) {
	t.Helper()
	lasts, err := time.ParseDuration(os.Getenv("CHAOS"))
	if err != nil {
		t.Skip("takes long: `make chaos` runs it")
	}
	return lasts, chaosSeed(t)
}

func chaosSeed(t *testing.T) *rand.Rand {
	t.Helper()
	seed, err := strconv.ParseUint(os.Getenv("SEED"), 10, 64)
	if err != nil {
		seed = uint64(time.Now().UnixNano()) % 1_000_000
	}
	t.Logf("SEED=%d", seed)
	return rand.New(rand.NewPCG(seed, 0))
}

const (
	quickEngine = "-slots 8 -first-token 20ms -token-gap 5ms"
	// steadyEngine needs seconds for a response, so a busy machine makes it little slower.
	steadyEngine = "-slots 8 -first-token 100ms -token-gap 50ms"
)

// TestChaosIsDetectedAndRepaired injects faults of all kinds.
func TestChaosIsDetectedAndRepaired(t *testing.T) {
	testenv.Tier(t, "e2e")
	lasts, random := chaosFor(t)
	c := newChaos(t, 16, quickEngine)
	c.begin(12, 24)
	time.Sleep(45 * time.Second) // the nodes learn how fast the engines usually are
	only, among := regexp.MustCompile(os.Getenv("FAULT")), []kind{}
	for _, k := range kinds {
		if only.MatchString(k.name) {
			among = append(among, k)
			if k.limit < 3*time.Minute { // more often
				among = append(among, k, k)
			}
		}
	}
	c.strike(random, 4, lasts, among)
	c.load.end(t)
	c.score()
}

// TestACrashIsDetectedAndRepaired is the short form of the test above.
func TestACrashIsDetectedAndRepaired(t *testing.T) {
	testenv.Tier(t, "e2e")
	t.Parallel()
	random := chaosSeed(t)
	c := newChaos(t, 4, quickEngine)
	c.begin(10, 24)
	time.Sleep(5 * time.Second)
	if all := c.disruptions(); len(all) > 0 {
		t.Errorf("without any fault:\n%s", strings.Join(all, "\n"))
	}
	c.inject(&kinds[random.IntN(2)], c.members[random.IntN(len(c.members))])
	c.load.end(t)
	c.score()
}

// TestChaosOfOrdinaryDays has load that comes and goes, short pauses, and machines that users switch off and on.
func TestChaosOfOrdinaryDays(t *testing.T) {
	testenv.Tier(t, "e2e")
	lasts, random := chaosFor(t)
	c := newChaos(t, 8, steadyEngine)
	c.begin(4, 40)
	for began := time.Now(); time.Since(began) < lasts; time.Sleep(time.Duration(random.IntN(5)) * time.Second) {
		m := c.members[random.IntN(len(c.members))]
		switch random.IntN(4) {
		case 0: // somebody has a night's work done
			burst := &load{rate: 20, model: "m", tokens: 60, targets: []string{m.url}}
			burst.begin()
			time.Sleep(10 * time.Second)
			burst.end(t)
		case 1: // the machine swaps
			signalTo(syscall.SIGSTOP, true, true)(c, m)
			time.Sleep(2 * time.Second)
			signalTo(syscall.SIGCONT, true, true)(c, m)
		case 2: // a long prompt, or a model that loads
			c.engineFault(m, `{"kind":"freeze"}`)
			time.Sleep(15 * time.Second)
			c.engineFault(m, `{"kind":"none"}`)
		case 3: // a user switches the machine off
			c.load.avoid(m.url, true)
			time.Sleep(time.Second)
			m.stop(t)
			time.Sleep(10 * time.Second)
			m.start(t)
			m.up(t)
			eventually(t, "its engine answers", func() bool { _, err := c.askEngine(m, "/_fault", `{"kind":"none"}`); return err == nil })
			c.load.avoid(m.url, false)
		}
	}
	c.load.end(t)
	all := c.disruptions()
	t.Logf("%d disruptions in %v", len(all), lasts)
	for _, what := range all {
		t.Error(what)
	}
}

// TestChaosIsNoticedSoon measures when all others know that a machine is gone.
func TestChaosIsNoticedSoon(t *testing.T) {
	testenv.Tier(t, "e2e")
	lasts, random := chaosFor(t)
	c := newChaos(t, 5, quickEngine)
	c.begin(10, 24)
	type found struct{ doubt, dead []time.Duration }
	times := map[string]*found{}
	for i, began := 0, time.Now(); time.Since(began) < lasts; i++ {
		k, m := &kinds[i%4], c.members[random.IntN(len(c.members))]
		if times[k.name] == nil {
			times[k.name] = &found{}
		}
		c.members.settled(t)
		time.Sleep(time.Duration(random.IntN(1000)) * time.Millisecond) // at any moment between two heartbeats
		c.load.avoid(m.url, true)
		var doubt, dead time.Duration
		var mu sync.Mutex
		var looking sync.WaitGroup
		k.begin(c, m)
		at := time.Now()
		for _, from := range c.members {
			if from == m {
				continue
			}
			looking.Go(func() {
				sure, before := false, cluster.Alive
				for time.Since(at) < 25*time.Second && !sure {
					time.Sleep(10 * time.Millisecond)
					now := condition(t, from, m.name)
					mu.Lock()
					if before == cluster.Alive {
						doubt = max(doubt, time.Since(at))
					}
					if before = now; now == cluster.Dead {
						dead, sure = max(dead, time.Since(at)), true
					}
					mu.Unlock()
				}
			})
		}
		looking.Wait()
		times[k.name].doubt, times[k.name].dead = append(times[k.name].doubt, doubt), append(times[k.name].dead, dead)
		k.end(c, m)
		m.up(t)
		c.load.avoid(m.url, false)
	}
	for name, f := range times {
		t.Logf("%-32s %3d times: avoided by all after %s, dead for all after %s", name, len(f.dead), spread(f.doubt), spread(f.dead))
	}
	c.load.end(t)
}

func spread(all []time.Duration) string {
	slices.Sort(all)
	at := func(share float64) time.Duration {
		return all[int(share*float64(len(all)-1)+0.5)].Round(10 * time.Millisecond)
	}
	return fmt.Sprintf("%v in the median, %v at p90, %v at most", at(0.5), at(0.9), at(1))
}

// TestChaosKillsHalfOfTheMachines has load that is 70 % of what the other half can do.
func TestChaosKillsHalfOfTheMachines(t *testing.T) {
	testenv.Tier(t, "e2e")
	lasts, random := chaosFor(t)
	for _, size := range []int{2, 4, 10, 15} {
		t.Run(strconv.Itoa(size), func(t *testing.T) {
			// An engine generates ten responses at a time, and each takes a second.
			c := newChaos(t, size, "-slots 10 -first-token 50ms -token-gap 50ms", "--config", configured(t, "engine: {slots: 10}\n"))
			stay := size - size/2
			sent, lost, cut, rounds := 0, 0, 0, 0
			for began := time.Now(); rounds == 0 || time.Since(began) < lasts/4; rounds++ {
				order := random.Perm(size)
				c.load = &load{rate: stay * 7, model: "m", tokens: 19}
				for _, i := range order[:stay] {
					c.load.targets = append(c.load.targets, c.members[i].url)
				}
				c.load.begin()
				time.Sleep(10 * time.Second)
				var killing sync.WaitGroup
				for _, i := range order[stay:] {
					killing.Go(func() { c.members[i].crash(t) })
				}
				killing.Wait()
				time.Sleep(15 * time.Second)
				close(c.load.stop)
				c.load.running.Wait()
				sent, lost, cut = sent+int(c.load.sent.Load()), lost+len(c.load.lost), cut+len(c.load.cut)
				for _, why := range slices.Concat(c.load.lost, c.load.cut) {
					t.Log(why)
				}
				for _, i := range order[stay:] {
					c.members[i].start(t)
				}
				for _, i := range order[stay:] {
					c.members[i].up(t)
				}
				c.members.settled(t)
			}
			t.Logf("%d of %d machines killed %d times: of %d requests %d lost, %d cut; slowest %v", size/2, size, rounds, sent, lost, cut, c.load.slowest.Round(10*time.Millisecond))
			if 200*(lost+cut) > sent {
				t.Error("more than 0.5 % lost")
			}
		})
	}
}

// TestChaosOfASlowEngine makes one of eight engines twice as slow, again and again.
func TestChaosOfASlowEngine(t *testing.T) {
	testenv.Tier(t, "e2e")
	lasts, random := chaosFor(t)
	c := newChaos(t, 8, steadyEngine, "--config", configured(t, "fault: {healing: off}\n"))
	// The engines have had busy moments. If one has never generated two responses at once, nobody can know whether half
	// the speed is usual for that.
	for _, rate := range []int{18, 12, 9} {
		c.begin(rate, 24)
		time.Sleep(15 * time.Second)
		c.load.end(t)
	}
	c.begin(6, 24)
	time.Sleep(15 * time.Second)
	right, wrong, missed := 0, 0, 0
	var took []time.Duration
	for began := time.Now(); time.Since(began) < lasts; {
		m := c.members[random.IntN(len(c.members))]
		c.engineFault(m, `{"kind":"slow","delay":"50ms"}`)
		at, found, blamed := time.Now(), false, map[string]bool{}
		for time.Since(at) < time.Minute && !found {
			for _, name := range c.slow() {
				if name == m.name && !found {
					found, took = true, append(took, time.Since(at))
				} else if name != m.name {
					blamed[name] = true
				}
			}
			time.Sleep(500 * time.Millisecond)
		}
		c.engineFault(m, `{"kind":"none"}`)
		// Prompts avoid the machine until the others are busy, and only its responses can show that it is healthy again.
		busy := &load{rate: 20, model: "m", tokens: 24, targets: c.load.targets}
		busy.begin()
		eventually(t, "nobody is slow", func() bool { return len(c.slow()) == 0 })
		busy.end(t)
		wrong += len(blamed)
		if found {
			right++
		} else {
			missed++
		}
		t.Logf("%s is slow: found %v, also blamed %v", m.name, found, blamed)
	}
	t.Logf("precision %.2f, recall %.2f of %d", float64(right)/max(1, float64(right+wrong)), float64(right)/float64(right+missed), right+missed)
	if 19*wrong > right || 9*missed > right {
		t.Error("want a precision of .95, and a recall of .90")
	}
	if len(took) > 0 {
		t.Log("found after ", spread(took))
	}
	c.load.end(t)
}

// slow returns the machines that the first member finds slow.
func (c *chaos) slow() (names []string) {
	var list api.Faults
	look(c.members[0], "/api/v1/faults", &list)
	for _, f := range list.Faults {
		if f.Ended == nil && f.Class == cluster.Slow {
			names = append(names, f.Machines[0].Name)
		}
	}
	return names
}

// TestChaosAtRestCostsNothing measures the CPU time of the nodes, without requests and for each request.
func TestChaosAtRestCostsNothing(t *testing.T) {
	testenv.Tier(t, "e2e")
	lasts, _ := chaosFor(t)
	c := newChaos(t, 4, "-slots 8")
	used := func() (all time.Duration) {
		for _, m := range c.members {
			text, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", m.Process.Pid))
			if err != nil {
				t.Fatal(err)
			}
			fields := strings.Fields(string(text[strings.LastIndexByte(string(text), ')')+2:]))
			for _, field := range fields[11:13] { // hundredths of a second as a user, and in the kernel
				n, err := strconv.Atoi(field)
				if err != nil {
					t.Fatal(err)
				}
				all += time.Duration(n) * 10 * time.Millisecond
			}
		}
		return all
	}
	time.Sleep(30 * time.Second) // models are listed, sensors read
	began, before := time.Now(), used()
	time.Sleep(min(lasts, 2*time.Minute))
	t.Logf("at rest, a node of four takes %.2f %% of a core", 100*float64(used()-before)/float64(time.Since(began))/float64(len(c.members)))
	const requests = 3000
	before = used()
	var latencies []time.Duration
	for i := range requests {
		began := time.Now()
		if _, err := complete(c.members[0].url+"/api/generate", fmt.Sprintf(`{"model":"m","prompt":"%d","options":{"num_predict":32}}`, i)); err != nil {
			t.Fatal(err)
		}
		latencies = append(latencies, time.Since(began))
	}
	t.Logf("a request with 32 tokens takes %v of a core, and %s", (used()-before)/requests, spread(latencies))
}

// begin starts load at all members.
func (c *chaos) begin(rate, tokens int) {
	c.load = &load{rate: rate, model: "m", tokens: tokens}
	for _, m := range c.members {
		c.load.targets = append(c.load.targets, m.url)
	}
	c.load.begin()
}

// score compares what was injected with what the nodes noticed.
func (c *chaos) score() {
	type count struct{ right, wrong, missed int }
	classes := map[cluster.FaultClass]*count{}
	of := func(class cluster.FaultClass) *count {
		if classes[class] == nil {
			classes[class] = &count{}
		}
		return classes[class]
	}
	mended := 0
	for _, i := range c.log {
		if i.failed == "" {
			mended++
		} else {
			c.t.Errorf("not mended: %v", i)
		}
		for _, seen := range i.seen {
			if seen == i.kind.class {
				of(seen).right++
				continue
			}
			of(i.kind.class).missed++
			if seen != "" {
				of(seen).wrong++
			}
		}
	}
	sum, kinds := 0.0, 0
	for class, n := range classes {
		f1 := 2 * float64(n.right) / float64(2*n.right+n.wrong+n.missed)
		c.t.Logf("%-16s %3d right, %3d wrong, %3d missed: F1 %.2f", class, n.right, n.wrong, n.missed, f1)
		sum, kinds = sum+f1, kinds+1
	}
	c.t.Logf("%d of %d mended without a person; macro F1 of the classes %.2f", mended, len(c.log), sum/float64(cmp.Or(kinds, 1)))
	if sum < 0.9*float64(kinds) {
		c.t.Error("the classes are often wrong")
	}
}

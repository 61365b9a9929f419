package workloads

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// situation is what else goes on at the machines of one user.
type situation struct {
	name  string
	apply func(d *draw, fastest int, r dice)
	// isOffLimits says that the fastest machine must not be tried, so no scheduler can reach its time.
	isOffLimits bool
}

var situations = []situation{
	{name: "nothing", apply: func(*draw, int, dice) {}},
	{name: "an owner's model, with room beside it", apply: func(d *draw, fastest int, r dice) {
		m := &d.machines[fastest]
		m.ownersModel = int64(r.between(0.5e9, 4e9))
		m.memory += m.ownersModel * 5 / 4
	}},
	{name: "a connected program", apply: onEachMachine(func(m *machine) { m.hasOtherClients = true })},
	{name: "GPUs without a utilization figure", apply: onEachMachine(func(m *machine) { m.hidesUtilization = true })},
	{name: "Ollama in containers", apply: onEachMachine(func(m *machine) { m.inContainer = true })},
	{name: "a container that hides the fastest GPU", apply: func(d *draw, fastest int, _ dice) { d.machines[fastest].isElsewhere = true }},
	{name: "a game during the first measurement", apply: func(d *draw, fastest int, r dice) {
		d.events = slices.DeleteFunc(d.events, func(e event) bool { return e.machine == fastest })
		firstRequest := d.sessions[0].requests[0].pause
		d.during(event{slow, fastest, 0, firstRequest + r.between(300, 1800)})
	}},
	{name: "an owner's model, without room", isOffLimits: true, apply: func(d *draw, fastest int, _ dice) {
		d.machines[fastest].ownersModel = d.machines[fastest].memory - 2e9
	}},
	{name: "a battery", isOffLimits: true, apply: func(d *draw, fastest int, _ dice) { d.machines[fastest].onBattery = true }},
}

func onEachMachine(change func(*machine)) func(*draw, int, dice) {
	return func(d *draw, _ int, _ dice) {
		for i := range d.machines {
			change(&d.machines[i])
		}
	}
}

// draw returns the draw of a seed with one user, in the situation.
func (s situation) draw(seed uint64) (d *draw, fastest int) {
	d = newDraw(seed)
	for i, m := range d.machines {
		if m.isFasterThan(d.machines[fastest]) {
			fastest = i
		}
	}
	s.apply(d, fastest, newDice(seed, 5))
	return d, fastest
}

// compare returns our mean response times, divided by those on the fastest machine alone, in ascending order.
func (s situation) compare(t *testing.T, seeds []uint64) (ratios []float64) {
	for _, seed := range seeds {
		d, _ := s.draw(seed)
		ours := playSchedulers(t, d)

		synctest.Test(t, func(*testing.T) {
			engines := newEngines(d)
			ratios = append(ratios, ours.mean/d.play(engines, fastest(engines)).mean)
		})
		t.Logf("%d with %s: %.2f, %d loads; %v", seed, s.name, ratios[len(ratios)-1], ours.loads, d)
	}
	slices.Sort(ratios)
	return ratios
}

// oneUserSeeds returns so many seeds with one user.
func oneUserSeeds(first uint64, count int) []uint64 {
	return slices.DeleteFunc(seedsFrom(first, 3*count), func(seed uint64) bool { return !hasOneUser(seed) })
}

func TestOneUserFindsAMuchFasterMachineUnlessItIsOffLimits(t *testing.T) {
	testenv.Tier(t, "long")
	const requests = 300
	for _, s := range situations {
		d := fixedDraw(1, gpus(3, 1)).add(clients{count: 1, requests: requests, pause: 10})
		s.apply(d, 1, newDice(1, 5))

		inEachFormat(t, s.name, d, func(t *testing.T) {
			var nodes string
			playTapped(t, d, func(all *schedulers) {
				all.tap = func(_ *cluster.Claim, lease *cluster.Lease) { nodes += lease.Node.Name }
			})

			if s.isOffLimits && strings.Contains(nodes, "1") {
				t.Errorf("the requests went to %s, want none on node 1", nodes)
			}
			if !s.isOffLimits && strings.Count(nodes[requests-50:], "1") < 49 {
				t.Errorf("the requests went to %s, want 49 of the last 50 on node 1", nodes)
			}
		})
	}
}

func TestAnotherModelsRequestsDoNotKeepAFirstImpression(t *testing.T) {
	d := fixedDraw(2, gpus(3, 1)).during(event{slow, 1, 0, 300}).
		add(clients{count: 1, requests: 300, pause: 10}).add(clients{count: 1, requests: 600, pause: 10, model: 1, begin: 400})
	onEachMachine(func(m *machine) { m.hidesUtilization, m.memory = true, 48e9 })(d, 1, dice{})
	for _, q := range d.sessions[1].requests {
		q.output = 1
	}

	var nodes string
	playTapped(t, d, func(all *schedulers) {
		all.tap = func(r *cluster.Claim, lease *cluster.Lease) {
			if r.Model == d.models[0].name {
				nodes += lease.Node.Name
			}
		}
	})
	if strings.Count(nodes, "1") < 100 {
		t.Errorf("the requests went to %s, want at least 100 on node 1", nodes)
	}
}

func TestManyDrawsOfOneUser(t *testing.T) {
	if *seeds == 0 || *wholeNodes {
		t.Skip("`make workloads` runs it, without whole nodes")
	}

	table := "| What else goes on " + tableHead + "|---" + tableRule
	for _, s := range situations {
		t.Run(s.name, func(t *testing.T) {
			table += fmt.Sprintf("| %s %s", s.name, tableCells(s.compare(t, oneUserSeeds(*first, *seeds))))
		})
	}
	fmt.Print(table)
}

package storm_test

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
)

// round is some faults at about the same time. The cluster must converge after each round.
type round struct {
	pause  time.Duration // before it
	faults []fault
	// persists says that its only fault lasts until the responses have ended, so they cannot succeed by waiting.
	persists bool
}

// period is when a round took place, from its first fault until the cluster had converged.
type period struct {
	*round
	members      []*member // when it began
	began, ended time.Time // ended is zero while it lasts
}

type fault struct {
	kind         *faultKind
	nodes        []int // that it hits
	engine       enginetest.Fault
	delay, lasts time.Duration
}

// harm is what a fault takes away from the nodes that it hits.
type harm int

const (
	harmless     harm = iota
	losesEngine       // the node takes requests, and others must serve them
	losesNetwork      // the nodes reach only each other
	losesEverything
)

// faultKind is one thing that can go wrong. begin causes it, and returns what ends it.
type faultKind struct {
	name   string
	weight int
	harm   harm
	begin  func(s *storm, f fault) (end func())
}

var (
	engineFault    = &faultKind{"engine", 34, losesEngine, (*storm).spoilEngine}
	partitionFault = &faultKind{"partition", 7, losesNetwork, (*storm).partition}
	joinFault      = &faultKind{"join", 4, harmless, (*storm).join}
	removeFault    = &faultKind{"remove", 5, losesEverything, (*storm).remove}

	faultKinds = []*faultKind{
		engineFault, partitionFault, joinFault, removeFault,
		{"stop engine", 4, losesEngine, (*storm).stopEngine},
		{"drain", 12, losesEngine, (*storm).drain},
		{"isolate", 8, losesNetwork, (*storm).isolate},
		{"reset", 7, losesNetwork, (*storm).reset},
		{"kill", 8, losesEverything, (*storm).kill},
		{"power off", 5, losesEverything, (*storm).powerOff},
		{"stop", 4, losesEverything, (*storm).stop},
		{"lead", 2, harmless, (*storm).transferLeadership},
	}
)

// drawFault draws a fault for one of the members.
func drawFault(random *rand.Rand, p *plan, victim int, members []int) fault {
	var lots []*faultKind
	for _, kind := range faultKinds {
		if (kind != removeFault || p.canSpare(victim, members)) && (kind != joinFault || len(p.nodes) < 5) {
			lots = append(lots, slices.Repeat([]*faultKind{kind}, kind.weight)...)
		}
	}
	f := fault{kind: oneOf(random, lots...), nodes: []int{victim}, delay: between(random, 0, 2*time.Second)}
	f.lasts = between(random, 100*time.Millisecond, oneOf(random, 2*time.Second, 6*time.Second, 18*time.Second))
	if p.agents && chance(random, 70) {
		f.kind, f.engine = engineFault, drawFaultAfterCall(random)
		f.lasts += 6 * time.Second
		return f
	}

	switch f.kind {
	case partitionFault:
		if other := oneOf(random, members...); other != victim && len(members) > 2 {
			f.nodes = append(f.nodes, other)
		}
	case engineFault:
		f.engine = drawEngineFault(random)
		f.lasts += 2 * time.Second
		if p.provider != nil && p.provider.node == victim && chance(random, 50) {
			f.nodes = []int{providerIndex}
		}
	}
	return f
}

// canSpare tells whether a node may be removed: two others of its kind must stay.
func (p *plan) canSpare(victim int, members []int) bool {
	alike := 0
	for _, i := range members {
		if p.nodes[i].kind == p.nodes[victim].kind {
			alike++
		}
	}
	return alike > 2 && victim > 0 && (p.provider == nil || p.provider.node != victim)
}

// drawFaultAfterCall draws a fault that hits a response after its first or second tool call. The first call is the fifth record of a
// plain model, and the thirteenth of one that thinks.
func drawFaultAfterCall(random *rand.Rand) enginetest.Fault {
	kind := oneOf(random, enginetest.FaultReset, enginetest.FaultError500, enginetest.FaultTruncate, enginetest.FaultFreeze)
	return enginetest.Fault{Kind: kind, After: oneOf(random, 5, 13) + oneOf(random, 0, 0, 1, 2)}
}

func drawEngineFault(random *rand.Rand) enginetest.Fault {
	f := enginetest.Fault{After: oneOf(random, 0, 0, random.IntN(8), random.IntN(16), random.IntN(24)), Kind: oneOf(random,
		enginetest.FaultFreeze, enginetest.FaultFreeze, enginetest.FaultFreeze, enginetest.FaultFreeze,
		enginetest.FaultError500, enginetest.FaultError500, enginetest.FaultTruncate, enginetest.FaultTruncate,
		enginetest.FaultBusy, enginetest.FaultBusy, enginetest.FaultReset, enginetest.FaultRefuse, enginetest.FaultGarbage,
		enginetest.FaultSlow, enginetest.FaultTwice)}
	switch f.Kind {
	case enginetest.FaultBusy:
		f.After, f.Delay = 0, oneOf(random, 0, 2*time.Second)
	case enginetest.FaultSlow:
		f.Delay = between(random, 300*time.Millisecond, 2*time.Second)
	case enginetest.FaultFreeze:
		if chance(random, 25) { // the engine does not even respond to its own node
			f.After, f.Path = 0, "/"
		}
	}
	return f
}

func (f fault) String() string {
	var names []string
	for _, i := range f.nodes {
		names = append(names, nodeName(i))
	}
	what := f.kind.name
	if f.kind == engineFault {
		what = fmt.Sprintf("engine %+v", f.engine)
	}
	return fmt.Sprintf("%s on %s for %v", what, strings.Join(names, ","), f.lasts)
}

// runRound causes the faults of a round, ends them, and waits for the cluster to converge.
func (s *storm) runRound(r *round) {
	time.Sleep(r.pause)
	p := &period{round: r, members: s.inCluster(), began: time.Now()}
	s.mu.Lock()
	s.periods = append(s.periods, p)
	s.mu.Unlock()
	var faults sync.WaitGroup
	for _, f := range r.faults {
		faults.Go(func() {
			if len(r.faults) > 1 {
				time.Sleep(f.delay)
			}
			s.cluster.Logf("fault begins: %v", f)
			s.count("fault: " + cmp.Or(string(f.engine.Kind), f.kind.name))
			end := f.kind.begin(s, f)
			time.Sleep(f.lasts)
			if r.persists {
				s.checkResponsesEndDuringFault()
			}
			end()
			s.cluster.Logf("fault has ended: %v", f)
		})
	}
	faults.Wait()
	s.awaitHealth(fmt.Sprint("the end of ", r.faults))
	s.mu.Lock()
	defer s.mu.Unlock()
	p.ended = time.Now()
}

func (s *storm) victim(f fault) *member { return s.members[f.nodes[0]] }

func (s *storm) spoilEngine(f fault) func() {
	engine := s.provider
	if f.nodes[0] != providerIndex {
		engine = s.victim(f).Engine
	}
	engine.SetFault(f.engine)
	return func() { engine.SetFault(enginetest.Fault{}) }
}

func (s *storm) stopEngine(f fault) func() {
	s.victim(f).StopEngine()
	return s.victim(f).StartEngine
}

func (s *storm) isolate(f fault) func() {
	s.victim(f).Isolate()
	return s.victim(f).Rejoin
}

func (s *storm) partition(f fault) func() {
	s.cluster.Partition(s.members[f.nodes[0]].Node, s.members[f.nodes[len(f.nodes)-1]].Node)
	return s.cluster.Heal
}

func (s *storm) reset(f fault) func() {
	s.victim(f).Reset()
	return func() {}
}

func (s *storm) kill(f fault) func() { return s.crash(s.victim(f), s.victim(f).Kill) }

func (s *storm) powerOff(f fault) func() { return s.crash(s.victim(f), s.victim(f).PowerOff) }

func (s *storm) crash(m *member, how func()) (restart func()) {
	s.collectMetrics(m)
	die := s.turnClientsAway(m)
	s.forget(m)
	how()
	die()
	return func() { s.restart(m) }
}

// stop shuts a node down cleanly, so the responses of its clients must still end.
func (s *storm) stop(f fault) func() {
	m := s.victim(f)
	s.collectMetrics(m)
	s.turnClientsAway(m)
	m.Stop()
	return func() { s.restart(m) }
}

// forget notes that the usage which a node has booked so far may be lost.
func (s *storm) forget(m *member) {
	s.mu.Lock()
	defer s.mu.Unlock()
	m.forgotten = time.Now()
}

func (s *storm) restart(m *member) {
	if err := m.TryStart(); err != nil {
		s.t.Errorf("restart %s: %v", m.name, err)
		return
	}
	s.admitClients(m)
}

// join starts a new node. While other faults last, that may take several tries.
func (s *storm) join(f fault) func() {
	m := s.victim(f)
	s.insist("join "+m.name, m.TryStart)
	s.admitClients(m)
	return func() {}
}

func (s *storm) drain(f fault) func() {
	m := s.victim(f)
	post := func(verb string) func() error {
		return func() error { return s.operate(m.index+1, http.MethodPost, "/api/v1/nodes/"+m.name+"/"+verb, nil, nil) }
	}
	s.insist("drain "+m.name, post("drain?force=true"))
	return func() { s.insist("undrain "+m.name, post("undrain")) }
}

// remove takes a running node out of the cluster, and later switches it off.
func (s *storm) remove(f fault) func() {
	m := s.victim(f)
	die := s.turnClientsAway(m)
	s.insist("remove "+m.name, func() error {
		err := s.operate(m.index, http.MethodDelete, "/api/v1/nodes/"+m.name+"?force=true", nil, nil)
		if hasCode(err, "unknown_node") { // an earlier try has worked
			return nil
		}
		return err
	})
	return func() {
		s.collectMetrics(m)
		s.forget(m)
		m.Kill()
		die()
		s.mu.Lock()
		defer s.mu.Unlock()
		m.out = true
	}
}

// transferLeadership asks for another leader. A node that does not vote is refused, which is as harmless.
func (s *storm) transferLeadership(f fault) func() {
	m := s.victim(f)
	_ = s.operate(m.index, http.MethodPost, "/api/v1/cluster/leader", api.NodeName{Node: m.name}, nil)
	return func() {}
}

// insist repeats a change until the cluster has accepted it. The round's other faults end meanwhile.
func (s *storm) insist(what string, change func() error) {
	if err := eventually(3*time.Minute, change); err != nil {
		s.t.Errorf("%s for three minutes: %v", what, err)
	}
}

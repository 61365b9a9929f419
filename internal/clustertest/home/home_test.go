// Package home_test runs a month in a home, with whole nodes in virtual time. Most homes have a NAS that stays on, and the other
// machines follow their owners' habits. Some have only one machine, or two of which neither stays on. There are suspends, games,
// trips, a holiday, revocations, restarts, partitions, power cuts, and a day on which the NAS is dead. The registry publishes new
// versions, and users pull, update, create, copy and delete models: through any node, directly in its Ollama, or for the
// whole cluster (edits_test.go, updates_test.go).
//
// The cluster has three days to learn the habits, or no time at all if the NAS is installed with --always-on. From then on:
//
//   - There is no critical fault without a real failure (faults_test.go).
//   - The death of the NAS reaches the webhook (alerts_test.go).
//   - No model is copied twice to one node without a new pull, by a user or by models.pull, or a failure (models_test.go).
//   - A pulled model gets a replica on a free GPU and one on a node that stays on, and its desired replicas stay (placement_test.go).
//   - Only a prompt wakes a machine (wake_test.go).
//   - No change is refused while the NAS is up, outside partitions and elections (changes_test.go).
//
// From the first day on:
//
//   - Prompts are served (prompts_test.go).
//   - Revoked keys stay revoked, only one side of a partition accepts changes, and a node that is shut down leaves the other one
//     of a pair able to accept them (changes_test.go).
//   - No original changes or goes, except by a command that was sent to its machine, or by `update`, `place --remove`,
//     `rm --everywhere` or an operator's pull for the cluster. That pull needs the original's files in the registry (replicas_test.go).
//   - A deleted model does not return, and the managed replicas follow each agreement (replicas_test.go).
//   - Ollama's commands act on their machine. A command for the cluster fails, and changes nothing, if it would override a machine
//     (edits_test.go).
//   - The cluster agrees on exactly the edits that reach the replicas by rule_test.go, unless they were deferred and have met another
//     change. A source that deletes only its own replica gets an heir (versions_test.go).
//   - No alert names a node that was up, and each alert gets its end (alerts_test.go).
//   - Each command that a fault advises works (advice_test.go).
//   - Only a client's request evicts what an owner has loaded, and a reserved node frees its VRAM (owner_test.go).
//
// The exceptions to these rules are in exemptions_test.go. Start reading at home.run, and then at drawPlan.
package home_test

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/clustertest/seeds"
)

// fixedSeeds run in every test run. Each has found a fault in the product.
var fixedSeeds = []uint64{6, 8, 13, 1043}

var mechanisms = []string{
	"machine: suspended", "machine: shut down", "machine: woken by a prompt", "machine: game",
	"machine: standby", "machine: trip", "machine: power cut", "machine: its node restarted",
	"home: one machine", "home: a pair", "home: --always-on", "change: accepted after the other one was shut down",
	"alert: sent", "alert: ended", "advice: followed", "owner: the model stayed", "owner: the VRAM was freed",
	"model: pulled", "model: copied", "model: deleted", "model: deleted directly in Ollama", "model: described",
	"model: published", "model: created", "model: overwritten by a copy", "model: changed where it is missing",
	"model: changed without a quorum", "model: change refused", "model: a replica has followed",
	"model: a change has stayed on its machine", "model: refused, because it is a machine's", "model: one replica removed",
	"model: deleted everywhere", "model: a replica has followed a deletion",
	"agreed: create directly in Ollama", "agreed: delete through the node", "agreed: pull through connect", "agreed: pull with ollamamax",
	"original: replaced by an operator's pull", "original: replaced by an operator's update", "original: inherited from its source",
	"original: kept beside another agreement",
	"placement: on a GPU", "placement: usable at night", "update: accepted",
	"change: accepted", "change: accepted with most nodes off", "partition: change accepted", "partition: change refused",
	"prompt: served", "key: revoked", "key: rejected after its revocation", "alert: the dead NAS was reported",
}

func TestHome(t *testing.T) { seeds.Fixed(t, fixedSeeds, runSeed) }

func TestOneSeed(t *testing.T) { seeds.One(t, "home", runSeed) }

func TestManySeeds(t *testing.T) { seeds.Many(t, "home", 20, mechanisms) }

// home is the run of one seed. Only the test's own goroutine uses it, except for packets.
type home struct {
	*plan
	t       *testing.T
	cluster *clustertest.Cluster
	random  *rand.Rand
	reached seeds.Reach
	broken  map[string]int // how often each invariant was

	now      int // hours since the first midnight
	machines []*machine
	nas      *machine  // nil if no machine stays on
	calls    chan call // of the webhook
	alerts   map[alertKey]call
	packets  chan packet
	family   api.Key // for all prompts
	keys     []*key
	models   map[string]*model

	learned    time.Time // when the hour knownFrom began
	divided    time.Time // when the last partition ended
	pairAlerts int       // without a failure
	died       time.Time // when the NAS did; zero while it lives, and once that was reported
	failing    bool      // there is a partition, or the NAS has no power
	repaired   time.Time // the end of the last such failure
	leaderLeft time.Time
	accepted   map[bool]string // for each side of the current partition, a node that has accepted a change
}

func runSeed(t *testing.T, seed uint64) seeds.Reach {
	h := &home{
		plan: drawPlan(seed), random: rand.New(rand.NewPCG(seed, 1)),
		alerts: map[alertKey]call{}, reached: seeds.Reach{}, broken: map[string]int{}, models: map[string]*model{},
	}
	t.Logf("`make home SEED=%d` runs this again\n%v", seed, h.plan)
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		h.t, h.cluster = t, c
		h.packets, h.calls = make(chan packet, 1024), make(chan call, 1024)
		h.run()
	})
	return h.reached
}

func (h *home) run() {
	h.install()
	for h.now = installedAt; h.now < month; h.now++ {
		if h.now == h.knownFrom() {
			h.learned = time.Now()
		}
		h.runHour()
	}
	for _, m := range h.machines {
		h.turnOn(m)
		h.setAway(m, false)
	}
	for range 2 * time.Minute / hour {
		time.Sleep(hour)
		h.checkModels()
	}
	h.checkAlerts()
	h.checkAlertsHaveEnded()
	for _, m := range h.machines {
		h.checkNoFaultRemains(m)
		h.checkOwnModels(m)
		h.checkListedKeys(m)
	}
}

// runHour takes longer than an hour if somebody has to wait for the cluster.
func (h *home) runHour() {
	end := time.Now().Add(hour)
	h.followFailures()
	h.followHabits()
	time.Sleep(hour / 2)
	h.deliverPackets()
	if len(h.atHome()) > 0 {
		h.useCluster(oneOf(h.random, h.atHome()...))
	}
	h.changeAfterShutdown()
	if h.accepted != nil {
		h.changeOnBothSides()
	}
	time.Sleep(time.Until(end))
	h.deliverPackets()
	h.checkAlerts()
	h.checkModels()
	for _, m := range h.running() {
		h.checkCopies(m)
		h.checkOwnersModel(m)
		if h.now%6 == 0 { // the list includes faults that have ended
			h.checkFaults(m)
			h.followAdvice(m)
			h.checkDesiredReplicas(m)
		}
	}
}

// useCluster does what a user or a program might do on a machine in one hour.
func (h *home) useCluster(m *machine) {
	switch n := h.random.IntN(100); {
	case n < 15:
		h.prompt(m)
	case n < 20:
		h.browse(m)
	case n < 28:
		h.changeKey(m)
	case n < 38 && len(h.keys) > 0:
		h.checkKey(m, oneOf(h.random, h.keys[max(0, len(h.keys)-3):]...))
	case n >= 38 && n < 48:
		h.changeModel(m)
	}
}

// electionTime is how long an election may take.
const electionTime = 15 * time.Second

// intact reports whether the network and the NAS work, and the nodes have had time for an election since they last did not.
func (h *home) intact() bool { return !h.failing && time.Since(h.repaired) > electionTime }

func (h *home) logf(format string, args ...any) {
	h.cluster.Logf("%s: %s", date(h.now), fmt.Sprintf(format, args...))
}

// violate fails the test. It prints only the first violations of each invariant, since most would repeat daily.
func (h *home) violate(invariant, format string, args ...any) {
	h.t.Helper()
	text := invariant + ": " + fmt.Sprintf(format, args...)
	h.logf("VIOLATION: %s", text)
	if len(h.broken) == 0 { // a replay may take another course
		log := h.cluster.Log()
		h.t.Logf("before the first violation:\n%s", log[max(0, len(log)-40_000):])
	}
	h.broken[invariant]++
	if h.broken[invariant] <= 2 {
		h.t.Errorf("%s (%s in the log): %s", date(h.now), time.Now().UTC().Format(time.TimeOnly), text)
	}
}

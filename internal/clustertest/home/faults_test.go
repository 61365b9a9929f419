package home_test

import (
	"net/http"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/clustertest"
)

// followFailures begins and ends the real failures.
func (h *home) followFailures() {
	for _, p := range h.partitions {
		switch h.now {
		case p.from:
			h.beginFailure()
			h.partition()
		case p.until:
			h.heal()
			h.endFailure()
		}
	}
	for _, cut := range h.powerCuts {
		switch h.now {
		case cut.from:
			h.beginFailure()
			h.cutAllPower()
		case cut.until:
			h.endFailure()
		}
	}
	switch {
	case h.nas == nil:
	case h.now == h.death.from:
		h.beginFailure()
		h.cutPower(h.nas)
		h.died = time.Now()
	case h.now == h.death.until:
		h.died = time.Time{}
		h.endFailure()
	}
}

func (h *home) lacksPower(m *machine) bool {
	return (m.kind != laptop && during(h.powerCuts, h.now)) || (m == h.nas && h.death.has(h.now))
}

func (h *home) cutAllPower() {
	for _, m := range h.machines {
		if h.lacksPower(m) {
			h.cutPower(m)
		}
	}
	h.reached["machine: power cut"]++
}

func (h *home) beginFailure() {
	for _, m := range h.running() {
		h.checkFaults(m)
	}
	h.failing = true
}

func (h *home) endFailure() { h.failing, h.repaired = false, time.Now() }

func (h *home) partition() {
	var side []*clustertest.Node
	others := h.machines[1:]
	first := oneOf(h.random, others...)
	for _, m := range others {
		m.cutOff = m == first || h.random.IntN(3) > 0
		if m.cutOff {
			side = append(side, m.Node)
		}
	}
	h.cluster.Partition(side...)
	h.accepted = map[bool]string{}
	h.reached["partition"]++
}

func (h *home) heal() {
	h.logf("the partition ends")
	h.cluster.Net.Reunite()
	h.accepted, h.divided = nil, time.Now()
	for _, m := range h.machines {
		m.cutOff = false
	}
}

// faults includes those that have ended.
func (h *home) faults(m *machine) []cluster.Incident {
	var list api.Faults
	err := m.API().Call(h.t.Context(), http.MethodGet, "/api/v1/faults", nil, &list)
	if err != nil {
		h.t.Fatalf("get the faults of %s: %v", m.Name, err)
	}
	return list.Faults
}

func (h *home) criticalFaults(m *machine) []cluster.Incident {
	return slices.DeleteFunc(h.faults(m), func(f cluster.Incident) bool { return f.Severity != cluster.Critical })
}

func (h *home) expectsCalm() bool { return h.now >= h.knownFrom() && !h.failing }

// checkFaults asks only in a home with a NAS. Asking takes time, so other homes are judged by the lists that advice has fetched.
func (h *home) checkFaults(m *machine) {
	if h.expectsCalm() && h.hasNAS() {
		h.judgeFaults(m, h.faults(m))
	}
}

func (h *home) judgeFaults(m *machine, faults []cluster.Incident) {
	for _, f := range faults {
		hasNoCause := f.Noticed.After(h.learned) && f.Noticed.After(h.repaired.Add(electionTime))
		if f.Severity == cluster.Critical && hasNoCause && !criticalFaultInPair.Applies(!h.hasNAS()) {
			h.violate("critical fault without a failure", "%s at %s: %s", m.Name, f.Noticed.UTC().Format(time.TimeOnly), f.What)
		}
	}
}

func isOpen(f cluster.Incident) bool { return f.Ended == nil }

func (h *home) checkNoFaultRemains(m *machine) {
	for _, f := range h.criticalFaults(m) {
		if isOpen(f) {
			h.violate("critical fault with all machines on", "%s: %s", m.Name, f.What)
		}
	}
}

package parity

import (
	"fmt"
	"regexp"
	"slices"
)

// judgeDeletion checks how an `ollama rm` has ended. One that fails changes nothing, so every machine must keep what it has.
func (a *attempt) judgeDeletion() {
	if a.guest != "" {
		a.judgeClusterDeletion(a.entry, nil, a.name, a.ours)
	} else {
		a.judgeMachineDeletion()
	}

	if a.ours.succeeded() && a.viewOf(a.entry, a.name).allHolders() == nil {
		a.checkLists()
	}
}

func (a *attempt) judgeMachineDeletion() {
	isHere := a.here().digest != ""
	takesReplicas := a.before.takesReplicas(a.entry)
	if a.ours.succeeded() != (isHere || takesReplicas && a.hasQuorum(a.entry)) {
		a.brokeEnding()
	}
	if !a.ours.succeeded() {
		if !takesReplicas {
			a.checkAdvice(a.ours, a.before.allHolders(), "rm")
		}
		return
	}

	if a.has[a.name] != "" {
		a.brokeModel(a.name, "")
	}
	a.entry.remove(a.name)
	if takesReplicas {
		a.propose(change{entry: a.entry, speaker: a.entry, name: a.name})
	}
}

// judgeClusterDeletion checks a deletion on all nodes. It may override one machine, or nil.
func (h *home) judgeClusterDeletion(entry, overridden *machine, name string, ended ending) {
	v := h.viewOf(entry, name)
	owners := slices.DeleteFunc(v.owners(), func(m *machine) bool { return m == overridden })
	lacksQuorum := v.digest != "" && !h.hasQuorum(entry)
	mustSucceed := v.allHolders() != nil && len(owners) == 0 && !lacksQuorum
	if ended.succeeded() != mustSucceed {
		h.broke(otherEnding, "got %s, want success: %t; %s is on %s, and belongs to %s", ended, mustSucceed, name, v.allHolders(), owners)
	}
	if !ended.succeeded() {
		h.checkAdvice(ended, owners, "rm")
		return
	}

	if overridden != nil {
		overridden.remove(name)
	}
	if v.digest != "" {
		h.agree(name, "", nil)
	}
}

// checkAdvice checks that a refusal names one of the machines that are in the way, if there is one, and a command.
func (h *home) checkAdvice(ended ending, machines []*machine, command string) {
	namesMachine := slices.ContainsFunc(machines, func(m *machine) bool { return ended.mentions(m.name) })
	if len(machines) > 0 && !(namesMachine && ended.mentions(command)) {
		h.broke(noAdvice, "got %s, want an error that names one of %s, and %q", ended, machines, command)
	}
}

func (e ending) mentions(words string) bool {
	return regexp.MustCompile(`\b` + words + `\b`).MatchString(e.output)
}

// checkLists checks that a model has left the lists after its deletion.
func (a *attempt) checkLists() {
	if slices.Contains(a.listed, a.fullName(a.name)) {
		a.broke(stillListed, "%s still lists %s", a.entry, a.name)
	}
	if !a.hasQuorum(a.entry) {
		return
	}

	for _, m := range a.machinesWith(a.hasQuorum) {
		if !poll(listTime, func() bool { return tags(m.node.process)[a.fullName(a.name)] == "" }) {
			a.broke(stillListed, "%s still lists %s after %v", m, a.name, listTime)
		}
	}
}

// clusterDeletion is `ollamamax rm`.
type clusterDeletion struct{ at, name string }

func (d clusterDeletion) String() string { return d.at + ": ollamamax rm " + d.name }

func (d clusterDeletion) play(h *home) {
	entry := h.machine(d.at)
	if entry.isOff {
		return
	}

	defer h.excuseIfOpen(d.name)()
	h.allowShortening(sender{entry, clusterPort}, d.name)
	h.judgeClusterDeletion(entry, entry, d.name, h.typeOllamaMax(entry, "rm", h.fullName(d.name)))
}

// deletionEverywhere is `ollamamax rm --everywhere`, while all machines are at home.
type deletionEverywhere struct{ at, name string }

func (d deletionEverywhere) String() string {
	return fmt.Sprintf("%s: ollamamax rm %s --everywhere", d.at, d.name)
}

func (d deletionEverywhere) play(h *home) {
	entry := h.machine(d.at)
	if slices.ContainsFunc(h.machines, (*machine).isMissing) || h.viewOf(entry, d.name).allHolders() == nil {
		h.logf("   left out")
		return
	}

	h.allowShortening(sender{entry, clusterPort}, d.name)
	if ended := h.typeOllamaMax(entry, "rm", h.fullName(d.name), "--everywhere", "--yes"); !ended.succeeded() {
		h.broke(otherEnding, "got %s, want status 0", ended)
		return
	}

	for _, m := range h.machines {
		m.remove(d.name)
	}
	h.agree(d.name, "", nil)
	delete(h.isOpen, d.name)
}

// removal is `ollamamax place --remove`, of a replica that has a twin within reach.
type removal struct{ at, name, from string }

func (r removal) String() string {
	return fmt.Sprintf("%s: ollamamax place %s --remove %s", r.at, r.name, r.from)
}

func (r removal) play(h *home) {
	entry := h.machine(r.at)
	from := h.machine(r.from)
	digest := from.replica(r.name).digest
	hasTwin := slices.ContainsFunc(h.holders(from, r.name), func(m *machine) bool { return m.replica(r.name).digest == digest })
	if !h.hasQuorum(entry) || !h.hasQuorum(from) || !hasTwin {
		h.logf("   left out")
		return
	}

	h.allowShortening(sender{from, enginePort}, r.name)
	if ended := h.typeOllamaMax(entry, "place", h.fullName(r.name), "--remove", r.from); !ended.succeeded() {
		h.broke(otherEnding, "got %s, want status 0", ended)
		return
	}
	from.remove(r.name)
}

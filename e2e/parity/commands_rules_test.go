package parity

import (
	"regexp"
	"slices"
	"strings"
)

// checkLists checks that a model has left the lists after its deletion.
func (a *attempt) checkLists() {
	mayStay := a.anyReplica(a.name, func(m *machine, r *replica) bool {
		isNamesakeOfOwn := a.here().origin != throughCluster && r.digest != a.here().digest
		return m != a.entry && r.exists() && (r.origin != throughCluster || isNamesakeOfOwn || a.isDeferred(a.name))
	})
	if mayStay || a.hasCreatedNamesake() {
		return
	}

	if slices.Contains(a.list(a.entry), a.fullName(a.name)) {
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

// hasCreatedNamesake reports whether another machine has a created model that differs from the entry node's of that name.
func (a *attempt) hasCreatedNamesake() bool {
	return a.here().digest != "" && a.anyReplica(a.name, func(_ *machine, r *replica) bool {
		return r.exists() && r.digest != a.here().digest && a.registry.isCreated(a.name, r.digest)
	})
}

func (a *attempt) judgeDeletion() {
	isAtHand := a.hasQuorum(a.entry) && slices.ContainsFunc(a.holders(a.entry, a.name), func(m *machine) bool {
		return m.replica(a.name).origin == throughCluster
	})
	isAnywhere := a.anyReplica(a.name, func(_ *machine, r *replica) bool { return r.digest != "" })
	leavesOwnModel := a.anyReplica(a.name, func(_ *machine, r *replica) bool { return r.exists() && r.origin != throughCluster })
	namesOwnModel := (leavesOwnModel || a.here().hadNamesake) && strings.Contains(a.ours.output, "delete it there")
	mustSucceed := a.theirs.succeeded() || isAtHand && !namesOwnModel
	maySucceed := isAnywhere || a.isDeferred(a.name) || !a.hasQuorum(a.entry)

	if mustSucceed && !a.ours.succeeded() || a.ours.succeeded() && !maySucceed {
		a.brokeEnding()
	}
	if a.has[a.name] != "" {
		a.brokeModel(a.name, "")
	}

	// A deletion that leaves another machine's own model fails like Ollama alone, and may still have reached the cluster's replicas.
	if !a.ours.succeeded() {
		if leavesOwnModel {
			a.record(change{entry: a.entry, name: a.name, isOptional: true})
		}
		return
	}

	// Whether the deletion of a machine's own model is meant for the cluster's model of that name too is left open.
	isOptional := a.here().origin != throughCluster || !a.hasQuorum(a.entry) && !a.theirs.succeeded()
	hadNamesake := a.hasCreatedNamesake()
	*a.here() = replica{allowed: []string{""}, missed: a.here().missed, hadNamesake: hadNamesake}
	a.record(change{entry: a.entry, name: a.name, isOptional: isOptional || hadNamesake})
}

func (a *attempt) judgeFailure() {
	mayLackRoom := a.noRoom && (!a.fitsElsewhere() || a.hasFilledVotersDisk())
	needsOthers := a.base != "" && a.entry.replica(a.base).digest == "" && !a.hasQuorum(a.entry)
	isExcused := mayLackRoom || needsOthers || a.wouldReplaceLastCopy(a.hasQuorum)
	if a.theirs.succeeded() && !isExcused {
		a.brokeEnding()
	}

	if a.has[a.name] != a.here().digest {
		a.brokeModel(a.name, a.here().digest)
	}
	a.noteCopiedBase()
}

// hasFilledVotersDisk reports whether a pull has failed as with Ollama alone on a full disk, and says so. An Ollama without models does not
// tell where its folder is, so it must try. If that fills the disk of the only voter, the cluster cannot choose another node.
func (a *attempt) hasFilledVotersDisk() bool {
	return a.entry.name == nas && len(a.has) == 0 && strings.Contains(a.ours.output, "not enough disk space")
}

// fitsElsewhere reports whether the cluster surely has another node for the model.
func (a *attempt) fitsElsewhere() bool {
	hasOther := slices.ContainsFunc(a.engines(), func(m *machine) bool { return m != a.entry && a.entry.reaches(m) })
	isContested := a.anyReplica(a.name, func(_ *machine, r *replica) bool { return a.resists(r, a.change()) })
	return hasOther && a.hasQuorum(a.entry) && !isContested
}

// wouldReplaceLastCopy reports whether a pull meets a copy of a created model that none of the machines that count has too.
func (a *attempt) wouldReplaceLastCopy(counts func(*machine) bool) bool {
	here := a.here()
	isCopy := a.registry.isCreated(a.name, here.digest) && !here.isOriginal && here.origin != machinesOwn
	hasTwin := a.anyReplica(a.name, func(m *machine, r *replica) bool { return m != a.entry && r.digest == here.digest && counts(m) })
	return a.verb == "pull" && isCopy && !(hasTwin && counts(a.entry))
}

func (a *attempt) change() change {
	return change{entry: a.entry, name: a.name, digest: a.want, isCreation: a.base != ""}
}

func (a *attempt) judgeSuccessHere() {
	c := a.change()
	here := a.here()
	got := a.has[a.name]

	// Where Ollama alone fails, a member's model may stand in for the registry's.
	if !a.theirs.succeeded() {
		if got == "" || !a.anyReplica(a.name, func(_ *machine, r *replica) bool { return r.digest == got }) {
			a.brokeEnding()
			return
		}
		c.digest = got
		c.isOptional = true
	}

	if got != c.digest {
		a.brokeModel(a.name, c.digest)
		return
	}
	a.noteCopiedBase()

	if got == here.digest {
		a.judgeNoChange(c)
		return
	}
	if !here.isAsked && a.wouldReplaceLastCopy(func(*machine) bool { return true }) {
		a.broke(workLost, "the pull has replaced the last replica of a model that was created through another node")
	}

	*here = replica{digest: got, isAsked: true, isOriginal: c.isCreation, allowed: []string{got}, missed: here.missed}
	if c.isOptional {
		here.origin = undecided
	}
	a.record(c)
}

// judgeNoChange notes a command that has left the entry node's model as it was.
func (a *attempt) judgeNoChange(c change) {
	here := a.here()
	if a.downloaded > 0 {
		a.broke(needlessCopy, "the registry sent %d bytes of weights for a model that was up to date, want 0", a.downloaded)
	}

	// The pull of a machine's own model concerns the others only if the cluster has a model of that name.
	isClusters := a.anyReplica(a.name, func(_ *machine, r *replica) bool { return r.digest != "" && r.origin != machinesOwn })
	if here.origin == machinesOwn && !c.isCreation && !isClusters {
		return
	}

	if c.isCreation && !here.isOriginal {
		here.origin = undecided
	}
	if !c.isCreation && a.theirs.succeeded() {
		here.isAsked = true
		here.allowed = slices.DeleteFunc(here.allowed, func(digest string) bool { return digest == "" && here.origin == throughCluster })
	}

	c.isOptional = true
	a.record(c)
}

// noteCopiedBase checks that the base of a create or cp is on the entry node, where it must stay.
func (a *attempt) noteCopiedBase() {
	base := a.entry.replica(a.base)
	if a.base == "" || a.base == a.name || base.digest != "" {
		return
	}

	want := a.baseDigests()[0]
	if a.has[a.base] != want {
		if a.ours.succeeded() {
			a.brokeModel(a.base, want)
		}
		return
	}

	isOpen := a.anyReplica(a.base, func(_ *machine, r *replica) bool { return r.exists() && r.origin != throughCluster })
	*base = replica{digest: want, isAsked: true, allowed: []string{want}, missed: base.missed}
	if isOpen || !a.hasQuorum(a.entry) {
		base.origin = undecided
	}
}

// judgeSuccessElsewhere checks a command whose entry node cannot take the model.
func (a *attempt) judgeSuccessElsewhere() {
	c := a.change()
	if !a.theirs.succeeded() {
		if a.holders(a.entry, a.name) == nil {
			a.brokeEnding()
		}
		return
	}

	seen := a.look()
	wasThere := slices.ContainsFunc(a.holders(a.entry, a.name), func(m *machine) bool { return m.replica(a.name).digest == c.digest })
	named := a.machinesWith(func(m *machine) bool {
		return seen[m][a.name] == c.digest && regexp.MustCompile(`\b`+m.name+`\b`).MatchString(a.ours.output)
	})

	// `ollama cp` prints nothing that the server sends.
	if named == nil && !wasThere && a.verb != "cp" {
		a.broke(notNamed, "the machines have %s, and the command ended with %s", a.describe(seen), a.ours)
	}

	c.isOptional = wasThere || !a.fitsElsewhere()
	a.record(c)

	// The entry node may get a replica when it has room again.
	delete(a.replicated, a.name)
	a.here().mayFollow(c.digest)
	a.afterRest = append(a.afterRest, func() {
		for _, m := range a.machines {
			if r := m.replica(a.name); r.digest == c.digest && r.origin == throughCluster && c.isCreation {
				r.origin = undecided // it may be the original
			}
		}
	})
}

// watchWeights checks at rest that no further machine got weights of which two had enough. A node that stays on may always get them.
func (a *attempt) watchWeights() {
	lacked := a.machinesWith(func(m *machine) bool { return m != a.entry && m.name != nas && !m.hasWeights(a.weights) })
	enough := a.machinesWith(func(m *machine) bool {
		r := m.replica(a.name)
		canHold := m == a.entry || r.digest == "" || r.origin == throughCluster && !r.isOriginal
		return canHold && a.hasQuorum(m) && (m == a.entry && !a.noRoom || m.hasWeights(a.weights))
	})
	if len(enough) < 2 || a.verb == "rm" {
		return
	}

	a.afterRest = append(a.afterRest, func() {
		// `ollama run` pulls nothing if another node serves the model.
		if a.verb == "run" && len(enough) == 2 && slices.Contains(enough, a.entry) && !a.entry.hasWeights(a.weights) {
			return
		}

		for _, m := range lacked {
			if m.hasWeights(a.weights) {
				a.broke(needlessCopy, "%s got the weights of %s, which %s have", m, a.name, enough)
			}
		}
	})
}

func (a *attempt) brokeEnding() {
	a.broke(otherEnding, "got %s; Ollama alone has %s", a.ours, a.theirs)
}

func (a *attempt) brokeModel(name, want string) {
	a.broke(otherModel, "%s on %s is %s, want %s", name, a.entry, a.label(name, a.has[name]), a.label(name, want))
}

package parity

import (
	"net/http"
	"slices"
	"strings"

	"github.com/tidwall/gjson"
)

func (a *attempt) judgeFailure() {
	if a.theirs.succeeded() && a.absentHolders() == nil && !a.isFailureExcused() {
		a.brokeEnding()
	}

	if a.has[a.name] != a.here().digest {
		a.brokeModel(a.name, a.here().digest)
	}
}

func (a *attempt) isFailureExcused() bool {
	return a.excused(noOtherRoom, a.noRoom && !a.fitsElsewhere()) ||
		a.excused(votersDiskFull, a.noRoom && a.hasFilledVotersDisk()) ||
		a.excused(lastCopyOfCreation, a.wouldReplaceLastCopy(a.hasQuorum)) ||
		a.excused(unknownWithoutQuorum, a.verb == "run" && a.isDeferred(a.name) && a.ours.mentions("ollama pull"))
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
	isCopy := a.registry.isCreated(a.name, here.digest) && !here.isAuthored && here.origin != machinesOwn
	hasTwin := a.anyReplica(a.name, func(m *machine, r *replica) bool { return m != a.entry && r.digest == here.digest && counts(m) })
	return a.verb == "pull" && isCopy && !(hasTwin && counts(a.entry))
}

func (a *attempt) change() change {
	return change{
		entry: a.entry, name: a.name, digest: a.want, port: a.port, guest: a.guest,
		isCreation: a.base != "", mayReturn: a.hasNoOtherHolder(),
	}
}

// hasNoOtherHolder is the condition of noOtherHolder.
func (a *attempt) hasNoOtherHolder() bool {
	isGone := !a.anyReplica(a.name, func(_ *machine, r *replica) bool { return r.exists() })
	hasOther := slices.ContainsFunc(a.engines(), func(m *machine) bool {
		r := m.replica(a.name)
		return m != a.entry && a.entry.reaches(m) && !r.staysAway && r.origin == throughCluster
	})
	return isGone || a.noRoom && !hasOther
}

func (a *attempt) judgeSuccessHere() {
	c := a.change()
	here := a.here()
	got := a.has[a.name]
	a.noteCreation(c)

	// Where Ollama alone fails, a member's model may stand in for the registry's.
	if !a.theirs.succeeded() {
		if got == "" || !a.anyReplica(a.name, func(_ *machine, r *replica) bool { return r.digest == got }) {
			a.brokeEnding()
			return
		}
		c.digest = got
		c.makeOptional(unchangedOnEntry, true)
	}

	if got != c.digest {
		a.brokeModel(a.name, c.digest)
		return
	}

	if got == here.digest {
		a.judgeNoChange(c)
		return
	}
	if !here.isAsked && a.wouldReplaceLastCopy(func(*machine) bool { return true }) {
		a.broke(workLost, "the pull has replaced the last replica of a model that was created through another node")
	}

	a.judgeKeptOriginal()

	// An update leaves an original what it is. Whether a pull over another model of the machine's own makes one is left open.
	creator := a.creatorAfter(a.command)
	mayBeOriginal := creator == nil && here.origin != throughCluster
	*here = replica{digest: got, isAsked: true, isAuthored: c.isCreation, creator: creator, allowed: []string{got}, missed: here.missed}
	if c.isCreation {
		here.guest = a.guest
	}

	// A pull stays on its entry node while the cluster keeps a created model of that name.
	staysLocal := !c.isCreation && a.anyOtherReplica(func(_ *machine, r *replica) bool { return a.isProtected(r, c) })
	c.makeOptional(createdNamesake, staysLocal)
	if c.isOptional || mayBeOriginal {
		here.origin = undecided
	}
	a.record(c)
}

// noteCreation notes what a create or cp means for the models that users have put on other machines.
func (a *attempt) noteCreation(c change) {
	if !c.isCreation {
		return
	}
	a.releaseGuestsOriginals()

	a.afterRest = append(a.afterRest, func() {
		for _, m := range a.engines() {
			if r := m.replica(a.name); r.outlivedCreation && !m.isOff {
				a.checkShown(m)
			}
		}
	})
}

// checkShown checks that a machine's clients are shown the version that its own Ollama has.
func (a *attempt) checkShown(m *machine) {
	systemAt := func(p port) string {
		shown := call(http.MethodPost, m.endpoint(p).url+"/api/show", encode(object{"model": a.fullName(a.name)}))
		return gjson.Get(shown.text, "system").Str
	}

	if got, want := systemAt(takenPort), systemAt(enginePort); got != want {
		a.broke(otherVersion, "%s shows %s with the system prompt %q, want %q", m, a.name, got, want)
	}
}

// creatorAfter returns the creator of a machine's model after a command there has replaced it, or nil if it is no original then.
func (h *home) creatorAfter(c command) *machine {
	m := h.machine(c.at)
	r := m.replica(c.name)
	switch {
	case c.base != "":
		return m
	case h.registry.isCreated(c.name, r.digest):
		return nil
	default:
		return r.creator
	}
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

	if c.isCreation && !here.isAuthored {
		here.origin = undecided
	}
	if c.isCreation {
		here.creator = a.entry
		here.guest = a.guest
	}

	// The command counts as asking for the model here, even if a deletion is waiting for this machine.
	here.isAsked = true
	here.isDeleted = false
	here.begun = nil
	here.allowed = append(slices.DeleteFunc(here.allowed, func(digest string) bool { return digest == "" }), here.digest)

	c.makeOptional(unchangedOnEntry, true)
	a.record(c)
}

// watchBase checks at rest that a base from another node has not stayed on the entry node.
func (a *attempt) watchBase() {
	if a.base == "" || a.base == a.name || a.entry.replica(a.base).digest != "" {
		return
	}

	a.afterRest = append(a.afterRest, func() {
		if a.entry.replica(a.base).digest != "" {
			a.broke(leftBehind, "%s has the base %s, want only %s", a.entry, a.base, a.name)
		}
	})
}

// absentHolders returns the machines out of reach that have the model of a run as far as the entry node knows, if no other one has it.
func (a *attempt) absentHolders() []*machine {
	if a.verb != "run" || a.canUse(sender{a.entry, a.port}, a.name) {
		return nil
	}

	return a.machinesWith(func(m *machine) bool {
		isKnownAsDeleted := m.replica(a.name).isDeleted && a.hasQuorum(a.entry) || a.hasDeferredDeletionOn(m)
		return !a.entry.reaches(m) && a.atDeparture[m][a.name] != "" && !isKnownAsDeleted
	})
}

// hasDeferredDeletionOn reports whether the entry node has a deletion for a machine's replica that waits for a quorum.
func (a *attempt) hasDeferredDeletionOn(m *machine) bool {
	return slices.ContainsFunc(a.deferred, func(c *change) bool {
		return c.entry == a.entry && c.name == a.name && c.digest == "" && !a.outlives(m, *c)
	})
}

// judgeRunWithoutHolders checks a run of a model whose nodes are off.
func (a *attempt) judgeRunWithoutHolders() {
	absent := a.absentHolders()
	if absent == nil {
		return
	}

	namesNode := slices.ContainsFunc(absent, func(m *machine) bool { return a.ours.mentions(m.name) })
	isRefusal := !a.ours.succeeded() && namesNode && a.ours.mentions("ollama pull")
	if !isRefusal {
		a.broke(noAdvice, "got %s, want an error that names one of %s and `ollama pull`", a.ours, absent)
	}
}

// judgeSuccessElsewhere checks a command whose entry node cannot take the model.
func (a *attempt) judgeSuccessElsewhere() {
	c := a.change()
	a.entry.landedElsewhere[a.name] = true
	a.here().staysAway = false
	if !a.theirs.succeeded() {
		if a.holders(a.entry, a.name) == nil {
			a.brokeEnding()
		}
		return
	}

	a.noteCreation(c)
	seen := a.look()
	wasThere := slices.ContainsFunc(a.holders(a.entry, a.name), func(m *machine) bool { return m.replica(a.name).digest == c.digest })
	named := a.machinesWith(func(m *machine) bool {
		return seen[m][a.name] == c.digest && a.ours.mentions(m.name)
	})

	if named == nil {
		a.broke(notNamed, "the machines have %s, and the command ended with %s", a.describe(seen), a.ours)
	}

	c.makeOptional(unchangedOnEntry, wasThere)
	c.makeOptional(noOtherRoom, !a.fitsElsewhere())
	a.record(c)

	// The entry node may get a replica when it has room again.
	a.waiveReplication(unreplicatedWithoutRoom, a.name)
	a.here().mayFollow(c.digest)
	a.afterRest = append(a.afterRest, func() {
		for _, m := range a.machines {
			if r := m.replica(a.name); r.digest == c.digest && r.origin == throughCluster && c.isCreation {
				r.origin = undecided // it may be the original
			}
		}
		if c.isCreation && len(named) == 1 && !wasThere {
			named[0].replica(a.name).creator = a.entry
			named[0].replica(a.name).guest = a.guest
		}
	})
}

// watchWeights checks at rest that no further machine got weights of which two had enough. A node that stays on may always get them.
func (a *attempt) watchWeights() {
	lacked := a.machinesWith(func(m *machine) bool { return m != a.entry && m.name != nas && !m.hasWeights(a.weights) })
	enough := a.machinesWith(func(m *machine) bool {
		r := m.replica(a.name)
		canHold := m == a.entry || !m.tidied[a.name] && (r.digest == "" || r.origin == throughCluster && !r.isAuthored)
		return canHold && a.hasQuorum(m) && (m == a.entry && !a.noRoom || m.hasWeights(a.weights))
	})
	if len(enough) < 2 || a.verb == "rm" {
		return
	}

	a.afterRest = append(a.afterRest, func() {
		pulledNothing := a.verb == "run" && len(enough) == 2 && slices.Contains(enough, a.entry) && !a.entry.hasWeights(a.weights)
		for _, m := range lacked {
			if m.hasWeights(a.weights) && !a.excused(runServedElsewhere, pulledNothing) {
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

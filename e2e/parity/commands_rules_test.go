package parity

import (
	"slices"
	"strings"
	"time"
)

// speaker returns the machine for which the command speaks, or nil for the cluster.
func (a *attempt) speaker() *machine {
	if a.guest != "" {
		return nil
	}
	return a.entry
}

func (a *attempt) change() change {
	return change{entry: a.entry, speaker: a.speaker(), name: a.name, digest: a.want}
}

// inTheWayOfPull returns the machines whose replicas a pull for the cluster would take from their owners, or that are somebody's work.
func (h *home) inTheWayOfPull(v view, name string) []*machine {
	current := h.registry.current(name)
	return v.holders(func(m *machine, r replica) bool {
		getsItAnyway := r.digest == current || r.isManaged() && v.digest == current
		return !getsItAnyway && (v.ownerOf(m) != nil || h.registry.isCreated(name, r.digest))
	})
}

// refusesPull reports whether a pull for the cluster must fail. An operator may replace what the registry still has.
func (h *home) refusesPull(entry *machine, name string, isOperator bool) bool {
	v := h.viewOf(entry, name)
	inTheWay := h.inTheWayOfPull(v, name)
	meetsWork := slices.ContainsFunc(inTheWay, func(m *machine) bool { return h.registry.isCreated(name, v.replicas[m].digest) })
	mayOverride := isOperator && !meetsWork && h.hasQuorum(entry)
	return inTheWay != nil && !mayOverride
}

func (h *home) isInReach(entry *machine, name, digest string) bool {
	return h.anyReplica(name, func(m *machine, r *replica) bool { return r.digest == digest && entry.reaches(m) })
}

// lacksManifest is the condition of manifestOutOfReach.
func (h *home) lacksManifest(entry *machine, name string) bool {
	v := h.viewOf(entry, name)
	return slices.ContainsFunc(h.inTheWayOfPull(v, name), func(m *machine) bool { return !h.isInReach(entry, name, v.replicas[m].digest) })
}

// judgeClusterPull checks the output of a pull for the cluster that has succeeded with a quorum, and notes its result.
func (h *home) judgeClusterPull(v view, name, digest string, ended ending) {
	replaced := v.holders(func(_ *machine, r replica) bool { return r.isOriginal && r.digest != digest })
	for _, m := range replaced {
		if !ended.mentions(m.name) {
			h.broke(changeUnnamed, "got %s, want %s in the output", ended, m)
		}
	}

	h.override(v, name, digest, replaced)
	h.keep(name)
	h.allowReturn(name)
}

// mustBeRefused reports whether a guest's pull or create would override a machine.
func (a *attempt) mustBeRefused() bool {
	if a.base != "" {
		return a.guest != "" && a.before.owners() != nil
	}
	return a.guest != "" && a.refusesPull(a.entry, a.name, a.guest != anybody)
}

// judgeRefusal checks such a command. It changes nothing, so every machine must keep what it has.
func (a *attempt) judgeRefusal() {
	switch {
	case a.ours.succeeded():
		a.broke(otherEnding, "got %s, want an error, because %s is on %s", a.ours, a.name, a.before.allHolders())
	case a.base != "":
		a.checkAdvice(a.ours, a.before.owners(), "another name")
	case a.hasQuorum(a.entry):
		a.checkAdvice(a.ours, a.before.owners(), "update")
	}
}

// judgeRun checks a run of a model that the entry node knows of. If its nodes are off, it is pulled only if that gives the same version.
func (a *attempt) judgeRun() {
	isServed := a.canUse(sender{a.entry, a.port}, a.name)
	isOffline := !isServed && a.holders(a.entry, a.name) == nil
	isPulled := isOffline && a.before.named() == a.want && !a.noRoom

	switch {
	case a.ours.succeeded() && isPulled && !a.isDeferred(a.name):
		a.judgeSuccess()
	case a.ours.succeeded() == isServed && !isPulled:
		if !isServed {
			a.checkAdvice(a.ours, a.before.allHolders(), "(pull|try again)")
		}
	case !a.excused(unknownWithoutQuorum, a.isDeferred(a.name)):
		a.brokeEnding()
	case a.has[a.name] != a.here().digest:
		a.judgeSuccess()
	}
}

func (a *attempt) judgeFailure() {
	isExcused := func() bool {
		return a.excused(noOtherRoom, a.noRoom && !a.fitsElsewhere()) ||
			a.excused(votersDiskFull, a.noRoom && a.hasFilledVotersDisk()) ||
			a.excused(manifestOutOfReach, a.guest != "" && a.verb == "pull" && a.lacksManifest(a.entry, a.name))
	}
	if a.theirs.succeeded() && !isExcused() {
		a.brokeEnding()
	}

	if a.has[a.name] != a.here().digest {
		a.brokeModel(a.name, a.here().digest)
	}
}

// hasFilledVotersDisk reports whether a pull has failed as with Ollama alone on a full disk, and says so. An Ollama without models does not
// tell where its folder is, so it must try. If that fills the disk of the only voter, the cluster cannot choose another node.
func (a *attempt) hasFilledVotersDisk() bool {
	return a.entry.name == nas && len(a.has) == 0 && strings.Contains(a.ours.output, "not enough disk space")
}

// fitsElsewhere reports whether the cluster surely has another node for the model.
func (a *attempt) fitsElsewhere() bool {
	hasOther := slices.ContainsFunc(a.engines(), func(m *machine) bool {
		r := m.replica(a.name)
		canTake := !r.isOriginal && !r.wasDeleted && (a.base == "" || m.replica(a.base).digest != "")
		return m != a.entry && a.entry.reaches(m) && canTake
	})
	return hasOther && a.hasQuorum(a.entry) && a.before.mayChange(a.change())
}

// judgeSuccess checks a pull, create or cp that has succeeded, and notes its result.
func (a *attempt) judgeSuccess() {
	// Where Ollama alone fails, a member's model may stand in for the registry's.
	isFromMember := !a.theirs.succeeded()
	switch {
	case isFromMember && a.here().isOriginal:
		a.want = a.here().digest
	case isFromMember:
		a.want = a.before.named()
	}
	if a.want == "" {
		a.brokeEnding()
		return
	}

	// One byte shows that the registry still has the weights of another machine's version.
	if a.want == a.here().digest && a.downloaded > len(a.machines) {
		a.broke(needlessCopy, "the registry sent %d bytes of weights for a model that was up to date, want no download", a.downloaded)
	}
	if a.base != "" {
		a.allowReturn(a.name)
	}
	if a.guest != "" && a.guest != anybody && a.base == "" {
		a.allowNewVersion(a.name)
	}

	switch {
	case isFromMember && a.before.digest == "" && a.has[a.name] == a.want:
		a.entry.put(a.name, a.want) // a copy of an original that the cluster does not replicate
	case a.guest != "" && a.hasQuorum(a.entry):
		a.judgeClusterPull(a.before, a.name, a.want, a.ours) // a create that overrides nobody has the same result
		a.checkLanding()
	case a.noRoom && a.has[a.name] == "":
		a.judgeSuccessElsewhere()
	case a.has[a.name] != a.want:
		a.brokeModel(a.name, a.want)
	case a.guest != "":
		a.noteWaitingOn(a.entry)
	default:
		a.entry.put(a.name, a.want)
		a.propose(a.change())
	}
}

// noteWaitingOn notes a command without a quorum that does not speak for the machine that has got its model. Nobody touches that meanwhile.
func (a *attempt) noteWaitingOn(m *machine) {
	c := a.change()
	c.entry = m
	c.adopts = !m.replica(a.name).isOriginal || m.deferred[a.name].adopts
	*m.replica(a.name) = replica{digest: a.want, since: time.Now(), isOriginal: true}
	a.allowReturn(a.name)
	a.propose(c)
}

// checkLanding returns the machines that have got the model. If the entry node has no room, the output must name one, but
// `ollama cp` shows nothing that a server says.
func (a *attempt) checkLanding() []*machine {
	seen := a.look()
	mustBeNamed := a.noRoom && a.theirs.succeeded() && a.verb != "cp"
	landed := a.machinesWith(func(m *machine) bool { return seen[m][a.name] == a.want && (!mustBeNamed || a.ours.mentions(m.name)) })
	if landed == nil {
		a.broke(notNamed, "the machines have %s, and the command ended with %s", a.describe(seen), a.ours)
	}

	agreed := a.agreed[a.name]
	agreed.lackedRoom = agreed.lackedRoom || a.hardship == littleDisk && a.noRoom
	a.agreed[a.name] = agreed
	return landed
}

// judgeSuccessElsewhere checks a command whose entry node cannot take the model. That node is its source all the same.
func (a *attempt) judgeSuccessElsewhere() {
	if !a.hasQuorum(a.entry) {
		if landed := a.checkLanding(); landed != nil {
			a.noteWaitingOn(landed[0])
		}
		return
	}

	*a.here() = replica{}
	a.allowReturn(a.name)
	if a.before.digest == a.want && a.before.source != a.entry {
		a.keep(a.name)
	}
	a.propose(a.change())
	a.checkLanding()
}

// watchBase checks at rest that a base from another node has not stayed on the entry node, unless it lacks a replica anyway.
func (a *attempt) watchBase() {
	isBorrowed := a.base != "" && a.base != a.name && a.entry.replica(a.base).digest == ""
	lacksReplica := a.agreed[a.base].digest != "" && len(a.holders(a.entry, a.base)) < a.desiredReplicas(a.base)
	if !isBorrowed || lacksReplica {
		return
	}

	a.afterRest = append(a.afterRest, func() {
		if a.entry.replica(a.base).digest != "" {
			a.broke(leftBehind, "%s has the base %s, want only %s", a.entry, a.base, a.name)
		}
	})
}

// watchWeights checks at rest that no further machine got weights of which two had enough. A node that stays on may always get them.
func (a *attempt) watchWeights() {
	lacked := a.machinesWith(func(m *machine) bool { return m != a.entry && m.name != nas && !m.hasWeights(a.weights) })
	enough := a.machinesWith(func(m *machine) bool {
		r := m.replica(a.name)
		canHold := m == a.entry || !r.wasDeleted && !r.isOriginal
		return canHold && a.hasQuorum(m) && (m == a.entry && !a.noRoom || m.hasWeights(a.weights))
	})
	if len(enough) < 2 || a.verb == "rm" {
		return
	}

	a.afterRest = append(a.afterRest, func() {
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

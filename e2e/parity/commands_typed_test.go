package parity

import (
	"context"
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"
)

const (
	// commandTime is how much longer than with Ollama alone a command may take. Ollama alone has all blobs, and others need a second each.
	commandTime = 15 * time.Second
	// listTime is how long a deletion may take to leave the lists of other nodes.
	listTime = 5 * time.Second
)

// command is `ollama pull`, `run`, `create`, `cp` or `rm`, typed at a machine's node.
type command struct {
	at, verb, name string
	base, system   string // of a create; a cp has only the base
	hardship       hardship
}

func (c command) String() string {
	text := fmt.Sprintf("%s: ollama %s %s", c.at, c.verb, c.name)
	switch c.verb {
	case "create":
		text += fmt.Sprintf(" (FROM %s, SYSTEM %s)", c.base, c.system)
	case "cp":
		text = fmt.Sprintf("%s: ollama cp %s %s", c.at, c.base, c.name)
	}

	if c.hardship != "" {
		text += ", " + string(c.hardship)
	}
	return text
}

// arguments returns those of the `ollama` command, for the name as it is typed. It writes a Modelfile into the folder of a process.
func (h *home) arguments(c command, name string, p *process) []string {
	args := []string{c.verb, name}
	switch c.verb {
	case "create":
		writeFile(h.t, filepath.Join(p.folder, "Modelfile"), fmt.Sprintf("FROM %s\nSYSTEM %s\n", h.fullName(c.base), c.system))
		return args
	case "cp":
		return []string{c.verb, h.fullName(c.base), name}
	case "rm":
		return args
	case "run":
		args = append(args, "Hello", "--keepalive", "0")
	}

	if strings.Contains(name, "/") {
		args = append(args, "--insecure")
	}
	return args
}

// attempt is a command that is being played.
type attempt struct {
	command
	*home
	entry   *machine
	weights blob // that the model needs, if they are known
	noRoom  bool // the entry node has no engine, or no disk space for the weights

	ours, theirs ending            // through the node, and with Ollama alone
	has          map[string]string // the entry node's models after the command
	want         string            // the digest that Ollama alone has after it
	downloaded   int               // bytes of weights
}

func (c command) play(h *home) {
	a := &attempt{command: c, home: h, entry: h.machine(c.at), weights: weightsOfModel(c.name)}
	a.noRoom = a.entry.engine == nil
	if a.entry.isOff || c.base != "" && !a.findBase() {
		h.logf("   left out")
		return
	}

	a.dropPointlessHardship()
	if a.hardship == ctrlC {
		a.interrupt()
		return
	}

	a.watchWeights()
	a.typeAtBoth()
	if h.findings != nil {
		return
	}

	switch {
	case c.verb == "rm":
		a.judgeDeletion()
	case !a.ours.succeeded():
		a.judgeFailure()
	case c.verb == "run" && a.has[c.name] == a.here().digest && (a.here().exists() || h.holders(a.entry, c.name) != nil):
		return // a replica has served it
	case a.noRoom && a.has[c.name] == "":
		a.judgeSuccessElsewhere()
	default:
		a.judgeSuccessHere()
	}
}

func (a *attempt) here() *replica { return a.entry.replica(a.name) }

// baseDigests returns the models from which a create or cp may start.
func (a *attempt) baseDigests() (digests []string) {
	if digest := a.entry.replica(a.base).digest; digest != "" {
		return []string{digest}
	}

	for _, m := range a.holders(a.entry, a.base) {
		digests = append(digests, m.replica(a.base).digest)
	}
	slices.Sort(digests)
	return slices.Compact(digests)
}

// findBase reports whether a create or cp can be played. Without its base, Ollama would look for it in its real registry.
func (a *attempt) findBase() bool {
	digests := a.baseDigests()
	isHidden := a.entry.replica(a.base).digest == "" && a.isDeferred(a.base)
	if len(digests) != 1 || isHidden {
		return false
	}
	a.weights = a.alone.weights[digests[0]]

	// Nobody can tell a copy that restores the registry's model from a pull.
	return a.verb != "cp" || a.name != a.base && a.registry.isCreated(a.name, digests[0])
}

// dropPointlessHardship plays the command plainly where its hardship cannot happen, or where the rules do not say what it does.
func (a *attempt) dropPointlessHardship() {
	isHere := a.entry.hasWeights(a.weights)
	isAnywhere := slices.ContainsFunc(a.machines, func(m *machine) bool { return m.hasWeights(a.weights) })
	needsRoom := !isHere && a.weights.Size > 2e6

	applies := true
	switch a.hardship {
	case slowLinks:
		applies = isHere || !isAnywhere
	case ctrlC:
		applies = !isAnywhere && a.weights.Size > 0 && !a.noRoom
	case littleDisk:
		isNewPull := a.verb == "pull" && a.here().digest == ""
		applies = !a.noRoom && (isNewPull || !needsRoom)
		a.noRoom = a.noRoom || applies && needsRoom
	}

	if !applies {
		a.logf("   played without its hardship")
		a.hardship = ""
	}
}

// typeAtBoth types the command at the node, and then at Ollama alone.
func (a *attempt) typeAtBoth() {
	outage := map[hardship]time.Duration{shortOutage: 2 * time.Second, longOutage: 20 * time.Second}[a.hardship]
	a.registry.setMood(mood{down: a.hardship == registryDown, outage: outage})
	defer a.registry.setMood(mood{})
	if a.hardship == littleDisk {
		defer a.entry.fillDisk()()
	}

	a.links.slow.Store(a.hardship == slowLinks)
	a.ours = typeOllama(a.t.Context(), a.entry.node.process, a.arguments(a.command, a.fullName(a.name), a.entry.node.process)...)
	a.has = a.modelsOf(a.entry)
	a.links.slow.Store(false)
	a.logf("   node:  %s", a.ours)

	_, _, a.downloaded = a.registry.state()
	if a.verb == "rm" && a.ours.succeeded() {
		a.checkLists()
	}

	base := ""
	if a.base != "" {
		base = a.baseDigests()[0]
	}
	a.registry.setMood(mood{down: a.hardship == registryDown})
	a.theirs, a.want = a.playAlone(a.command, a.here().digest, base)

	// Ollama doubles its pauses between attempts, so it may go on only after twice the outage.
	if limit := a.theirs.took + commandTime + 2*outage; a.ours.took > limit && !a.noRoom {
		a.broke(heldUp, "the command took %.1f s, want at most %.1f s", a.ours.took.Seconds(), limit.Seconds())
	}
}

// checkLists checks that a model has left the lists after its deletion.
func (a *attempt) checkLists() {
	mayStay := a.anyReplica(a.name, func(m *machine, r *replica) bool {
		return m != a.entry && r.exists() && (r.origin != throughCluster || a.isDeferred(a.name))
	})
	if mayStay {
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

func (a *attempt) judgeDeletion() {
	isAtHand := a.hasQuorum(a.entry) && slices.ContainsFunc(a.holders(a.entry, a.name), func(m *machine) bool {
		return m.replica(a.name).origin == throughCluster
	})
	isAnywhere := a.anyReplica(a.name, func(_ *machine, r *replica) bool { return r.digest != "" })
	mustSucceed := a.theirs.succeeded() || isAtHand
	maySucceed := isAnywhere || a.isDeferred(a.name) || !a.hasQuorum(a.entry)

	if mustSucceed && !a.ours.succeeded() || a.ours.succeeded() && !maySucceed {
		a.brokeEnding()
	}
	if a.has[a.name] != "" {
		a.brokeModel(a.name, "")
	}
	if !a.ours.succeeded() {
		return
	}

	// Whether the deletion of a machine's own model is meant for the cluster's model of that name too is left open.
	isOptional := a.here().origin != throughCluster || !a.hasQuorum(a.entry) && !a.theirs.succeeded()
	*a.here() = replica{allowed: []string{""}, missed: a.here().missed}
	a.record(change{entry: a.entry, name: a.name, isOptional: isOptional})
}

func (a *attempt) judgeFailure() {
	mayLackRoom := a.noRoom && !a.fitsElsewhere()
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

// interrupt types a pull, and Ctrl-C while the registry stalls.
func (a *attempt) interrupt() {
	others := a.machinesWith(func(m *machine) bool { return m != a.entry && m.filesOf(a.weights) == nil })
	a.registry.setMood(mood{stalls: true})
	defer a.registry.setMood(mood{})

	ctx, pressCtrlC := context.WithCancel(a.t.Context())
	defer pressCtrlC()
	go func() {
		defer pressCtrlC()
		eventually(func() bool { _, hasStalled, _ := a.registry.state(); return hasStalled || ctx.Err() != nil })
		time.Sleep(time.Second)
	}()

	a.ours = typeOllama(ctx, a.entry.node.process, a.arguments(a.command, a.fullName(a.name), a.entry.node.process)...)
	a.logf("   node:  %s", a.ours)
	if ctx.Err() == nil && !a.wouldReplaceLastCopy(a.hasQuorum) {
		a.broke(otherEnding, "the pull ended before its download, with %s", a.ours)
	}

	// The stall lasts until the nodes have heard of the Ctrl-C. Then the rest shows whether a download goes on.
	poll(listTime, func() bool { return !a.isCopying() })
	time.Sleep(time.Second)
	a.afterRest = append(a.afterRest, func() {
		for _, m := range others {
			if !poll(commandTime, func() bool { return m.filesOf(a.weights) == nil }) {
				a.broke(leftBehind, "after Ctrl-C, %s has %q, want nothing of the model", m, m.filesOf(a.weights))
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

package parity

import (
	"context"
	"fmt"
	"path/filepath"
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
	port           port
	guest          string // who sends it through connect or, on another port, to ollamamax.local
	hardship       hardship
}

func (c command) String() string {
	text := fmt.Sprintf("%s:%s: ollama %s %s", c.at, c.port, c.verb, c.name)
	switch c.verb {
	case "create":
		text += fmt.Sprintf(" (FROM %s, SYSTEM %s)", c.base, c.system)
	case "cp":
		text = fmt.Sprintf("%s:%s: ollama cp %s %s", c.at, c.port, c.base, c.name)
	}

	if c.guest != "" && c.port != connectPort {
		text += ", at ollamamax.local"
	}
	if c.guest != "" {
		text += ", as " + c.guest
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
	client  *process // what `ollama` talks to
	before  view     // of the entry node
	weights blob     // that the model needs, if they are known
	noRoom  bool     // the entry node has no engine, or no disk space for the weights

	ours, theirs ending            // through the node, and with Ollama alone
	has          map[string]string // the entry node's models after the command
	listed       []string          // by `ollama list` right after an rm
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

	a.before = h.viewOf(a.entry, c.name)
	defer a.openClient()()

	a.dropPointlessHardship()
	if a.hardship == ctrlC {
		a.interrupt()
		return
	}

	a.watchWeights()
	a.watchBase()
	a.noteKeepAlive()
	a.typeAtBoth()

	defer h.excuseIfOpen(c.name)()
	switch {
	case c.verb == "rm":
		a.judgeDeletion()
	case c.verb == "run" && a.before.allHolders() != nil:
		a.judgeRun()
	case a.mustBeRefused() && a.theirs.succeeded():
		a.judgeRefusal()
	case !a.ours.succeeded():
		a.judgeFailure()
	default:
		a.judgeSuccess()
	}

	if c.guest == "" && c.verb == "run" && a.ours.succeeded() {
		a.here().isUsed = a.here().digest != ""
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
	if len(digests) != 1 || !a.canUse(sender{a.entry, a.port}, a.base) {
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
	isKnown := a.weights.Size > 0 // a pull of a name that no registry has may copy any member's model
	needsRoom := !isHere && a.weights.Size > 2e6

	applies := true
	switch a.hardship {
	case slowLinks:
		applies = isKnown && (isHere || !isAnywhere)
	case ctrlC:
		applies = isKnown && !isAnywhere && !a.noRoom && !a.mustBeRefused()
	case littleDisk:
		isNewPull := a.verb == "pull" && a.here().digest == ""
		applies = isKnown && !a.noRoom && (isNewPull || !needsRoom)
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
	a.ours = typeOllama(a.t.Context(), a.client, a.arguments(a.command, a.fullName(a.name), a.client)...)
	a.has = a.modelsOf(a.entry)
	a.links.slow.Store(false)
	a.logf("   node:  %s", a.ours)

	_, _, a.downloaded = a.registry.state()
	if a.verb == "rm" && a.ours.succeeded() {
		a.listed = a.list(a.client, "list")
	}

	base := ""
	if a.base != "" {
		base = a.baseDigests()[0]
	}
	a.registry.setMood(mood{down: a.hardship == registryDown})
	a.theirs, a.want = a.playAlone(a.command, a.here().digest, base)
	if a.verb == "run" && a.ours.succeeded() != a.theirs.succeeded() {
		a.skipIfSpoiled()
	}

	// Ollama doubles its pauses between attempts, so it may go on only after twice the outage.
	if limit := a.theirs.took + commandTime + 2*outage; a.ours.took > limit {
		a.broke(heldUp, "the command took %.1f s, want at most %.1f s", a.ours.took.Seconds(), limit.Seconds())
	}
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

	a.ours = typeOllama(ctx, a.client, a.arguments(a.command, a.fullName(a.name), a.client)...)
	a.logf("   node:  %s", a.ours)
	if ctx.Err() == nil {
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

package parity

import (
	"fmt"
	"slices"
	"strings"
	"syscall"
	"time"
)

// The ways in which a machine leaves. One that travels goes on running, and still reaches the registry.
const shutsDown, losesPower, travels = "shuts down", "loses power", "is taken far away"

type departure struct{ machine, way string }

func (d departure) String() string { return d.machine + " " + d.way }

func (d departure) play(h *home) {
	if slices.ContainsFunc(h.machines, (*machine).isMissing) {
		return
	}

	h.atDeparture = h.look()
	m := h.machine(d.machine)
	switch d.way {
	case shutsDown:
		m.node.stop(syscall.SIGTERM)
	case losesPower:
		m.node.stop(syscall.SIGKILL)
	case travels:
		h.links.cut(m)
	}

	m.isAway = d.way == travels
	m.isOff = !m.isAway
	h.awaitMembers()
}

func (m *machine) isMissing() bool { return m.isOff || m.isAway }

// reunion brings the missing machine back. It is also the last step of each seed.
type reunion struct{}

func (reunion) String() string { return "all machines are on and at home" }

func (reunion) play(h *home) {
	h.links.cut(nil)
	for _, m := range h.machines {
		m.isAway = false
		if m.isOff {
			m.boot()
		}
	}

	h.awaitMembers()
	h.spreadDeferred()

	// A model that returns after its deletion needs a moment to do so.
	time.Sleep(time.Second)
}

// release is a new version of a model in the registry.
type release struct{ model string }

func (r release) String() string { return "the registry gets a new version of " + r.model }

func (r release) play(h *home) { h.alone.keepVersion(h.registry.publish(r.model)) }

// listing is `ollama list`.
type listing struct {
	at   string
	port port
}

func (l listing) String() string { return fmt.Sprintf("%s:%s: ollama list", l.at, l.port) }

func (l listing) play(h *home) {
	entry := h.machine(l.at)
	if entry.isOff {
		return
	}

	listed := h.list(entry.endpoint(l.port), "list")
	for _, name := range slices.Concat(registryNames, ownNames) {
		isHere := entry.replica(name).exists()
		mustBeListed := isHere || h.holders(entry, name) != nil
		isAnywhere := h.anyReplica(name, func(_ *machine, r *replica) bool { return r.exists() })

		isListed := slices.Contains(listed, h.fullName(name))
		if mustBeListed && !isListed && !h.excused(unknownWithoutQuorum, !isHere && h.isDeferred(name)) {
			h.broke(notListed, "%s lists %q, want %s among them", entry, listed, name)
		}
		if isListed && !isAnywhere && !h.excusedByQuorum(entry, name) {
			h.broke(stillListed, "%s lists %s, which no machine should have", entry, name)
		}
	}
}

// list returns the names that `ollama list` or `ollama ps` prints through a node.
func (h *home) list(p *process, verb string) (names []string) {
	ended := typeOllama(h.t.Context(), p, verb)
	if !ended.succeeded() {
		h.broke(otherEnding, "`ollama %s` ended with %s", verb, ended)
	}

	for line := range strings.Lines(ended.output) {
		if name, _, isModel := strings.Cut(line, ":latest "); isModel {
			names = append(names, name)
		}
	}
	return names
}

// directCommand is a pull or a create that goes to a machine's Ollama, past its node.
type directCommand struct{ command }

func (d directCommand) play(h *home) {
	m := h.machine(d.at)
	r := m.replica(d.name)
	lacksBase := d.base != "" && m.replica(d.base).digest == ""
	if m.engine == nil || m.isOff || lacksBase || h.isDeferred(d.name) {
		return
	}

	_, want := h.playAlone(d.command, r.digest, m.replica(d.base).digest)
	ended := typeOllama(h.t.Context(), m.engine, h.arguments(d.command, h.fullName(d.name), m.engine)...)
	if got := h.modelsOf(m)[d.name]; got != want {
		h.broke(otherModel, "%s is %s, want %s; the command ended with %s", d.name, h.label(d.name, got), h.label(d.name, want), ended)
	}

	// A node cannot see a command that changes nothing.
	if want != r.digest {
		creator := h.creatorAfter(d.command)
		*r = replica{digest: want, origin: machinesOwn, isAsked: true, creator: creator, allowed: []string{want}, missed: r.missed}
		h.waiveReplication(contestedName, d.name)
	}
}

// clusterPull is `ollamamax pull` of a model that no machine has.
type clusterPull struct{ at, name string }

func (p clusterPull) String() string { return p.at + ": ollamamax pull " + p.name }

func (p clusterPull) play(h *home) {
	if h.anyReplica(p.name, func(m *machine, r *replica) bool { return r.digest != "" || m.isMissing() }) {
		h.logf("   left out")
		return
	}

	entry := h.machine(p.at).node
	ended := typeCommand(h.t.Context(), entry.process, nodeProgram(), "pull", h.fullName(p.name), "--insecure", "--api", entry.url)
	h.logf("   node:  %s", ended)
	if !ended.succeeded() {
		h.broke(otherEnding, "got %s, want status 0", ended)
	}

	for _, m := range h.machines {
		m.replica(p.name).staysAway = false
	}
	h.placed[p.name] = true
	h.spread(change{name: p.name, digest: h.registry.current(p.name)})
}

// update is `ollamamax update` without --yes.
type update struct {
	at         string
	littleDisk bool
}

func (u update) String() string {
	if u.littleDisk {
		return fmt.Sprintf("%s: ollamamax update, %s", u.at, littleDisk)
	}
	return u.at + ": ollamamax update"
}

func (u update) play(h *home) {
	entry := h.machine(u.at)
	if !h.hasQuorum(entry) {
		return
	}
	if u.littleDisk && entry.engine != nil {
		defer entry.fillDisk()()
	}

	ended := typeCommand(h.t.Context(), entry.node.process, nodeProgram(), "update", "--insecure", "--api", entry.node.url)
	h.logf("   node:  %s", ended)

	for _, name := range registryNames {
		h.expectUpdate(name)
	}

	// Without --yes, the command fails if it would have to replace somebody's work.
	meetsWork := slices.ContainsFunc(registryNames, func(name string) bool {
		return h.anyReplica(name, func(_ *machine, r *replica) bool { return h.registry.isCreated(name, r.digest) })
	})
	if !ended.succeeded() && !(meetsWork && ended.mentions("need a confirmation")) {
		h.broke(updateQuestion, "got status %d, want 0:\n%s", ended.status, ended.output)
	}
}

// expectUpdate notes what an update does to a model.
func (h *home) expectUpdate(name string) {
	current := h.registry.current(name)
	isOutdated := func(_ *machine, r *replica) bool { return r.digest != "" && r.digest != current }
	if !h.anyReplica(name, isOutdated) && !h.isDeferred(name) {
		return
	}

	isWork := func(_ *machine, r *replica) bool { return h.registry.isCreated(name, r.digest) }
	isAtHand := func(m *machine, r *replica) bool {
		return isOutdated(m, r) && r.origin == throughCluster && h.hasQuorum(m)
	}

	// An update has no entry node whose replica it treats differently.
	c := change{entry: &machine{isOff: true}, name: name, digest: current}
	c.makeOptional(createdNamesake, h.anyReplica(name, isWork))
	c.makeOptional(conflictingChanges, h.isDeferred(name))
	c.makeOptional(nothingToUpdate, !h.anyReplica(name, isAtHand))

	// The registry still serves all blobs of its old versions, so an update may replace a machine's own copy of one.
	for _, m := range h.engines() {
		if r := m.replica(name); r.origin == machinesOwn && !isWork(m, r) {
			r.mayFollow(current)
		}
	}

	for _, m := range h.machines {
		m.replica(name).missed = !h.hasQuorum(m)
	}
	delete(h.replicated, name)
	h.spread(c)
}

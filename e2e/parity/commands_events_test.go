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
	h.applyDeferred()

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
	for _, name := range allNames {
		isListed := slices.Contains(listed, h.fullName(name))
		if !isListed && h.canUse(sender{entry, l.port}, name) {
			h.broke(notListed, "%s lists %q, want %s among them", entry, listed, name)
		}
		if isListed && h.viewOf(entry, name).allHolders() == nil {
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

// directCommand is a pull, a create or an rm that goes to a machine's Ollama, past its node.
type directCommand struct{ command }

func (d directCommand) play(h *home) {
	m := h.machine(d.at)
	had := m.replica(d.name).digest
	base := m.replica(d.base).digest
	if m.engine == nil || m.isOff || d.base != "" && base == "" {
		h.logf("   left out")
		return
	}

	// A node cannot see a command that changes nothing.
	_, want := h.playAlone(d.command, had, base)
	if want == had {
		h.logf("   left out")
		return
	}

	h.allowShortening(sender{m, enginePort}, d.name)
	ended := typeOllama(h.t.Context(), m.engine, h.arguments(d.command, h.fullName(d.name), m.engine)...)
	if got := h.modelsOf(m)[d.name]; got != want {
		h.broke(otherModel, "%s is %s, want %s; the command ended with %s", d.name, h.label(d.name, got), h.label(d.name, want), ended)
	}
	if want == "" {
		m.remove(d.name)
		return
	}

	m.put(d.name, want)
	if v := h.viewOf(m, d.name); had != "" && v.digest != "" && v.source == m {
		h.propose(change{entry: m, speaker: m, name: d.name, digest: want})
	}
}

// clusterPull is `ollamamax pull`, with a quorum.
type clusterPull struct{ at, name string }

func (p clusterPull) String() string { return p.at + ": ollamamax pull " + p.name }

func (p clusterPull) play(h *home) {
	entry := h.machine(p.at)
	if !h.hasQuorum(entry) || h.registry.current(p.name) == "" {
		h.logf("   left out")
		return
	}

	defer h.excuseIfOpen(p.name)()
	v := h.viewOf(entry, p.name)
	ended := h.typeOllamaMax(entry, "pull", h.fullName(p.name), "--insecure")
	mustFail := h.refusesPull(entry, p.name, true)
	if ended.succeeded() == mustFail && !h.excused(manifestOutOfReach, !mustFail && h.lacksManifest(entry, p.name)) {
		h.broke(otherEnding, "got %s, want an error: %t", ended, mustFail)
	}
	if !ended.succeeded() {
		h.checkAdvice(ended, v.owners(), "update")
		return
	}

	h.allowNewVersion(p.name)
	h.judgeClusterPull(v, p.name, h.registry.current(p.name), ended)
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

	ended := h.typeOllamaMax(entry, "update", "--insecure")
	var meetsWork, lacksManifest bool
	for _, name := range registryNames {
		isWork := func(_ *machine, r replica) bool { return h.registry.isCreated(name, r.digest) }
		meetsWork = meetsWork || h.viewOf(entry, name).holders(isWork) != nil
		lacksManifest = lacksManifest || h.lacksManifest(entry, name)

		h.allowNewVersion(name)
		h.noteUpdate(entry, name, ended)
	}
	if ended.succeeded() {
		return
	}

	// Without --yes, the command fails if it would have to replace somebody's work.
	mayAsk := meetsWork || h.excused(manifestOutOfReach, lacksManifest)
	if !mayAsk || !ended.mentions("need a confirmation") {
		h.broke(updateQuestion, "got status %d, want 0:\n%s", ended.status, ended.output)
	}
}

// noteUpdate notes what an update does to a model. It replaces no created version, and has none replicated that was not before.
func (h *home) noteUpdate(entry *machine, name string, ended ending) {
	v := h.viewOf(entry, name)
	current := h.registry.current(name)
	outdated := v.holders(func(_ *machine, r replica) bool {
		isClusters := r.isManaged() || r.digest == v.digest
		isSure := ended.succeeded() || isClusters || h.isInReach(entry, name, r.digest)
		return r.digest != current && isSure && !h.registry.isCreated(name, r.digest)
	})

	switch {
	case v.digest == "":
		h.replaceOriginals(v, name, current, outdated)
	case outdated != nil && !h.registry.isCreated(name, v.digest):
		h.override(v, name, current, outdated)
	}
}

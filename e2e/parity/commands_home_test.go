package parity

import (
	"fmt"
	"net"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tidwall/gjson"
)

const (
	pollInterval = 250 * time.Millisecond
	homePatience = 40 * time.Second // for what must happen in the background
)

// home is one to three machines, the registry, and Ollama alone.
type home struct {
	t        *testing.T
	setup    homeSetup
	machines []*machine // the first is the NAS
	links    *links
	registry *registry
	alone    *reference
	keys     map[string]string // the API key of each guest

	agreed    map[string]agreement // by name
	isOpen    map[string]bool      // the names to which conflictingChanges applies
	expiries  []expiry             // that the current step demands
	afterRest []func()             // checks and cleanups that the current step has left for the time of rest

	excuses

	findings []finding
	history  []string
	began    time.Time
}

func beginHome(t *testing.T, s homeSetup) *home {
	h := &home{
		t: t, setup: s, began: time.Now(), agreed: map[string]agreement{}, isOpen: map[string]bool{},
		links: &links{latency: s.latency, open: map[net.Conn]bool{}}, registry: newRegistry(t), alone: newReference(t),
	}
	for _, model := range registryNames {
		h.alone.keepVersion(version{model, firstEdition})
	}
	for _, e := range s.earlier {
		h.alone.keepVersion(e.version)
	}

	for _, name := range s.machines {
		m := h.newMachine(name)
		h.machines = append(h.machines, m)
		if name == nas {
			m.boot()
		} else {
			m.boot("--join", h.machines[0].node.joinToken())
		}
	}

	h.awaitMembers()
	if s.hasGuests {
		h.inviteGuests()
	}
	h.noteReplicas(h.look())
	h.awaitModelLists()
	return h
}

func (m *machine) boot(args ...string) {
	m.node.start("/healthz", m.node.env, slices.Concat(m.node.command, args)...)
	m.isOff = false
}

// typeOllamaMax runs one of the node's own commands as its owner.
func (h *home) typeOllamaMax(m *machine, args ...string) ending {
	ended := typeCommand(h.t.Context(), m.node.process, nodeProgram(), append(args, "--api", m.node.url)...)
	h.logf("   node:  %s", ended)
	return ended
}

func (h *home) broke(rule, format string, args ...any) {
	h.findings = append(h.findings, finding{rule, fmt.Sprintf(format, args...)})
}

// logf adds a line to the history, which is printed with a finding.
func (h *home) logf(format string, args ...any) {
	line := fmt.Sprintf("%5.1f s  ", time.Since(h.began).Seconds()) + fmt.Sprintf(format, args...)
	h.history = append(h.history, line)
	if *verbose {
		h.t.Log(line)
	}
}

// skipIfSpoiled is like day.skipIfSpoiled.
func (h *home) skipIfSpoiled() {
	logs := h.alone.log()
	for _, m := range h.engines() {
		logs += m.engine.log()
	}
	if h.findings == nil && strings.Contains(logs, "address already in use") {
		h.t.Skip("a runner's port was taken")
	}
}

// fullName returns a model's name as the users of this home type it.
func (h *home) fullName(name string) string {
	if h.setup.directNames && slices.Contains(registryNames, name) {
		return h.registry.directName(name)
	}
	return name
}

// shortName returns the name that steps use.
func (h *home) shortName(name string) string {
	return strings.TrimPrefix(name, h.registry.directName(""))
}

// modelsOf returns the digests in a machine's Ollama, by the names that steps use.
func (h *home) modelsOf(m *machine) map[string]string {
	if m.engine == nil {
		return nil
	}

	models := tags(m.engine)
	for _, name := range registryNames {
		if digest, has := models[h.fullName(name)]; has {
			delete(models, h.fullName(name))
			models[name] = digest
		}
	}
	return models
}

func (h *home) machine(name string) *machine { return h.machines[slices.Index(h.setup.machines, name)] }

// machinesWith returns the machines for which a condition holds, or nil.
func (h *home) machinesWith(holds func(*machine) bool) (machines []*machine) {
	for _, m := range h.machines {
		if holds(m) {
			machines = append(machines, m)
		}
	}
	return machines
}

func (h *home) engines() []*machine {
	return h.machinesWith(func(m *machine) bool { return m.engine != nil })
}

// reaches reports whether two nodes can talk to each other. A running node reaches itself.
func (m *machine) reaches(other *machine) bool {
	areOn := !m.isOff && !other.isOff
	areAtHome := !m.isAway && !other.isAway
	return areOn && (areAtHome || m == other)
}

func (h *home) hasQuorum(m *machine) bool { return m.reaches(h.machines[0]) }

// holders returns the other machines within reach that have a model of a name.
func (h *home) holders(entry *machine, name string) []*machine {
	return h.machinesWith(func(m *machine) bool { return m != entry && entry.reaches(m) && m.replica(name).digest != "" })
}

func (m *machine) status() gjson.Result {
	return gjson.Parse(call(http.MethodGet, m.node.url+"/api/v1/cluster/status", "").text)
}

// awaitMembers waits until each running node knows whom it reaches, and whether it has a quorum.
func (h *home) awaitMembers() {
	for _, m := range h.machinesWith(func(m *machine) bool { return !m.isOff }) {
		if !eventually(func() bool { return h.knowsMembers(m) }) {
			h.t.Fatalf("%s does not see the cluster as it is: %s\n%s", m, m.status(), strings.Join(h.history, "\n"))
		}
	}
}

func (h *home) knowsMembers(m *machine) bool {
	status := m.status()
	for _, other := range h.machines {
		seen := status.Get(fmt.Sprintf("nodes.#(name==%q)", other.name))
		isReady := other.engine == nil || seen.Get("engine.condition").Str == "ready"
		isAlive := seen.Get("condition").Str == "alive"
		if isAlive != m.reaches(other) || isAlive && !isReady {
			return false
		}
	}
	return status.Get("quorum").Bool() == h.hasQuorum(m)
}

// awaitModelLists gives the nodes a few seconds to learn of the replicas within their reach. Rules that need it fail if they have not.
func (h *home) awaitModelLists() {
	for _, m := range h.machinesWith(func(m *machine) bool { return !m.isOff }) {
		poll(8*time.Second, func() bool { return h.knowsReplicas(m) })
	}
}

func (h *home) knowsReplicas(m *machine) bool {
	known := gjson.Get(call(http.MethodGet, m.node.url+"/api/v1/models", "").text, "models")
	for _, other := range h.machinesWith(m.reaches) {
		for name, r := range other.replicas {
			path := fmt.Sprintf("#(name==%q).replicas.#(node==%q).digest", h.fullName(name)+":latest", other.name)
			if known.Get(path).Str != r.digest && !h.isDeferred(name) {
				return false
			}
		}
	}
	return true
}

func eventually(holds func() bool) bool { return poll(homePatience, holds) }

// poll is like within, but asks less often, because many homes share the CPUs.
func poll(limit time.Duration, holds func() bool) bool {
	for deadline := time.Now().Add(limit); !holds(); time.Sleep(pollInterval) {
		if time.Now().After(deadline) {
			return false
		}
	}
	return true
}

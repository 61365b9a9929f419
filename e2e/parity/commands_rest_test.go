package parity

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"
)

// loss marks the rules whose breach takes something from a user.
const loss = "(LOSS) "

// The rules of the commands. doc.go explains them.
const (
	otherEnding    = "the command ends as with Ollama alone"
	otherModel     = "the entry node has what Ollama alone would have"
	heldUp         = "no other node holds up a command"
	notNamed       = "a model that does not fit here goes to a node that the output names"
	notReached     = "a change reaches the replicas that came through the cluster"
	ownTouched     = loss + "a machine's own model stays as it is"
	workLost       = loss + "nobody's work is replaced without a confirmation"
	askedRemoved   = loss + "a model stays where a user asked for it"
	originalLost   = loss + "an original is deleted only on its machine, or by its creator"
	wantedRemoved  = loss + "replicas stay until the last machine that asked for the model deletes it"
	failedDeleted  = loss + "an rm that fails has deleted nothing"
	pinShortened   = loss + "a model stays loaded for as long as its users asked"
	otherExpiry    = "a stop or a keep-alive takes effect on the models that its port reaches"
	otherPs        = "ps shows the models that its port reaches"
	noAdvice       = "a refusal names the machine and the command"
	pulledReplaced = loss + "a create or cp on port 11434 leaves another machine's pulled model alone"
	keptLost       = loss + "a pull through connect keeps an original under another tag"
	keptUnnamed    = "a pull names the tag under which it has kept an original"
	otherVersion   = "a machine's clients get the model that was pulled there"
	unasked        = "no model comes to a machine unasked, or returns after its deletion"
	notReplicated  = "replication follows in the background"
	stillListed    = "a deleted model is gone from the list at once"
	notListed      = "the list has the models of all nodes within reach"
	needlessCopy   = "weights are not copied or downloaded without need"
	leftBehind     = "nothing is left behind"
	updateQuestion = "an update of what came through the cluster needs no confirmation"
)

// quietTime is how long nothing may change before the cluster counts as being at rest. What comes later is found after the next step.
const quietTime = 700 * time.Millisecond

// holdings are the digests in each machine's Ollama, by name.
type holdings map[*machine]map[string]string

func (h *home) look() holdings {
	seen := holdings{}
	for _, m := range h.engines() {
		seen[m] = h.modelsOf(m)
	}
	return seen
}

// rest waits until the machines have what the rules allow and nothing is being copied, and notes what they have then.
func (h *home) rest() {
	var seen holdings
	var wrong []finding
	changed := time.Now()
	isAtRest := eventually(h.lastTry(func() bool {
		now := h.look()
		wrong = h.judge(now)

		// A lost model counts even if replication brings it back.
		if slices.ContainsFunc(wrong, finding.isLoss) && maps.EqualFunc(now, seen, maps.Equal) {
			return true
		}

		wrong = append(wrong, h.judgeRunners()...)
		if wrong != nil || !maps.EqualFunc(now, seen, maps.Equal) {
			changed = time.Now()
		}
		seen = now
		return time.Since(changed) >= quietTime && !h.isCopying()
	}))

	h.logf("   at rest: %s", h.describe(seen))
	h.findings = append(h.findings, wrong...)
	if !isAtRest && wrong == nil {
		h.broke(leftBehind, "the nodes are still copying models after %v", homePatience)
	}

	h.noteRunners()
	h.logRunners()
	for m, models := range seen {
		for _, name := range slices.Concat(registryNames, ownNames) {
			r := m.replica(name)
			h.excused(changeWithoutQuorum, wrong == nil && !h.hasQuorum(m) && models[name] != r.digest)
			if models[name] != r.digest && h.registry.isCreated(name, models[name]) {
				r.creator = nil // only an update leaves an original what it is
			}
			r.arrive(models[name])
			if h.hasQuorum(m) {
				r.begun = slices.Clone(r.allowed)
				h.settleWaiver(r)
			}
		}
	}
	for _, f := range h.afterRest {
		f()
	}
	h.afterRest = nil
	h.awaitModelLists()
}

func (f finding) isLoss() bool { return strings.HasPrefix(f.rule, loss) }

// lookForLosses follows a step that has already broken a rule, so that a lesser fault does not hide a loss.
func (h *home) lookForLosses() {
	time.Sleep(listTime)
	seen := h.look()
	h.logf("   then: %s", h.describe(seen))

	for _, f := range slices.Concat(h.judge(seen), h.judgeRunners()) {
		if f.isLoss() {
			h.findings = append(h.findings, f)
		}
	}
}

// lossesFirst orders findings so that a loss is still there when the steps have been shortened.
func lossesFirst(found []finding) []finding {
	if i := slices.IndexFunc(found, finding.isLoss); i > 0 {
		found[0], found[i] = found[i], found[0]
	}
	return found
}

func (h *home) isCopying() bool {
	return slices.ContainsFunc(h.machines, func(m *machine) bool {
		return !m.isOff && m.status().Get(fmt.Sprintf("nodes.#(name==%q).fetches.#", m.name)).Int() > 0
	})
}

// judge returns the rules that some holdings break, if they stay as they are.
func (h *home) judge(seen holdings) (wrong []finding) {
	names := slices.Concat(registryNames, ownNames)
	for _, m := range h.engines() {
		for name := range seen[m] {
			if !slices.Contains(names, name) && m.kept[name] == "" {
				wrong = append(wrong, finding{leftBehind, fmt.Sprintf("%s has the name %s", m, name)})
			}
		}

		wrong = append(wrong, h.judgeKept(m, seen[m])...)

		for _, name := range names {
			got, want := seen[m][name], h.allowedNow(m, name)
			keepsLastVersion := got == m.replica(name).digest && h.isOutOfReach(seen, name, want)
			if !slices.Contains(want, got) && !h.excused(sourceOutOfReach, keepsLastVersion) {
				detail := fmt.Sprintf("%s on %s is %s, want %s", name, m, h.label(name, got), h.label(name, want...))
				wrong = append(wrong, finding{h.ruleAgainst(m.replica(name), name, got), detail})
			}
		}
	}

	for name, digest := range h.replicated {
		want := h.desiredReplicas(name)
		got := len(h.machinesWith(func(m *machine) bool { return seen[m][name] == digest }))
		if got < want {
			wrong = append(wrong, finding{notReplicated, fmt.Sprintf("%s has %d replicas, want %d", name, got, want)})
		}
	}
	return wrong
}

// isOutOfReach reports whether a replica should follow a creation that no running machine has, as after its author has replaced it
// directly in Ollama.
func (h *home) isOutOfReach(seen holdings, name string, digests []string) bool {
	return slices.ContainsFunc(digests, func(digest string) bool {
		sources := h.machinesWith(func(m *machine) bool { return h.hasQuorum(m) && seen[m][name] == digest })
		return digest != "" && h.registry.isCreated(name, digest) && len(sources) == 0
	})
}

// ruleAgainst returns the rule that forbids a digest for a replica.
func (h *home) ruleAgainst(r *replica, name, got string) string {
	switch {
	case got == r.digest:
		return notReached
	case r.origin == machinesOwn:
		return ownTouched
	case !r.exists():
		return unasked
	case got == "" && r.creator != nil:
		return originalLost
	case got == "" && !r.isAsked:
		return wantedRemoved
	case got != "" && r.outlivedCreation:
		return pulledReplaced
	case h.registry.isCreated(name, r.digest):
		return workLost
	case got == "":
		return askedRemoved
	default:
		return unasked
	}
}

// label describes digests for a reader.
func (h *home) label(name string, digests ...string) string {
	var labels []string
	for _, digest := range digests {
		label := "absent"
		if digest != "" {
			label = "creation " + digest[:6]
		}
		for _, v := range h.registry.versionsOf(name) {
			if v.digest() == digest {
				label = v.edition
			}
		}
		labels = append(labels, label)
	}

	slices.Sort(labels)
	return strings.Join(slices.Compact(labels), " or ")
}

func (h *home) describe(seen holdings) string {
	var machines []string
	for _, m := range h.engines() {
		var models []string
		for _, name := range slices.Sorted(maps.Keys(seen[m])) {
			models = append(models, fmt.Sprintf("%s (%s)", name, h.label(name, seen[m][name])))
		}
		machines = append(machines, fmt.Sprintf("%s: [%s]", m, strings.Join(models, ", ")))
	}
	return strings.Join(machines, ", ")
}

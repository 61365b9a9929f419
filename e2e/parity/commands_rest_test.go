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
	originalLost   = loss + "no original changes or goes, except by a command that may reach it"
	replicaLost    = loss + "replicas stay unless their source or the cluster deletes them"
	returned       = loss + "no deleted model returns, and none comes unasked"
	pinShortened   = loss + "a model stays loaded for as long as its users asked"
	otherEnding    = "the command ends as with Ollama alone, or as the rule says"
	otherModel     = "the entry node has what Ollama alone would have"
	heldUp         = "no other node holds up a command"
	notNamed       = "a model that does not fit here goes to a node that the output names"
	changeUnnamed  = "a pull for the cluster names each machine whose original it replaces"
	notFollowed    = "the managed replicas have the agreed version"
	otherExpiry    = "a stop or a keep-alive takes effect on the models that its port reaches"
	otherPs        = "ps shows the models that its port reaches"
	noAdvice       = "a refusal names the machine and the command"
	otherVersion   = "no other version responds for a machine's original"
	notReplicated  = "replication follows in the background"
	stillListed    = "a deleted model is gone from the list at once"
	notListed      = "the list has the models of all nodes within reach"
	needlessCopy   = "weights are not copied or downloaded without need"
	leftBehind     = "nothing is left behind"
	updateQuestion = "an update of what the registry has served needs no confirmation"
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
	for _, name := range allNames {
		h.inherit(name)
	}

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
	h.noteOriginals(seen)
	h.noteReplicas(seen)
	for _, f := range h.afterRest {
		f()
	}
	h.afterRest = nil
	h.awaitModelLists()
}

// noteReplicas notes what the machines have at rest, and lets each node learn of it.
func (h *home) noteReplicas(seen holdings) {
	for _, name := range allNames {
		for _, m := range h.engines() {
			m.replica(name).arrive(seen[m][name])
		}
		h.noteReplication(name)
		h.forgetIfGone(name)
		for _, m := range h.machines {
			h.viewOf(m, name)
		}
	}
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
func (h *home) judge(seen holdings) []finding {
	wrong := h.judgeOriginals(seen)
	for _, m := range h.engines() {
		for name := range seen[m] {
			if !slices.Contains(allNames, name) {
				wrong = append(wrong, finding{leftBehind, fmt.Sprintf("%s has the name %s", m, name)})
			}
		}
	}

	for _, name := range allNames {
		isGone := h.agreed[name].digest == "" && !h.anyReplica(name, func(_ *machine, r *replica) bool { return r.digest != "" })
		if found := h.judgeName(name, seen); found != nil && !h.excused(conflictingChanges, h.isOpen[name] && !isGone) {
			wrong = append(wrong, found...)
		}
	}
	return wrong
}

func (h *home) judgeName(name string, seen holdings) (wrong []finding) {
	agreed := h.agreed[name]
	holders := h.machinesWith(func(m *machine) bool { return seen[m][name] == agreed.digest })
	isOutOfReach := agreed.digest != "" && !slices.ContainsFunc(holders, h.hasQuorum)

	for _, m := range h.engines() {
		r := m.replica(name)
		got, want := seen[m][name], h.allowed(m, name, seen)
		isWaiting := isOutOfReach && r.isManaged() && got == r.digest
		if !slices.Contains(want, got) && !h.excused(sourceOutOfReach, isWaiting) {
			detail := fmt.Sprintf("%s on %s is %s, want %s", name, m, h.label(name, got), h.label(name, want...))
			wrong = append(wrong, finding{ruleAgainst(r, got), detail})
		}
	}

	want := h.desiredReplicas(name)
	isDue := agreed.digest != "" && !agreed.wasReplicated && !isOutOfReach
	if isDue && len(holders) < want && !h.excused(unreplicatedWithoutRoom, agreed.lackedRoom) {
		wrong = append(wrong, finding{notReplicated, fmt.Sprintf("%s has %d replicas, want %d", name, len(holders), want)})
	}
	return wrong
}

// ruleAgainst returns the rule that forbids a digest for a replica.
func ruleAgainst(r *replica, got string) string {
	switch {
	case got == r.digest:
		return notFollowed
	case r.digest == "":
		return returned
	case r.isOriginal:
		return originalLost
	default:
		return replicaLost
	}
}

// excuseIfOpen returns a function that takes back what has been found since, if conflictingChanges applies to a name.
func (h *home) excuseIfOpen(name string) func() {
	before := len(h.findings)
	return func() {
		if len(h.findings) > before && h.excused(conflictingChanges, h.isOpen[name]) {
			h.findings = append([]finding(nil), h.findings[:before]...)
		}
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

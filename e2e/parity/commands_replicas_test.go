package parity

import (
	"cmp"
	"maps"
	"slices"
	"time"
)

// This file is the rule of who may change a model. A command speaks for a machine, or for the cluster, which is the machine nil.

// replica is one name on one machine. The digest "" stands for no model.
type replica struct {
	digest     string
	since      time.Time
	isOriginal bool   // otherwise the cluster manages it
	isUsed     bool   // by its own machine's clients
	updatesTo  string // an update or an operator's pull replaces this original, as soon as its machine has a quorum

	wasDeleted bool // on this machine only
	mayReturn  bool // somebody has asked the cluster for the name since
}

func (m *machine) replica(name string) *replica {
	if m.replicas[name] == nil {
		m.replicas[name] = &replica{}
	}
	return m.replicas[name]
}

func (r replica) isManaged() bool { return r.digest != "" && !r.isOriginal }

// agreement is the cluster's version of a name, which the managed replicas follow. Without a digest, the cluster has none.
type agreement struct {
	digest  string
	source  *machine // whose commands change it; without a digest, whose `ollama rm` has deleted it
	stays   bool     // it outlives an `ollama rm` at its source
	changes int      // of the digest

	wasReplicated bool // a replica that is lost afterwards is made up for only after models.repair_after
	lackedRoom    bool // see unreplicatedWithoutRoom
}

// view is what a node knows about a name. Of a machine out of reach, that is what it had when they parted.
type view struct {
	agreement
	replicas map[*machine]replica
}

// viewOf lets a node learn what it can about a name.
func (h *home) viewOf(m *machine, name string) view {
	v := view{m.views[name].agreement, map[*machine]replica{}}
	maps.Copy(v.replicas, m.views[name].replicas)
	if h.hasQuorum(m) {
		v.agreement = h.agreed[name]
	}
	for _, other := range h.machinesWith(m.reaches) {
		v.replicas[other] = *other.replica(name)
	}

	waiting, isWaiting := m.deferred[name]
	isDeleted := v.digest == "" || isWaiting && waiting.digest == ""
	maps.DeleteFunc(v.replicas, func(_ *machine, r replica) bool { return r.digest == "" || isDeleted && r.isManaged() })
	m.views[name] = v
	return v
}

// holders returns the machines with a replica for which a condition holds, the oldest replica first.
func (v view) holders(holds func(*machine, replica) bool) (machines []*machine) {
	for m, r := range v.replicas {
		if holds(m, r) {
			machines = append(machines, m)
		}
	}
	slices.SortFunc(machines, func(a, b *machine) int { return v.replicas[a].since.Compare(v.replicas[b].since) })
	return machines
}

func (v view) allHolders() []*machine { return v.holders(func(*machine, replica) bool { return true }) }

// named returns the version that has the name: the agreed one, or else the oldest.
func (v view) named() string {
	if all := v.allHolders(); v.digest == "" && all != nil {
		return v.replicas[all[0]].digest
	}
	return v.digest
}

// ownerOf returns the machine whose commands may change a machine's replica.
func (v view) ownerOf(m *machine) *machine {
	if v.replicas[m].isOriginal {
		return m
	}
	return v.source
}

// owners returns the machines that a deletion or a create for the cluster would override.
func (v view) owners() (owners []*machine) {
	for _, m := range v.allHolders() {
		if owner := v.ownerOf(m); owner != nil {
			owners = append(owners, owner)
		}
	}
	return owners
}

// mayChange reports whether a pull or create may change the agreed version: if it speaks for the source, or no other copy is in the way.
func (v view) mayChange(c change) bool {
	inTheWay := v.holders(func(m *machine, r replica) bool {
		hasName := v.digest == "" || r.digest == v.digest
		return m != c.entry && r.digest != c.digest && (r.isManaged() || hasName)
	})
	return inTheWay == nil || v.digest != "" && v.source == c.speaker
}

// takesReplicas reports whether `ollama rm` on a machine also deletes the managed replicas.
func (v view) takesReplicas(entry *machine) bool {
	wanting := v.holders(func(m *machine, r replica) bool {
		return m != entry && (r.isOriginal && r.digest == v.digest || r.isManaged() && r.isUsed)
	})
	isSource := v.digest != "" && v.source == entry
	return isSource && !v.stays && wanting == nil
}

// change is what a command means for the agreement. The digest "" is the `ollama rm` of a source.
type change struct {
	entry, speaker *machine
	name, digest   string
	adopts         bool // the entry node's new replica is a managed one, once the cluster has agreed on it
	seen           int  // agreement.changes, as the entry node knew it
}

// put notes that a user has put a model on a machine.
func (m *machine) put(name, digest string) {
	*m.replica(name) = replica{digest: digest, since: time.Now(), isOriginal: true}
	m.originals[name] = original{digest: digest}
}

// remove notes that a user has deleted a machine's replica.
func (m *machine) remove(name string) {
	*m.replica(name) = replica{wasDeleted: true}
	delete(m.originals, name)
}

// propose applies a change now, or when its entry node has a quorum again.
func (h *home) propose(c change) {
	c.seen = h.viewOf(c.entry, c.name).changes
	if h.hasQuorum(c.entry) {
		h.apply(c)
	} else {
		c.entry.deferred[c.name] = c
	}
}

// apply changes the agreement if the rule allows that. Otherwise the change stays on its entry node.
func (h *home) apply(c change) {
	v := h.viewOf(c.entry, c.name)
	isCurrent := v.changes == c.seen

	switch {
	case c.digest == "" && isCurrent && !v.stays:
		h.agree(c.name, "", c.speaker)
	case c.digest != "" && isCurrent && v.mayChange(c):
		h.agree(c.name, c.digest, c.speaker)
	}

	if h.agreed[c.name].digest != c.digest {
		return
	}
	if c.speaker == nil {
		h.keep(c.name)
	}
	if c.adopts {
		c.entry.replica(c.name).isOriginal = false
	}
}

// agree gives a name another version and its source, or deletes the managed replicas. The same version takes a model from nobody.
func (h *home) agree(name, digest string, source *machine) {
	old := h.agreed[name]
	if digest != "" && digest == old.digest {
		return
	}

	h.agreed[name] = agreement{digest: digest, source: source, stays: old.stays && digest != "", changes: old.changes + 1}
	for _, m := range h.machines {
		r := m.replica(name)
		r.updatesTo = ""
		r.wasDeleted = r.wasDeleted && old.digest != ""
	}
}

// keep lets a model outlive an `ollama rm` at its source.
func (h *home) keep(name string) {
	agreed := h.agreed[name]
	agreed.stays = agreed.digest != ""
	h.agreed[name] = agreed
}

// override replaces the managed replicas and the originals of some machines, as an update or an operator's pull does. A source stays one.
func (h *home) override(v view, name, digest string, machines []*machine) {
	if v.digest == "" {
		v.source = nil
	}
	h.agree(name, digest, v.source)
	h.replaceOriginals(v, name, digest, machines)
}

// replaceOriginals gives machines another version, unless their users have changed the model out of the cluster's sight.
func (h *home) replaceOriginals(v view, name, digest string, machines []*machine) {
	for _, m := range machines {
		if r := m.replica(name); r.isOriginal && r.since.Equal(v.replicas[m].since) {
			r.updatesTo = digest
		}
	}
}

// allowReturn lets a name come back to the machines that have deleted it.
func (h *home) allowReturn(name string) {
	for _, m := range h.machines {
		m.replica(name).mayReturn = true
	}
}

// applyDeferred applies the changes that have waited for the quorum, when all machines are together again.
func (h *home) applyDeferred() {
	var waiting []change
	for _, m := range h.machines {
		for name, c := range m.deferred {
			if m.replica(name).digest == c.digest {
				waiting = append(waiting, c)
			}
		}
		clear(m.deferred)
	}

	for _, c := range waiting {
		hasRival := slices.ContainsFunc(waiting, func(other change) bool { return other.name == c.name && other.entry != c.entry })
		h.isOpen[c.name] = h.isOpen[c.name] || hasRival
		h.apply(c)
	}
}

func (h *home) isDeferred(name string) bool {
	return slices.ContainsFunc(h.machines, func(m *machine) bool { return m.deferred[name].entry != nil })
}

// inherit makes originals of the replicas that outlive a deletion.
func (h *home) inherit(name string) {
	agreed := h.agreed[name]
	if agreed.source == nil {
		return
	}

	// The source could not know of these uses.
	if agreed.digest == "" {
		for _, m := range h.machinesWith(h.hasQuorum) {
			r := m.replica(name)
			r.isOriginal = r.isOriginal || r.isUsed
		}
		return
	}

	if h.hasQuorum(agreed.source) && agreed.source.replica(name).wasDeleted {
		if heir := h.heirOf(name); heir != nil {
			agreed.source = heir
			agreed.stays = agreed.stays || heir.replica(name).isManaged()
			h.agreed[name] = agreed
			heir.replica(name).isOriginal = true
		}
	}
}

// heirOf returns the next source of a model: a machine with an original, or else one that uses it, or else one that is online.
func (h *home) heirOf(name string) *machine {
	v := h.viewOf(h.machines[0], name)
	var candidates []*machine
	for _, isSuited := range []func(*machine, replica) bool{
		func(_ *machine, r replica) bool { return r.isOriginal },
		func(_ *machine, r replica) bool { return r.isUsed },
		func(m *machine, _ replica) bool { return h.hasQuorum(m) },
		func(*machine, replica) bool { return true },
	} {
		candidates = append(candidates, v.holders(func(m *machine, r replica) bool { return r.digest == v.digest && isSuited(m, r) })...)
	}
	return cmp.Or(candidates...)
}

// forgetIfGone ends the agreement on a model whose last replica has been deleted.
func (h *home) forgetIfGone(name string) {
	v := h.viewOf(h.machines[0], name)
	left := v.holders(func(_ *machine, r replica) bool { return r.digest == v.digest || r.isManaged() })
	wasDeleted := h.anyReplica(name, func(m *machine, r *replica) bool { return r.wasDeleted && h.hasQuorum(m) })
	if v.digest != "" && left == nil && wasDeleted {
		h.agree(name, "", nil)
	}
}

// allowed returns the digests that a name may have on a machine at rest.
func (h *home) allowed(m *machine, name string, seen holdings) []string {
	r := m.replica(name)
	agreed := h.agreed[name].digest
	others := h.machinesWith(func(other *machine) bool { return other != m && seen[other][name] == agreed })

	switch {
	case !h.hasQuorum(m):
		return []string{r.digest}
	case r.isOriginal:
		return []string{cmp.Or(r.updatesTo, r.digest)}
	case r.wasDeleted && !r.mayReturn:
		return []string{""}
	case r.digest == "" || len(others) >= 2:
		return []string{agreed, ""} // placement chooses the machines
	default:
		return []string{agreed}
	}
}

// desiredReplicas returns how many machines must have the agreed version. A replica that a user has deleted is not made up for.
func (h *home) desiredReplicas(name string) int {
	takers := h.machinesWith(func(m *machine) bool {
		r := m.replica(name)
		isFree := !r.wasDeleted && (!r.isOriginal || r.digest == h.agreed[name].digest)
		return m.engine != nil && h.hasQuorum(m) && isFree
	})
	deleters := h.machinesWith(func(m *machine) bool { return m.replica(name).wasDeleted })
	return min(2-len(deleters), len(takers))
}

func (h *home) noteReplication(name string) {
	agreed := h.agreed[name]
	holders := h.machinesWith(func(m *machine) bool { return m.replica(name).digest == agreed.digest })
	agreed.wasReplicated = agreed.wasReplicated || len(holders) >= 2
	h.agreed[name] = agreed
}

// arrive notes what a machine has at rest.
func (r *replica) arrive(digest string) {
	switch {
	case digest == r.digest:
		return
	case digest == "":
		*r = replica{}
	default:
		*r = replica{digest: digest, since: time.Now(), isOriginal: r.isOriginal, isUsed: r.isUsed}
	}
}

func (h *home) anyReplica(name string, holds func(*machine, *replica) bool) bool {
	return slices.ContainsFunc(h.machines, func(m *machine) bool { return holds(m, m.replica(name)) })
}

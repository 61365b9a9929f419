package parity

import (
	"slices"

	"github.com/ollamamax/ollamamax/internal/clustertest/exemption"
)

// origin says whether commands through other nodes reach a replica.
type origin int

const (
	throughCluster origin = iota
	machinesOwn
	undecided // the rules allow both, as after two changes that conflict
)

// replica is what the rules say of one name on one machine. The digest "" stands for no model.
type replica struct {
	digest     string // at the last rest
	origin     origin
	isAsked    bool // a user asked for it on this machine
	isAuthored bool // it was created through this machine's node
	isDeleted  bool // a deletion must reach it when its machine is back
	isSpared   bool // it must survive the last deletion, because somebody else wants the model
	staysAway  bool // it was deleted on port 11434, and the cluster still has the model

	// creator is set for an original. It is the machine itself, or the entry node of a create that has landed here.
	creator *machine
	guest   string // whose API key has created it, if any

	outlivedCreation bool // it is a pulled model, and the last change of its name was a create or cp on another machine's port 11434

	hadNamesake bool // see attempt.hasCreatedNamesake; it held when the replica was deleted

	allowed []string // the digests that it may have at rest, once its node has a quorum
	begun   []string // allowed at the last rest with a quorum; such a change may have been on its way when the machine left
	missed  bool     // a command for its name was typed at another machine while this one had no quorum
}

func (m *machine) replica(name string) *replica {
	if m.replicas[name] == nil {
		m.replicas[name] = &replica{allowed: []string{""}}
	}
	return m.replicas[name]
}

func (r *replica) exists() bool { return r.digest != "" && !r.isDeleted }

// mustFollow demands a digest. Placement may still remove a replica that nobody asked for.
func (r *replica) mustFollow(digest string) {
	r.allowed = []string{digest}
	if !r.isAsked {
		r.allowed = append(r.allowed, "")
	}
}

func (r *replica) mayFollow(digest string) {
	r.allowed = append(r.allowed, digest)
	if r.exists() && r.digest != digest {
		r.origin = undecided
	}
}

// change is a command's result for a name. The digest "" is a deletion.
type change struct {
	entry        *machine
	name, digest string
	port         port
	guest        string // who has sent it through connect, if anybody
	wasAsked     bool   // the entry node of a deletion had asked for the model
	isCreation   bool
	mayReturn    bool // see noOtherHolder
	isOptional   bool // the rules allow it to reach other machines, and do not demand it
	isOverruled  bool // it was deferred, and the model was then changed with a quorum

	optionalBy *exemption.Exemption // nil if a rule itself makes it optional
}

// makeOptional lets other machines ignore the change if a condition holds. The first reason for that is the one that counts.
func (c *change) makeOptional(e *exemption.Exemption, condition bool) {
	if condition && !c.isOptional {
		c.isOptional = true
		c.optionalBy = e
	}
}

// waiver is a digest that a replica would have to follow without an exemption.
type waiver struct {
	exemption   *exemption.Exemption
	digest      string
	isForbidden bool // on the contrary, it may follow only with the exemption
}

// waive allows a replica to follow a change if that is optional for it, and reports whether it is.
func (h *home) waive(m *machine, c change) bool {
	r := m.replica(c.name)
	c.makeOptional(unclearOrigin, r.origin == undecided)
	c.makeOptional(conflictingChanges, h.hasDeferred(m, c.name))
	if c.isOptional {
		r.mayFollow(c.digest)
		h.waived[r] = waiver{exemption: c.optionalBy, digest: c.digest}
	}
	return c.isOptional
}

// settleWaiver notes whether a replica that is at rest with a quorum has needed its waiver.
func (h *home) settleWaiver(r *replica) {
	if w := h.waived[r]; w.exemption != nil {
		hasFollowed := r.digest == w.digest
		h.excused(w.exemption, r.digest != "" && hasFollowed == w.isForbidden)
	}
	delete(h.waived, r)
}

// record notes a change that has taken effect on its entry node, and works out what the other machines may have from now on.
func (h *home) record(c change) {
	delete(h.replicated, c.name)
	for _, m := range h.machines {
		m.replica(c.name).isSpared = false
		m.replica(c.name).outlivedCreation = false
		if m != c.entry && !h.hasQuorum(m) {
			m.replica(c.name).missed = true
		}
	}

	if !h.hasQuorum(c.entry) {
		h.deferred = append(h.deferred, &c)
		return
	}

	for _, earlier := range h.deferred {
		if earlier.name == c.name && !c.isOptional {
			earlier.isOverruled = true
		}
	}
	h.spread(c)
}

func (h *home) isDeferred(name string) bool {
	return slices.ContainsFunc(h.deferred, func(c *change) bool { return c.name == name })
}

func (h *home) hasDeferred(m *machine, name string) bool {
	return slices.ContainsFunc(h.deferred, func(c *change) bool { return c.entry == m && c.name == name })
}

// spread applies a change to the other machines, also to those that follow later.
func (h *home) spread(c change) {
	if c.digest == "" {
		h.spreadDeletion(c)
		return
	}

	others := slices.DeleteFunc(h.engines(), func(m *machine) bool { return m == c.entry })
	isContested := slices.ContainsFunc(others, func(m *machine) bool { return h.resists(m.replica(c.name), c) })
	h.expectReplication(c, isContested)

	for _, m := range others {
		r := m.replica(c.name)
		hasDeferredChange := h.hasDeferred(m, c.name)
		replacesPull := c.isCreation && r.exists() && !h.registry.isCreated(c.name, r.digest)

		// Its author has replaced such a version while the machine was off.
		isSuperseded := !slices.Contains(r.allowed, r.digest)

		switch {
		case r.staysAway && !c.isCreation && c.mayReturn:
			r.mayFollow(c.digest)
			h.waived[r] = waiver{exemption: noOtherHolder, digest: c.digest, isForbidden: true}
		case r.origin == machinesOwn || r.staysAway && !c.isCreation:
			continue
		case c.sparesPulled(r):
			// It may still follow an earlier change that its machine has missed.
			r.allowed = append(r.allowed, r.digest)
			r.outlivedCreation = !isSuperseded
			r.origin = undecided
		case hasDeferredChange && h.registry.isCreated(c.name, r.digest):
			r.origin = undecided
		case h.isProtected(r, c) && isSuperseded:
			r.mayFollow(c.digest)
			h.waived[r] = waiver{exemption: supersededCreation, digest: c.digest, isForbidden: true}
		case h.isProtected(r, c):
			r.origin = undecided
		default:
			forReplica := c
			forReplica.makeOptional(createdNamesake, replacesPull || c.isCreation && isContested)
			if !h.waive(m, forReplica) {
				r.mustFollow(c.digest)
			}
		}
	}
}

// expectReplication demands the desired replicas after a change, or notes at rest which exemption has excused their lack.
func (h *home) expectReplication(c change, isContested bool) {
	c.makeOptional(contestedName, isContested)
	c.makeOptional(conflictingChanges, h.isDeferred(c.name))
	if !c.isOptional {
		h.replicated[c.name] = c.digest
		return
	}

	h.excuseReplication(c.optionalBy, c.name, c.digest)
}

// waiveReplication takes back the demand for a model's desired replicas, if there is one.
func (h *home) waiveReplication(e *exemption.Exemption, name string) {
	if digest, isDemanded := h.replicated[name]; isDemanded {
		delete(h.replicated, name)
		h.excuseReplication(e, name, digest)
	}
}

// excuseReplication notes an exemption if a model lacks replicas at the next rest.
func (h *home) excuseReplication(e *exemption.Exemption, name, digest string) {
	h.afterRest = append(h.afterRest, func() {
		got := len(h.machinesWith(func(m *machine) bool { return m.replica(name).digest == digest }))
		h.excused(e, e != nil && got > 0 && got < h.desiredReplicas(name))
	})
}

func (h *home) desiredReplicas(name string) int {
	return min(2, len(slices.DeleteFunc(h.engines(), func(m *machine) bool { return !h.hasQuorum(m) || m.replica(name).staysAway })))
}

// isProtected reports whether a replica is somebody's work, which a change through another node must not replace.
func (h *home) isProtected(r *replica, c change) bool {
	if !r.exists() || c.digest == "" || c.digest == r.digest {
		return false
	}
	switch {
	case !c.isCreation:
		return h.registry.isCreated(c.name, r.digest)
	case c.guest != "":
		return r.isOriginal() && !r.isCreatedBy(c.guest)
	default:
		return r.isAuthored || c.sparesPulled(r)
	}
}

// sparesPulled reports whether a replica is a pulled model that a create or cp on another machine's port 11434 must leave alone.
func (c change) sparesPulled(r *replica) bool {
	isPulled := r.exists() && r.isAsked && !r.isAuthored
	return c.isCreation && c.port == takenPort && isPulled && r.digest != c.digest
}

// resists reports whether a replica may stay as it is despite a change.
func (h *home) resists(r *replica, c change) bool {
	return r.exists() && (r.origin != throughCluster || h.isProtected(r, c))
}

// spreadDeferred applies the changes that have waited for the quorum, when all machines are together again.
func (h *home) spreadDeferred() {
	for _, c := range h.deferred {
		here := c.entry.replica(c.name)
		hasRival := slices.ContainsFunc(h.deferred, func(other *change) bool { return other != c && other.name == c.name })
		c.makeOptional(conflictingChanges, hasRival || here.missed)
	}

	waiting := h.deferred
	h.deferred = nil
	for _, c := range waiting {
		isOpenElsewhere := h.anyReplica(c.name, func(m *machine, r *replica) bool {
			return m != c.entry && r.exists() && r.origin != throughCluster
		})
		c.makeOptional(unclearOrigin, c.digest == "" && isOpenElsewhere)

		if !c.isOverruled {
			h.spread(*c)
		}
		if here := c.entry.replica(c.name); here.exists() && c.isOptional {
			here.origin = undecided
		}
	}

	for _, m := range h.machines {
		for _, r := range m.replicas {
			r.missed = false
		}
	}
}

func (h *home) anyReplica(name string, holds func(*machine, *replica) bool) bool {
	return slices.ContainsFunc(h.machines, func(m *machine) bool { return holds(m, m.replica(name)) })
}

// allowedNow returns the digests that a name may have on a machine at rest.
func (h *home) allowedNow(m *machine, name string) []string {
	r := m.replica(name)
	if h.hasQuorum(m) {
		return slices.DeleteFunc(slices.Clone(r.allowed), func(digest string) bool { return digest == "" && r.isSpared })
	}

	// A node without a quorum keeps what it has, but may follow a change through a node that it reaches.
	allowed := append([]string{r.digest}, r.begun...)
	for _, c := range h.deferred {
		isNear := c.name == name && c.entry != m && c.entry.reaches(m)
		if isNear && r.origin != machinesOwn && !h.isProtected(r, *c) && !h.outlives(m, *c) {
			allowed = append(allowed, c.digest)
		}
	}
	return allowed
}

// arrive notes what a machine has at rest.
func (r *replica) arrive(digest string) {
	if digest == r.digest {
		return
	}

	if digest == "" || !r.exists() {
		*r = replica{allowed: r.allowed, missed: r.missed}
	}
	r.digest = digest
	r.isAuthored = false
	r.guest = ""
	r.outlivedCreation = false
	if !slices.Contains(r.allowed, digest) {
		r.allowed = append(r.allowed, digest)
	}
}

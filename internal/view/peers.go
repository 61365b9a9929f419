package view

import (
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/bounded"
)

const (
	maxModels = 10_000 // taken from one node
	// MaxAddrs is how many addresses are taken from one node.
	MaxAddrs = 16
)

// peer is what another node has reported.
type peer struct {
	told     cluster.Node // its Boot is 0 if the node has told nothing since this one started
	version  uint64       // of told
	load     Load
	lastSeen time.Time // before this node started; the zero time: not known
}

// Stamp orders the entries of one node.
type Stamp struct {
	Boot    uint64 `json:"boot"`
	Version uint64 `json:"version"`
}

// After reports whether s belongs to a newer entry than other.
func (s Stamp) After(other Stamp) bool {
	return s.Boot > other.Boot || (s.Boot == other.Boot && s.Version > other.Version)
}

func (p *peer) stamp() Stamp { return Stamp{p.told.Boot, p.version} }

// Stamps returns the stamp of each other node's entry. It is zero for a node that has told nothing since this one started.
func (b *Builder) Stamps() map[cluster.NodeID]Stamp {
	b.mu.Lock()
	defer b.mu.Unlock()
	stamps := make(map[cluster.NodeID]Stamp, len(b.peers))
	for id, p := range b.peers {
		stamps[id] = p.stamp()
	}
	return stamps
}

// Heard records the load that a node sent with a heartbeat.
func (b *Builder) Heard(id cluster.NodeID, load Load) {
	b.mu.Lock()
	defer b.mu.Unlock()
	p := b.peer(id)
	if p.load.equal(load) {
		return
	}
	if p.load.Leaving != load.Leaving && p.told.StaysOn { // see write
		b.save(id)
	}
	if p.load.Leaving != load.Leaving || p.load.Slots.Total != load.Slots.Total || (p.load.Queue == 0 && load.Queue > 0) {
		b.Touch()
	}
	p.load, b.figures = load, true
}

// Told records the entry of another node. It returns false if the entry is not newer than the known one.
func (b *Builder) Told(id cluster.NodeID, boot, version uint64, data []byte) (told cluster.Node, newer bool) {
	stamp := Stamp{boot, version}
	if !b.isNewer(id, stamp) {
		return told, false
	}
	told, ok := b.parse(id, data)
	b.mu.Lock()
	defer b.mu.Unlock()
	if !ok || !stamp.After(b.peer(id).stamp()) {
		return told, false
	}
	return b.take(id, stamp, told), true
}

// ToldChanges takes a result of another node's Changes, and returns that node's entry. It returns false if the changes cannot be read, or
// the known entry is too old for them.
func (b *Builder) ToldChanges(id cluster.NodeID, boot, since, version uint64, data []byte) (told cluster.Node, ok bool) {
	changed, ok := b.parse(id, data)
	b.mu.Lock()
	defer b.mu.Unlock()
	p, stamp := b.peer(id), Stamp{boot, version}
	switch {
	case !stamp.After(p.stamp()):
		return p.told, true
	case !ok || p.told.Boot != boot || p.version < since:
		return told, false
	}
	if told, ok = withChanges(p.told, changed, data); !ok {
		return cluster.Node{}, false
	}
	return b.take(id, stamp, told), true
}

func (b *Builder) isNewer(id cluster.NodeID, stamp Stamp) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return stamp.After(b.peer(id).stamp())
}

// parse reads an entry, or some of its fields, and trims each field to its limits.
func (b *Builder) parse(id cluster.NodeID, data []byte) (told cluster.Node, ok bool) {
	err := bounded.CheckJSON(data, bounded.Nesting)
	if err == nil {
		err = told.UnmarshalJSON(data) // json.Unmarshal would read the text twice more
	}
	if err != nil {
		b.deps.Log.Warn("cannot parse a peer's status; it may run a different version", "peer", id, "err", err)
		return told, false
	}
	boundEngines(&told)
	told.Blobs = told.Blobs[:min(len(told.Blobs), maxModels)]
	told.Fetches = told.Fetches[:min(len(told.Fetches), maxModels)]
	told.Deletions = told.Deletions[:min(len(told.Deletions), maxModels)]
	told.Preload = told.Preload[:min(len(told.Preload), maxModels)]
	told.Demand = told.Demand[:min(len(told.Demand), maxModels)]
	told.LastUsed = told.LastUsed[:min(len(told.LastUsed), cluster.MaxUses)]
	told.P2PAddrs = told.P2PAddrs[:min(len(told.P2PAddrs), MaxAddrs)]
	told.Machine = told.Machine.Bounded()
	return told, true
}

// take replaces a node's entry, and returns the new one. The caller holds the lock.
func (b *Builder) take(id cluster.NodeID, stamp Stamp, told cluster.Node) cluster.Node {
	p := b.peer(id)
	told.Boot = stamp.Boot
	if told.ID != p.told.ID || told.Version != p.told.Version || !sameHoldings(&p.told, &told) || !samePresence(&p.told, &told) {
		b.save(id)
	} else if told.Boot != p.told.Boot {
		b.restarted[id] = true
	}
	if isUrgent(&p.told, &told) {
		b.Touch()
	}
	p.told, p.version, b.figures = told, stamp.Version, true
	return told
}

func samePresence(a, b *cluster.Node) bool {
	sameHabit := a.Intermittent == b.Intermittent && a.NewlyIntermittent == b.NewlyIntermittent && a.StaysOn == b.StaysOn
	return sameHabit && (a.Sleep == nil) == (b.Sleep == nil)
}

// Forget drops what a removed node has told. It returns whether there was anything.
func (b *Builder) Forget(id cluster.NodeID) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.peers[id] == nil {
		return false
	}
	delete(b.peers, id)
	b.save(id)
	return true
}

// describePeer combines the agreed facts about another node, its own report, and this node's assessment of its health.
func (b *Builder) describePeer(m cluster.Member) *cluster.Node {
	condition, why, lastSeen := b.deps.Judge(m.ID)
	p := b.peer(m.ID)
	node, leaving := p.told, p.load.Leaving
	if node.Boot == 0 && node.ID != "" { // told before this node started
		leaving = condition == cluster.Dead && node.Sleep == nil // the node may have announced its shutdown while this one was offline
		if lastSeen.IsZero() {
			lastSeen = p.lastSeen
		}
	}
	node.ID, node.Name = m.ID, m.Name
	if node.PresenceFrom == "" { // an older version
		node.Intermittent = node.Portable || node.Sleep != nil
	}
	node.StaysOn = node.StaysOn || (node.PresenceFrom == cluster.FromSetting && !node.Intermittent && node.Boot != 0) // as 0.5.0 tells it
	node.Slots, node.Queue = p.load.Slots, p.load.Queue
	node.OtherEngines = withBusy(node.OtherEngines, p.load.Others)
	node.Leaving = leaving && !m.Draining
	switch {
	case leaving:
		node.State = cluster.Draining
	case !m.Draining:
		node.State = cluster.Active
	case node.State != cluster.Drained:
		node.State = cluster.Draining // agreed, and not yet told by itself
	}
	node.Condition, node.Cause, node.Why, node.LastSeen = condition, why.Cause, why.Text, lastSeen.UTC()
	if condition == cluster.Dead {
		node.Demand = nil // its clients have gone elsewhere
	}
	return &node
}

// peer returns what a node has told, from its file if it has told nothing since this node started. The caller holds the lock.
func (b *Builder) peer(id cluster.NodeID) *peer {
	p := b.peers[id]
	if p != nil {
		return p
	}
	last := b.read(id)
	last.Node.Boot = 0
	boundEngines(&last.Node)
	p = &peer{told: last.Node, lastSeen: last.At}
	b.peers[id] = p
	return p
}

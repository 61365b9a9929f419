// Package view builds this node's cluster.View. It combines the agreed State, the reports of this node and the others, and the assessment
// of their health. This node's own description, as JSON, is the entry that the other nodes read.
//
// Readers load one View from an atomic pointer and take no lock. Each node's last entry is kept in a file, so that it survives a restart.
//
// Start reading at Builder.Publish.
package view

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
)

// loadEvery is how often this machine's load is compared with the View. The other nodes' stats, which are the values that ordinary
// requests change, get into the View that often, too. A large cluster does both less often.
const loadEvery = 200 * time.Millisecond

// Agreement is what this node knows about the consensus: its leader, term and voters.
type Agreement struct {
	Leader cluster.NodeID // "" if none is known
	Term   uint64
	Quorum bool
	Voters []cluster.NodeID
	Apart  string // why this node takes no part in the consensus now; "" if it does
}

// Load is what changes all the time on a node.
type Load struct {
	Slots   cluster.Slots  // of the main engine
	Others  map[string]int // the busy slots of the other engines, by name
	Queue   int            // requests that wait at the node's gateway
	Leaving bool           // the node is about to stop
	Idle    bool           // no engine serves any request; only set for this node, since others report it through their state
}

func (l Load) equal(to Load) bool {
	sameCounts := l.Slots == to.Slots && l.Queue == to.Queue
	sameState := l.Leaving == to.Leaving && l.Idle == to.Idle
	return sameCounts && sameState && maps.Equal(l.Others, to.Others)
}

// Deps is what a Builder needs.
type Deps struct {
	Log *slog.Logger
	// Folder has a file for each node, with that node's last entry.
	Folder string
	// Agreed returns the replicated State, and the status of the consensus.
	Agreed func() (*cluster.State, Agreement)
	// Self returns a new description of this node. Its State is cluster.Removed if this node is no member any more.
	Self func() *cluster.Node
	// Load returns the load of this machine.
	Load func() Load
	// Judge returns a node's condition, the reason if it is suspect or dead, and when the node was last heard.
	Judge func(cluster.NodeID) (condition cluster.Condition, why cluster.Reason, lastHeard time.Time)
	// Risk estimates how likely a node is to fail soon, from 0 to 1.
	Risk func(*cluster.Node) float64
	// Mark adds what this node has found out about the nodes, such as which of them sleep. The first node is this one. It may be nil.
	Mark func([]*cluster.Node)
	// Ask returns the result of Tell on a peer.
	Ask func(ctx context.Context, peer, about cluster.NodeID) (Hearsay, error)
	// Published is called after each new View. urgent means that the other nodes must hear of a change before the next heartbeat.
	Published func(urgent bool)
}

// Builder builds a new View after each change. It is safe for concurrent use.
type Builder struct {
	deps     Deps
	view     atomic.Pointer[cluster.View]
	changed  chan struct{} // signals that the View is out of date
	saving   chan struct{} // signals that a node was added to unsaved
	learning chan struct{} // signals that the View has a member without an entry

	mu        sync.Mutex
	peers     map[cluster.NodeID]*peer
	unsaved   map[cluster.NodeID]bool // nodes whose files are out of date
	restarted map[cluster.NodeID]bool // nodes whose files can wait: see saveRestarted
	reached   reached                 // the peers that this node reaches; new ones are published in batches
	load      Load                    // of this machine, as published
	election  election
	entry     ownEntry
	newStats  bool // another node has reported stats that the View lacks

	learnUntil time.Time // when this node stops waiting for hearsay
}

// New returns a Builder with an empty View.
func New(deps Deps) *Builder {
	b := &Builder{
		deps:      deps,
		changed:   make(chan struct{}, 1),
		saving:    make(chan struct{}, 1),
		learning:  make(chan struct{}, 1),
		peers:     map[cluster.NodeID]*peer{},
		unsaved:   map[cluster.NodeID]bool{},
		restarted: map[cluster.NodeID]bool{},
		entry:     ownEntry{fields: fields{}},
	}
	b.view.Store(cluster.NewView("", time.Time{}, nil))
	return b
}

// View returns the newest View.
func (b *Builder) View() *cluster.View { return b.view.Load() }

// Entry returns what this node publishes about itself, and its version.
func (b *Builder) Entry() (version uint64, data []byte) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.entry.version, b.entry.data
}

// Changes returns the version of the entry, and what has changed in it after the version since. See ReceiveChanges.
func (b *Builder) Changes(since uint64) (version uint64, data []byte) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.entry.version, b.entry.fields.changes(since)
}

// Touch asks for a new View. It never blocks.
func (b *Builder) Touch() { periodic.Wake(b.changed) }

// Run publishes a new View after each Touch, and when a load or other stats have changed, until ctx ends.
func (b *Builder) Run(ctx context.Context) {
	var background sync.WaitGroup
	defer background.Wait()
	background.Go(func() { b.keepSaving(ctx) })
	background.Go(func() { b.keepLearning(ctx) })

	ticker := periodic.NewTicker(ctx, loadEvery)
	defer ticker.Stop()

	b.Publish()
	for {
		select {
		case <-ctx.Done():
			return
		case <-b.changed:
			b.Publish()
		case <-ticker.C:
			if b.tick() {
				b.Publish()
			}
		}
	}
}

// tick does the regular work, and reports whether a new View is due.
func (b *Builder) tick() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.saveRestarted()

	// Newly reached peers and this node's own stats may have been held back. Only a new View publishes them.
	v := b.View()
	nodes := len(v.Nodes)
	ownStatsDue := b.entry.heldBack && time.Since(b.entry.changedAt) >= statsDelay(nodes)
	if b.reached.waiting > 0 || ownStatsDue {
		return true
	}

	// No event marks the moment at which an election has taken too long.
	if v.Electing() && !b.election.isRunning() {
		return true
	}

	// The least time between two regular Views is 0 in a small cluster, and grows with the number of nodes.
	minInterval := (slowdownFactor(nodes) - 1) * 2 * loadEvery
	if time.Since(v.At) < minInterval {
		return false
	}
	return b.newStats || !b.load.equal(b.deps.Load())
}

// Publish builds the View of this moment.
func (b *Builder) Publish() {
	before, now, urgent := b.rebuild()
	b.deps.Published(urgent)

	for _, node := range now.Nodes {
		if node.ID == now.Self || !conditionChanged(before.Node(node.ID), node) {
			continue
		}
		b.logCondition(node)

		// The file of a dead node gets the time at which it was last heard.
		if node.Condition == cluster.Dead {
			b.mu.Lock()
			b.saveSoon(node.ID)
			b.mu.Unlock()
		}
	}
}

// conditionChanged compares a node in two Views. before is nil for a new node, which counts as changed only if it is dead.
func conditionChanged(before, now *cluster.Node) bool {
	if before == nil {
		return now.Condition == cluster.Dead
	}
	return before.Condition != now.Condition
}

func (b *Builder) logCondition(node *cluster.Node) {
	switch {
	case node.Condition != cluster.Dead:
		b.deps.Log.Info("a node's condition changed", "peer", node.Name, "condition", node.Condition, "why", node.Why)
	case node.Asleep:
		b.deps.Log.Info("node is asleep", "peer", node.Name)
	case node.Leaving:
		b.deps.Log.Info("node was stopped", "peer", node.Name)
	default:
		b.deps.Log.Warn("node is dead", "peer", node.Name, "why", node.Why)
	}
}

// rebuild replaces the View, and updates this node's entry. urgent is the value for Deps.Published.
func (b *Builder) rebuild() (before, now *cluster.View, urgent bool) {
	b.mu.Lock()
	defer b.mu.Unlock()

	// This View includes all changes so far, so a pending Touch needs no further one.
	select {
	case <-b.changed:
	default:
	}
	b.newStats = false

	state, agreement := b.deps.Agreed()
	self := b.describeSelf(state)
	self.Apart = agreement.Apart
	nodes := []*cluster.Node{self}
	if self.State != cluster.Removed {
		for _, m := range state.Sorted() {
			if m.ID != self.ID {
				nodes = append(nodes, b.describePeer(m))
			}
		}
	}
	if b.deps.Mark != nil {
		b.deps.Mark(nodes)
	}

	// The entry is taken at this point, because what is added to self below is not published in it.
	self.PeerAddrs = b.reached.update(nodes[1:], time.Now())
	urgent = b.entry.update(*self, statsDelay(len(nodes)))
	self.OtherEngines = withBusy(self.OtherEngines, b.load.Others)

	cluster.MarkDuplicateEngines(nodes)
	for _, node := range nodes {
		node.Leader = node.ID == agreement.Leader
		node.Role = cluster.Observer
		node.Risk = b.deps.Risk(node)
		if slices.Contains(agreement.Voters, node.ID) {
			node.Role = cluster.Voter
		}
	}

	now = b.View().Next(self.ID, time.Now(), nodes)
	now.ClusterID = state.ClusterID
	now.Leader = agreement.Leader
	now.Term = agreement.Term
	now.Voters = len(agreement.Voters)
	now.Apart = agreement.Apart
	isElecting := b.election.update(now)
	now.Quorum = agreement.Quorum || isElecting
	now.SetDesired(state.Models)
	b.noteUnknown(b.View(), now)

	before = b.view.Swap(now)
	return before, now, urgent
}

// describeSelf adds to the description of this machine what is agreed about it, and its load.
func (b *Builder) describeSelf(state *cluster.State) *cluster.Node {
	self := b.deps.Self()
	b.load = b.deps.Load()
	self.Slots = b.load.Slots
	self.Queue = b.load.Queue
	self.Condition = cluster.Alive
	self.LastSeen = time.Now().UTC()

	m, member := state.Members[self.ID]
	if member && m.Name != self.Name {
		self.DesiredName = self.Name
		self.Name = m.Name
	}

	if self.State == cluster.Removed {
		return self
	}
	switch {
	case !m.Draining:
		self.State = cluster.Active
	case b.load.Idle:
		self.State = cluster.Drained
	default:
		self.State = cluster.Draining
	}
	return self
}

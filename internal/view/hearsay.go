package view

import (
	"context"
	"encoding/json"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
)

// A new node has never met the members that are offline, and would tell clients that their models do not exist. So it asks its peers for
// the last entries of those members. It treats such hearsay like an entry that it has saved before a restart.

const (
	// learnFor is how long after its start or its join a node waits for hearsay.
	learnFor = 5 * time.Second
	// askAgainSoon is the pause between two peers during that time, and askAgainLater the pause afterwards.
	askAgainSoon  = 100 * time.Millisecond
	askAgainLater = 30 * time.Second
	// askTimeout is how long one peer may take for its replies.
	askTimeout = 2 * time.Second
)

// Hearsay is what one node tells another about a third.
type Hearsay struct {
	Entry   json.RawMessage `json:"entry"`
	At      time.Time       `json:"at"`      // when the third node was last heard
	Leaving bool            `json:"leaving"` // it has announced its stop
	Dead    bool            `json:"dead"`
}

// Tell returns what this node knows about another member. The error is cluster.ErrUnknownNode if it knows nothing.
func (b *Builder) Tell(id cluster.NodeID) (Hearsay, error) {
	node := b.View().Node(id)
	if node == nil || lacksEntry(node) {
		return Hearsay{}, cluster.ErrUnknownNode
	}

	b.mu.Lock()
	defer b.mu.Unlock()
	entry, err := json.Marshal(b.peer(id).lastEntry())
	return Hearsay{Entry: entry, At: node.LastSeen, Leaving: node.Leaving, Dead: node.Condition == cluster.Dead}, err
}

func lacksEntry(n *cluster.Node) bool { return n.Version == "" }

// isUnknown reports whether only other nodes can tell this one about a member.
func isUnknown(n *cluster.Node) bool { return lacksEntry(n) && n.Condition != cluster.Alive }

// noteUnknown asks keepLearning for the entries that a new View lacks, and sets the View's LearningUntil. The caller holds the lock.
func (b *Builder) noteUnknown(before, now *cluster.View) {
	if now.ClusterID != before.ClusterID {
		b.learnUntil = now.At.Add(learnFor)
	}
	if slices.ContainsFunc(now.Nodes, isUnknown) {
		now.LearningUntil = b.learnUntil
		periodic.Wake(b.learning)
	}
}

// keepLearning asks one peer after the other about unknown members, until ctx ends.
func (b *Builder) keepLearning(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-b.learning:
		}

		v := b.View()
		pause := askAgainLater
		if v.Learning() {
			pause = askAgainSoon
		}
		b.askAnyPeer(ctx, v)
		periodic.Sleep(ctx, pause)

		// The next View signals again if a member is still unknown.
		b.Touch()
	}
}

// askAnyPeer asks a random live peer about each unknown member.
func (b *Builder) askAnyPeer(ctx context.Context, v *cluster.View) {
	peers := slices.DeleteFunc(slices.Clone(v.Nodes), func(n *cluster.Node) bool { return n.ID == v.Self || !n.Punctual() })
	if len(peers) == 0 {
		return
	}
	asked := peers[rand.N(len(peers))]

	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	for _, n := range slices.DeleteFunc(slices.Clone(v.Nodes), func(n *cluster.Node) bool { return !isUnknown(n) }) {
		// After an error, the next round asks again.
		if hearsay, err := b.deps.Ask(ctx, asked.ID, n.ID); err == nil {
			b.learn(n.ID, hearsay)
		}
	}
}

// learn takes a peer's word about a member, unless the member's own entry has arrived meanwhile.
func (b *Builder) learn(id cluster.NodeID, hearsay Hearsay) {
	entry, ok := b.parse(id, hearsay.Entry)
	entry.Boot = 0

	b.mu.Lock()
	defer b.mu.Unlock()
	p := b.peer(id)
	if !ok || p.entry.Boot != 0 {
		return
	}

	p.entry = entry
	p.isHearsay = true
	p.isSaidDead = hearsay.Dead
	p.lastSeen = hearsay.At
	p.load.Leaving = hearsay.Leaving
	b.saveSoon(id)
	b.Touch()
}

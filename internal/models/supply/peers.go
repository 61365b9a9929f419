package supply

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
	"github.com/ollamamax/ollamamax/internal/models/exchange"
)

// This file finds the nodes that hold a blob, and copies it from them.

// holders are the peers that have a blob.
type holders struct {
	whole  []cluster.NodeID // they have all of it
	some   []cluster.NodeID // they have all of it or a part
	locked []cluster.NodeID // their engines have it, and must push it before anybody can get it
}

// Holders returns how many peers can provide a whole blob.
func (x *Supplier) Holders(digest string) int { return x.countWholeHolders(digest, nil) }

// countWholeHolders is like Holders, but leaves out the excluded peers.
func (x *Supplier) countWholeHolders(digest string, excluded map[cluster.NodeID]bool) int {
	peers := x.holders(digest, excluded)
	return len(peers.whole) + len(peers.locked)
}

// holders returns the live peers that have a blob, except the excluded ones.
func (x *Supplier) holders(digest string, excluded map[cluster.NodeID]bool) (peers holders) {
	for _, n := range x.deps.View().Nodes {
		if n.ID == x.deps.Self || n.Condition == cluster.Dead || excluded[n.ID] {
			continue
		}

		for _, b := range n.Blobs {
			if b.Digest != digest {
				continue
			}
			switch b.State {
			case cluster.BlobWhole:
				peers.whole = append(peers.whole, n.ID)
				peers.some = append(peers.some, n.ID)
			case cluster.BlobPartial:
				peers.some = append(peers.some, n.ID)
			case cluster.BlobLocked:
				peers.locked = append(peers.locked, n.ID)
			}
		}
	}
	return peers
}

// awaitHolder waits until a peer has the whole blob. It returns false if the deadline passes or ctx ends first.
func (x *Supplier) awaitHolder(ctx context.Context, digest string, excluded map[cluster.NodeID]bool, deadline time.Time) bool {
	for time.Now().Before(deadline) && periodic.Sleep(ctx, LookEvery) {
		if x.countWholeHolders(digest, excluded) > 0 {
			return true
		}
	}
	return false
}

// deadDownloader returns a dead node that was fetching a model and had some of the blob, or nil.
func (x *Supplier) deadDownloader(digest string) *cluster.Node {
	isBlob := func(b cluster.Blob) bool { return b.Digest == digest }
	for _, n := range x.deps.View().Nodes {
		if n.Condition == cluster.Dead && len(n.Fetches) > 0 && slices.ContainsFunc(n.Blobs, isBlob) {
			return n
		}
	}
	return nil
}

// copyFromPeers gets the missing pieces from all peers that have some, and returns how many bytes it has received.
func (x *Supplier) copyFromPeers(ctx context.Context, s *Supply) (received int64, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	p := s.partial
	s.startedEmpty = p.Missing() == p.Len()

	// A suspect is asked alone, so that the digest shows whether it is the one that sends corrupt data.
	banned := maps.Clone(s.bannedPeers)
	suspects := slices.Clone(s.suspects)
	sources := func() []cluster.NodeID {
		peers := x.holders(s.Blob.Digest, banned).some
		for _, id := range suspects {
			if slices.Contains(peers, id) {
				return []cluster.NodeID{id}
			}
		}
		return peers
	}
	t := x.deps.Exchange.Transfer(s.Blob.Digest, p, sources)
	x.mu.Lock()
	s.transfer = t
	s.download = nil
	x.mu.Unlock()

	// As soon as the first piece is stored, callers can begin to read the blob, and other nodes can fetch from this one.
	go func() {
		for changed := p.Changed(); p.Missing() == p.Len(); changed = p.Changed() {
			select {
			case <-changed:
			case <-ctx.Done():
				return
			}
		}
		x.signalReadable(s)
		x.deps.Changed()
	}()

	err = t.Run(ctx)
	if errors.Is(err, exchange.ErrNobody) && len(s.suspects) > 0 {
		// The first suspect delivers nothing, so the next one gets its turn.
		s.suspects = s.suspects[1:]
	}
	return t.Progress().Received, err
}

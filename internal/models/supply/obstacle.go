package supply

import (
	"errors"
	"slices"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/models/exchange"
)

// Obstacle is what keeps a blob from arriving. The zero value means that nothing does.
type Obstacle struct {
	State  cluster.CopyState // CopyWaiting if another node is doing its part, and CopyRetrying if something has gone wrong
	Reason string
}

// Retrying returns the obstacle for something that has gone wrong.
func Retrying(reason string) Obstacle { return Obstacle{State: cluster.CopyRetrying, Reason: reason} }

func waiting(reason string) Obstacle { return Obstacle{State: cluster.CopyWaiting, Reason: reason} }

// Obstacle explains why no bytes of a blob arrive. The caller must have seen that this is so. There is no obstacle for a blob that is
// complete, or that nobody is fetching.
func (x *Supplier) Obstacle(digest string) Obstacle {
	x.mu.Lock()
	s := x.supplies[digest]
	isComing := s != nil && s.partial != nil && !s.ended()
	if !isComing || s.partial.Missing() == 0 {
		x.mu.Unlock()
		return Obstacle{}
	}
	download := s.download
	failure := s.failure
	x.mu.Unlock()

	if download != nil {
		return Retrying(download.WhySilent())
	}
	if o := x.obstacleAtPeers(s); o != (Obstacle{}) {
		return o
	}

	// It is no failure that a peer which is still downloading has nothing new.
	if failure != nil && !errors.Is(failure, exchange.ErrNobody) {
		return Retrying(failure.Error())
	}
	if locked := x.holders(digest, nil).locked; len(locked) > 0 {
		return waiting("node " + x.deps.Peers.Name(locked[0]) + " is exporting a file from its Ollama")
	}
	return waiting("another node is downloading it")
}

// obstacleAtPeers says why the peers that have a whole blob do not send it. It returns the zero value if no peer has it.
func (x *Supplier) obstacleAtPeers(s *Supply) Obstacle {
	live := x.holders(s.Blob.Digest, nil)
	whole := live.whole
	for _, from := range x.Progress(s).Sources {
		if from.Failure == "" || !slices.Contains(whole, from.Node) {
			continue
		}
		if from.Busy {
			return waiting("node " + x.deps.Peers.Name(from.Node) + " is busy sending to other nodes")
		}
		return Retrying("node " + x.deps.Peers.Name(from.Node) + " sends no data: " + from.Failure)
	}
	if len(whole) > 0 {
		return Retrying("node " + x.deps.Peers.Name(whole[0]) + " sends no data")
	}

	// An offline node matters only if no other node can take its place.
	if len(live.some)+len(live.locked) > 0 {
		return Obstacle{}
	}
	isBlob := func(b cluster.Blob) bool { return b.Digest == s.Blob.Digest && b.State != cluster.BlobPartial }
	for _, n := range x.deps.View().Nodes {
		if n.Condition == cluster.Dead && slices.ContainsFunc(n.Blobs, isBlob) {
			return Retrying("node " + n.Name + " has the files, and is offline")
		}
	}
	return Obstacle{}
}

package supply

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
	"github.com/ollamamax/ollamamax/internal/mesh/peercall"
	"github.com/ollamamax/ollamamax/internal/models/blob"
	"github.com/ollamamax/ollamamax/internal/models/exchange"
	"github.com/ollamamax/ollamamax/internal/models/manifest"
	"github.com/ollamamax/ollamamax/internal/models/upstream"
)

// This file fetches a blob into the spool, the node's folder for blobs in transit. There are three sources, in order of preference:
//
//  1. Peers that can send all or a part of the blob: see tryPeers.
//  2. A peer that cannot read its engine's folder. Its blobs are called locked, and its engine must first push the blob into that peer's
//     spool: see tryPush.
//  3. The model's registry, if an Origin allows that. The leader grants a lease, so that only one node downloads the blob: see tryRegistry.

const (
	// LookEvery is how often this node looks for peers that have a blob.
	LookEvery = 250 * time.Millisecond
	// UntilTold is how long it may take until all nodes know who holds a new model.
	UntilTold = 2 * time.Second

	// giveUpAfter is how long attempts may fail without delivering a single byte.
	giveUpAfter = 5 * time.Minute
	// electionWait is how long this node waits for a leader before it asks the registry without a lease.
	electionWait = 2 * time.Second
	// peerReturnWait is how long this node waits for the peers that it was copying from to return, if the registry cannot replace them.
	peerReturnWait = time.Minute
)

// fetchState is what fetch remembers from one attempt to the next.
type fetchState struct {
	pushAskedAt      map[cluster.NodeID]time.Time // when each peer was last asked to have its engine push the blob
	failingSince     time.Time                    // when attempts began to fail without progress; zero if they do not
	sourcesLostAt    time.Time                    // when a transfer from peers last lost all its sources
	peersGaveNothing bool                         // in the last attempt, no peer delivered the missing pieces
}

// nextStep is what fetch does after an attempt.
type nextStep int

const (
	retryLater nextStep = iota // pause, and make another attempt
	verifyNow                  // all pieces have arrived from peers
	endFetch                   // return the attempt's error, which is nil after a success
)

// fetch gets a blob into the spool and verifies it. It chooses the source anew for each attempt.
func (x *Supplier) fetch(ctx context.Context, s *Supply) error {
	p, err := x.deps.Spool.Open(s.Blob.Digest, s.Blob.Size)
	if err != nil {
		return err
	}
	x.mu.Lock()
	s.partial = p
	x.mu.Unlock()
	x.takeOver(ctx, s)

	state := &fetchState{pushAskedAt: map[cluster.NodeID]time.Time{}}
	for {
		// If a complete blob is corrupt, Verify drops all its pieces, and the fetch starts over.
		if p.Missing() == 0 {
			if err := p.Verify(ctx); !errors.Is(err, blob.ErrWrong) {
				x.signalReadable(s)
				return err
			}
			x.banCorruptSource(s)
		}

		next, err := x.tryBestSource(ctx, s, state)
		switch next {
		case endFetch:
			return err
		case verifyNow:
			continue
		}

		x.mu.Lock()
		s.failure = err
		x.mu.Unlock()
		if err != nil {
			x.deps.Log.Debug("blob is not here yet", "blob", shortDigest(s.Blob.Digest), "err", err)
			if state.failingSince.IsZero() {
				state.failingSince = time.Now()
			}
			if time.Since(state.failingSince) > giveUpAfter {
				return fmt.Errorf("no node has sent a file of %s: check `ollamamax status` and try again (%w)", s.origin, err)
			}
		}

		if !periodic.Sleep(ctx, LookEvery) {
			return context.Cause(ctx)
		}
	}
}

// tryBestSource makes one attempt to get the blob. Peers that have just delivered nothing are skipped once.
func (x *Supplier) tryBestSource(ctx context.Context, s *Supply, state *fetchState) (nextStep, error) {
	peers := x.holders(s.Blob.Digest, s.bannedPeers)
	skipPeers := state.peersGaveNothing
	state.peersGaveNothing = false

	if len(peers.some) > 0 && !skipPeers {
		return x.tryPeers(ctx, s, state)
	}
	if len(peers.locked) > 0 {
		return retryLater, x.tryPush(ctx, s.Blob.Digest, peers.locked, state.pushAskedAt)
	}

	if !x.chooseOrigin(s) {
		return x.doWithoutRegistry(s, state)
	}

	// The leader grants no lease while a peer has the whole blob, so it must be told which peers cannot deliver it.
	excluded := maps.Clone(s.bannedPeers)
	if skipPeers {
		for _, id := range peers.whole {
			excluded[id] = true
		}
	}
	return x.tryRegistry(ctx, s, state, excluded)
}

// tryPeers runs one transfer from the peers, and records how it ended.
func (x *Supplier) tryPeers(ctx context.Context, s *Supply, state *fetchState) (nextStep, error) {
	received, err := x.copyFromPeers(ctx, s)
	if ctx.Err() != nil || errors.Is(err, blob.ErrWrite) {
		return endFetch, err
	}
	if err == nil {
		return verifyNow, nil
	}

	state.peersGaveNothing = errors.Is(err, exchange.ErrNobody)
	if errors.Is(err, exchange.ErrNoSources) {
		state.sourcesLostAt = time.Now()
	}
	if received > 0 {
		state.failingSince = time.Time{}
	}
	return retryLater, err
}

// tryRegistry asks for the lease, and downloads the blob if it is granted. The excluded peers do not count as holders of the blob.
func (x *Supplier) tryRegistry(ctx context.Context, s *Supply, state *fetchState, excluded map[cluster.NodeID]bool) (nextStep, error) {
	if err := x.recentCorruption(s); err != nil {
		return endFetch, err
	}
	if dead := x.deadDownloader(s.Blob.Digest); dead != nil {
		x.deps.Orphaned(s.Blob.Digest, dead)
	}

	// Without a leader, nobody can say whether another node is downloading the blob. After a short wait, this node goes ahead anyway.
	granted, err := x.askForLease(ctx, s.Blob.Digest, leaseRequest{Without: slices.Collect(maps.Keys(excluded))})
	waitedForElection := !state.failingSince.IsZero() && time.Since(state.failingSince) >= electionWait
	goesAhead := errors.Is(err, cluster.ErrNoQuorum) && waitedForElection

	next := retryLater
	if granted || goesAhead {
		next, err = x.tryDownload(ctx, s, state, excluded)
	} else {
		x.mu.Lock()
		s.download = nil
		x.mu.Unlock()
	}

	// Waiting for another node's download is no failure, and an outage of the registry has its own deadline.
	if err == nil {
		state.failingSince = time.Time{}
	}
	return next, err
}

// tryDownload downloads the blob from the registry. If that fails, it decides whether another attempt can help.
func (x *Supplier) tryDownload(ctx context.Context, s *Supply, state *fetchState, excluded map[cluster.NodeID]bool) (nextStep, error) {
	err := x.downloadWithLease(ctx, s)
	if err == nil || ctx.Err() != nil || errors.Is(err, blob.ErrWrite) {
		return endFetch, err
	}
	if errors.Is(err, errLeaseLost) {
		return retryLater, nil
	}

	// A peer may have reported the whole blob during the download.
	if x.countWholeHolders(s.Blob.Digest, excluded) > 0 {
		return retryLater, err
	}
	if errors.Is(err, upstream.ErrUnavailable) {
		if !x.waitOutOutage(ctx, s) {
			return endFetch, err
		}
		return retryLater, nil
	}

	// The registry cannot help, but a peer that was lost during a transfer may only be restarting.
	if x.awaitHolder(ctx, s.Blob.Digest, excluded, state.sourcesLostAt.Add(peerReturnWait)) {
		return retryLater, err
	}
	if !errors.Is(err, upstream.ErrNoModel) {
		return endFetch, err
	}

	// The registry does not have the blob. If the model is new, this node may not have heard yet which peer holds it.
	if time.Since(s.startedAt) < UntilTold {
		return retryLater, err
	}
	return endFetch, x.noSourceError(s)
}

// takeOver copies what this node's Ollama has downloaded of the blob in a pull that it did not finish.
func (x *Supplier) takeOver(ctx context.Context, s *Supply) {
	folder := x.deps.EngineFolder()
	if folder == "" {
		return
	}
	if err := s.partial.TakeOver(ctx, folder); err != nil {
		x.deps.Log.Debug("cannot use the engine's unfinished download; fetching the rest", "blob", shortDigest(s.Blob.Digest), "err", err)
	}
}

// noSourceError returns the error for a blob that neither a peer nor the registry has.
func (x *Supplier) noSourceError(s *Supply) error {
	why := x.whyNoPeer(s, "start a node that has the model, or pull it again")
	return cluster.Explained(upstream.ErrNoModel, fmt.Sprintf("a file of %s is missing at %s, and %s", s.origin, x.hostOf(s), why))
}

// whyNoPeer says why no peer has provided a blob. The advice is for the case that none has it.
func (x *Supplier) whyNoPeer(s *Supply, advice string) string {
	if len(s.bannedPeers) == 0 {
		return "no node can send it: " + advice
	}
	banned := slices.Min(slices.Collect(maps.Keys(s.bannedPeers)))
	return "it is corrupted on node " + x.deps.Peers.Name(banned) + ": pull or create the model again"
}

// hostOf returns the host of the registry that has the blob.
func (x *Supplier) hostOf(s *Supply) string { return x.deps.Upstream.Remote(s.origin).Host() }

func shortDigest(digest string) string { return digest[:min(12, len(digest))] }

// signalReadable signals to the waiting callers that the blob can be read while it arrives.
func (x *Supplier) signalReadable(s *Supply) { x.signal(s.coming) }

// signal closes a channel of a Supply, unless it is closed already.
func (x *Supplier) signal(c chan struct{}) {
	x.mu.Lock()
	defer x.mu.Unlock()
	select {
	case <-c:
	default:
		close(c)
	}
}

// banCorruptSource is called when a blob does not match its digest. If a single peer sent all of it, that peer is banned.
// Otherwise the senders become suspects, and each of them is asked alone next.
func (x *Supplier) banCorruptSource(s *Supply) {
	x.mu.Lock()
	s.refetched = true
	x.mu.Unlock()

	var from []cluster.NodeID
	if s.transfer != nil {
		for _, n := range s.transfer.Progress().Sources {
			if n.Bytes > 0 {
				from = append(from, n.Node)
			}
		}
	}

	if len(from) == 1 && s.startedEmpty {
		x.deps.Log.Warn("a node sent corrupted data for a blob; the blob will not be requested from it again",
			"peer", x.deps.Peers.Name(from[0]), "blob", shortDigest(s.Blob.Digest))
		x.mu.Lock()
		s.bannedPeers[from[0]] = true
		x.mu.Unlock()
		s.suspects = slices.DeleteFunc(s.suspects, func(id cluster.NodeID) bool { return id == from[0] })
		return
	}

	x.deps.Log.Warn("a blob arrived corrupted; retrying with one node at a time", "blob", shortDigest(s.Blob.Digest), "nodes", len(from))
	s.suspects = from
}

// downloadWithLease downloads the missing pieces and verifies the blob. It keeps renewing the lease meanwhile.
func (x *Supplier) downloadWithLease(ctx context.Context, s *Supply) (err error) {
	leased, cancel := context.WithCancelCause(ctx)
	var renewing sync.WaitGroup
	renewing.Go(func() { x.renewLease(leased, s.Blob.Digest, cancel) })
	defer func() {
		cancel(nil)
		renewing.Wait()
		x.mu.Lock()
		s.fromRegistry = false
		x.mu.Unlock()

		// After a success the lease is left to expire, so that nobody downloads the blob before all have heard who has it.
		if err != nil {
			x.giveLeaseBack(ctx, s.Blob.Digest)
		}
	}()

	x.mu.Lock()
	s.fromRegistry = true
	x.mu.Unlock()
	x.signal(s.downloading)
	x.deps.Changed()

	// If the blob is corrupt, a piece that was stored earlier may be the cause. The registry then gets a second try with the whole blob.
	hadPieces := s.partial.Missing() != s.partial.Len()
	err = x.download(leased, s)
	if errors.Is(err, blob.ErrWrong) && hadPieces {
		x.mu.Lock()
		s.refetched = true
		x.mu.Unlock()
		err = x.download(leased, s)
	}

	if errors.Is(err, blob.ErrWrong) {
		x.mu.Lock()
		x.corrupt[corruptBlob{s.Blob.Digest, s.origin}] = time.Now()
		x.mu.Unlock()
		return x.recentCorruption(s)
	}

	if err == nil {
		x.signalReadable(s)
		x.deps.Changed()
		return nil
	}
	if leased.Err() != nil {
		return context.Cause(leased)
	}
	return err
}

// corruptBlob is a blob that a registry has served with the wrong content.
type corruptBlob struct {
	digest string
	from   manifest.Name
}

// corruptBackoff is how long a registry is not asked again for a blob that it served corrupted.
const corruptBackoff = time.Hour

// recentCorruption returns an error if the registry has recently sent all of the blob with wrong content.
func (x *Supplier) recentCorruption(s *Supply) error {
	x.mu.Lock()
	defer x.mu.Unlock()

	maps.DeleteFunc(x.corrupt, func(_ corruptBlob, at time.Time) bool { return time.Since(at) > corruptBackoff })
	at, found := x.corrupt[corruptBlob{s.Blob.Digest, s.origin}]
	if !found {
		return nil
	}
	return cluster.Explained(blob.ErrWrong, fmt.Sprintf("%s sent a file of %s that does not match its digest: try again after %s",
		x.hostOf(s), s.origin, at.Add(corruptBackoff).Format(time.TimeOnly)))
}

// PushPath is the route that asks a node to have its engine push a blob into its spool. The blob's digest follows it.
const PushPath = "/internal/models/push/"

const (
	pushTimeout    = 20 * time.Minute // the engine may have to push 1 TB
	pushRetryDelay = 5 * time.Second  // the least time between two requests to the same peer
)

// tryPush asks one peer, the first that has not been asked recently, to have its engine push a blob into its spool. It returns when that
// is done. The next attempt can then fetch the blob from that peer.
func (x *Supplier) tryPush(ctx context.Context, digest string, peers []cluster.NodeID, asked map[cluster.NodeID]time.Time) error {
	for _, id := range peers {
		if at, wasAsked := asked[id]; wasAsked && time.Since(at) < pushRetryDelay {
			continue
		}

		asked[id] = time.Now()
		ctx, cancel := context.WithTimeout(ctx, pushTimeout)
		defer cancel()
		ctx, stop := peercall.WhileAlive(ctx, x.deps.View, id)
		defer stop()

		if err := x.deps.Peers.Call(ctx, id, http.MethodPost, PushPath+digest, nil, &peercall.Failure{}); err != nil {
			return err
		}
		x.deps.Refresh(ctx, id)
		return nil
	}
	return nil
}

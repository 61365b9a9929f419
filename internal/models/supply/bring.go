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

const (
	// LookEvery is how often this node looks for members that have a blob.
	LookEvery = 250 * time.Millisecond
	// UntilTold is how long it may take until all members know who holds a new model.
	UntilTold = 2 * time.Second

	giveUpAfter = 5 * time.Minute // of failures without a single byte
	// electedWithin is how long this node waits for a leader before it asks the registry without a lease.
	electedWithin = 2 * time.Second
	// returnsWithin is how long this node waits for the members that it was copying from, if the registry cannot replace them.
	returnsWithin = time.Minute
)

// bring gets a blob into the spool.
func (x *Supplier) bring(ctx context.Context, s *Supply) error {
	p, err := x.deps.Spool.Open(s.Blob.Digest, s.Blob.Size)
	if err != nil {
		return err
	}
	x.mu.Lock()
	s.partial = p
	x.mu.Unlock()
	x.takeOver(ctx, s)

	asked := map[cluster.NodeID]time.Time{} // nodes whose engines were to push the blob
	var failing time.Time                   // since when nothing has come
	var deserted time.Time                  // when a transfer last lost all its sources
	stuck := false                          // the members that have some of it gave nothing
	for {
		if p.Missing() == 0 {
			if err := p.Verify(ctx); !errors.Is(err, blob.ErrWrong) {
				x.comes(s)
				return err
			}
			x.blame(s)
		}
		have := x.holders(s.Blob.Digest, s.liars)
		switch {
		case len(have.some) > 0 && !stuck:
			var came int64
			came, err = x.fromMembers(ctx, s)
			stuck = errors.Is(err, exchange.ErrNobody)
			if ctx.Err() != nil || errors.Is(err, blob.ErrWrite) {
				return err
			}
			if err == nil {
				continue
			}
			if errors.Is(err, exchange.ErrNoSources) {
				deserted = time.Now()
			}
			if came > 0 {
				failing = time.Time{}
			}
		case len(have.locked) > 0:
			stuck = false
			err = x.askToPush(ctx, s.Blob.Digest, have.locked, asked)
		default:
			if err := x.cameWrong(s); err != nil {
				return err
			}
			if dead := x.deadDownloader(s.Blob.Digest); dead != nil {
				x.deps.Orphaned(s.Blob.Digest, dead)
			}
			without := maps.Clone(s.liars)
			if stuck {
				for _, id := range have.all {
					without[id] = true
				}
			}
			stuck = false
			var granted bool
			granted, err = x.askForLease(ctx, s.Blob.Digest, leaseRequest{Without: slices.Collect(maps.Keys(without))})
			if errors.Is(err, cluster.ErrNoQuorum) && !failing.IsZero() && time.Since(failing) >= electedWithin {
				granted = true // there is no leader to say whether another node is downloading it
			}
			if granted {
				err = x.fromRegistry(ctx, s)
				have := x.holders(s.Blob.Digest, without)
				switch {
				case err == nil, ctx.Err() != nil, errors.Is(err, blob.ErrWrite):
					return err
				case errors.Is(err, errLeaseLost):
					err = nil
				case len(have.all)+len(have.locked) > 0: // a member has meanwhile reported the whole blob
				case errors.Is(err, upstream.ErrUnavailable):
					if !x.waitOutOutage(ctx, s) {
						return err
					}
					err = nil
				case x.awaitHolder(ctx, s.Blob.Digest, without, deserted.Add(returnsWithin)): // for example, the source has only restarted
				case !errors.Is(err, upstream.ErrNoModel):
					return err
				case time.Since(s.since) >= UntilTold:
					return x.nobodyHas(s)
				}
			}
			if err == nil { // another node is downloading it, or the outage has its own deadline
				failing = time.Time{}
			}
		}
		if err != nil {
			x.deps.Log.Debug("blob is not here yet", "blob", short(s.Blob.Digest), "err", err)
			if failing.IsZero() {
				failing = time.Now()
			}
			if time.Since(failing) > giveUpAfter {
				return fmt.Errorf("no node has sent a file of %s: check `ollamamax status` and try again (%w)", s.origin, err)
			}
		}
		select {
		case <-time.After(LookEvery):
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// takeOver copies what this node's Ollama has downloaded of the blob in a pull that it did not finish.
func (x *Supplier) takeOver(ctx context.Context, s *Supply) {
	folder := x.deps.EngineFolder()
	if folder == "" {
		return
	}
	if err := s.partial.TakeOver(ctx, folder); err != nil {
		x.deps.Log.Debug("cannot use the engine's unfinished download; fetching the rest", "blob", short(s.Blob.Digest), "err", err)
	}
}

// nobodyHas returns the error for a blob that neither a member nor the registry has.
func (x *Supplier) nobodyHas(s *Supply) error {
	why := "no node can send it: start a node that has the model, or pull it again"
	if len(s.liars) > 0 {
		liar := slices.Min(slices.Collect(maps.Keys(s.liars)))
		why = "it is corrupted on node " + x.deps.Peers.Name(liar) + ": pull or create the model again"
	}
	return cluster.Explained(upstream.ErrNoModel, fmt.Sprintf("a file of %s is missing at %s, and %s", s.origin, x.hostOf(s), why))
}

// hostOf returns the host of the registry that has the blob.
func (x *Supplier) hostOf(s *Supply) string { return x.deps.Upstream.Remote(s.origin).Host() }

func short(digest string) string { return digest[:min(12, len(digest))] }

// comes signals to the waiting callers that the blob can be read while it arrives.
func (x *Supplier) comes(s *Supply) { x.signal(s.coming) }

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

// blame finds out which member sent wrong bytes. If several may have done it, each is asked alone next.
func (x *Supplier) blame(s *Supply) {
	x.mu.Lock()
	s.again = true
	x.mu.Unlock()
	var from []cluster.NodeID
	if s.transfer != nil {
		for _, n := range s.transfer.Progress().Sources {
			if n.Bytes > 0 {
				from = append(from, n.Node)
			}
		}
	}
	if len(from) == 1 && s.fromZero {
		x.deps.Log.Warn("a node sent corrupted data for a blob; the blob will not be requested from it again",
			"peer", x.deps.Peers.Name(from[0]), "blob", short(s.Blob.Digest))
		x.mu.Lock()
		s.liars[from[0]] = true
		x.mu.Unlock()
		s.suspects = slices.DeleteFunc(s.suspects, func(id cluster.NodeID) bool { return id == from[0] })
		return
	}
	x.deps.Log.Warn("a blob arrived corrupted; retrying with one node at a time", "blob", short(s.Blob.Digest), "nodes", len(from))
	s.suspects = from
}

// holders are the other members that have a blob.
type holders struct {
	all    []cluster.NodeID // they have all of it
	some   []cluster.NodeID // all of it or a part
	locked []cluster.NodeID // their engines have it, and must push it before anybody can get it
}

// Holders returns how many other members can give a whole blob.
func (x *Supplier) Holders(digest string) int {
	have := x.holders(digest, nil)
	return len(have.all) + len(have.locked)
}

func (x *Supplier) holders(digest string, without map[cluster.NodeID]bool) (have holders) {
	for _, n := range x.deps.View().Nodes {
		if n.ID == x.deps.Self || n.Condition == cluster.Dead || without[n.ID] {
			continue
		}
		for _, b := range n.Blobs {
			switch {
			case b.Digest != digest:
			case b.State == cluster.BlobWhole:
				have.all, have.some = append(have.all, n.ID), append(have.some, n.ID)
			case b.State == cluster.BlobPartial:
				have.some = append(have.some, n.ID)
			case b.State == cluster.BlobLocked:
				have.locked = append(have.locked, n.ID)
			}
		}
	}
	return have
}

// awaitHolder reports whether a member has the whole blob before a deadline.
func (x *Supplier) awaitHolder(ctx context.Context, digest string, without map[cluster.NodeID]bool, deadline time.Time) bool {
	for time.Now().Before(deadline) && periodic.Sleep(ctx, LookEvery) {
		if have := x.holders(digest, without); len(have.all)+len(have.locked) > 0 {
			return true
		}
	}
	return false
}

// deadDownloader returns a dead member that was fetching a model and had some of the blob, or nil.
func (x *Supplier) deadDownloader(digest string) *cluster.Node {
	isBlob := func(b cluster.Blob) bool { return b.Digest == digest }
	for _, n := range x.deps.View().Nodes {
		if n.Condition == cluster.Dead && len(n.Fetches) > 0 && slices.ContainsFunc(n.Blobs, isBlob) {
			return n
		}
	}
	return nil
}

// fromMembers gets the missing pieces from all members that have some, and returns how many bytes came.
func (x *Supplier) fromMembers(ctx context.Context, s *Supply) (came int64, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	p := s.partial
	s.fromZero = p.Missing() == p.Len()
	liars, suspects := maps.Clone(s.liars), slices.Clone(s.suspects)
	t := x.deps.Exchange.Transfer(s.Blob.Digest, p, func() []cluster.NodeID {
		some := x.holders(s.Blob.Digest, liars).some
		for _, id := range suspects {
			if slices.Contains(some, id) {
				return []cluster.NodeID{id}
			}
		}
		return some
	})
	x.mu.Lock()
	s.transfer = t
	x.mu.Unlock()
	go func() {
		for changed := p.Changed(); p.Missing() == p.Len(); changed = p.Changed() {
			select {
			case <-changed:
			case <-ctx.Done():
				return
			}
		}
		x.comes(s)
		x.deps.Changed() // other nodes can get these pieces already
	}()
	err = t.Run(ctx)
	if errors.Is(err, exchange.ErrNobody) && len(s.suspects) > 0 {
		s.suspects = s.suspects[1:]
	}
	return t.Progress().Received, err
}

// fromRegistry downloads the missing pieces.
func (x *Supplier) fromRegistry(ctx context.Context, s *Supply) (err error) {
	leased, cancel := context.WithCancelCause(ctx)
	var renewing sync.WaitGroup
	renewing.Go(func() { x.renewLease(leased, s.Blob.Digest, cancel) })
	defer func() {
		cancel(nil)
		renewing.Wait()
		x.mu.Lock()
		s.registry = false
		x.mu.Unlock()
		if err != nil { // after a success the lease is left to expire, so that nobody downloads the blob before all have heard who has it
			x.giveLeaseBack(ctx, s.Blob.Digest)
		}
	}()
	x.mu.Lock()
	s.registry = true
	x.mu.Unlock()
	x.signal(s.downloading)
	x.deps.Changed()
	all := s.partial.Missing() == s.partial.Len()
	if err = x.download(leased, s); errors.Is(err, blob.ErrWrong) && !all { // perhaps an earlier piece was wrong
		x.mu.Lock()
		s.again = true
		x.mu.Unlock()
		err = x.download(leased, s)
	}
	if errors.Is(err, blob.ErrWrong) {
		x.mu.Lock()
		x.wrong[wrongBlob{s.Blob.Digest, s.origin}] = time.Now()
		x.mu.Unlock()
		return x.cameWrong(s)
	}
	if err == nil {
		x.comes(s)
		x.deps.Changed()
		return nil
	}
	if leased.Err() != nil {
		return context.Cause(leased)
	}
	return err
}

// wrongBlob is a blob that a registry has served with the wrong content.
type wrongBlob struct {
	digest string
	from   manifest.Name
}

// wrongFor is how long a registry is not asked again for a blob that it served corrupted.
const wrongFor = time.Hour

// cameWrong returns an error if the registry has recently sent all of the blob with wrong content.
func (x *Supplier) cameWrong(s *Supply) error {
	x.mu.Lock()
	defer x.mu.Unlock()
	maps.DeleteFunc(x.wrong, func(_ wrongBlob, at time.Time) bool { return time.Since(at) > wrongFor })
	at, came := x.wrong[wrongBlob{s.Blob.Digest, s.origin}]
	if !came {
		return nil
	}
	return cluster.Explained(blob.ErrWrong, fmt.Sprintf("%s sent a file of %s that does not match its digest: try again after %s",
		x.hostOf(s), s.origin, at.Add(wrongFor).Format(time.TimeOnly)))
}

// PushPath is the route that asks a node to have its engine push a blob into its spool. The blob's digest follows it.
const PushPath = "/internal/models/push/"

const (
	pushTimeout = 20 * time.Minute // the engine may have to push 1 TB
	pushAgain   = 5 * time.Second  // after one that failed
)

// askToPush has the engine of a member push a blob into its node's spool, and returns when that is done.
func (x *Supplier) askToPush(ctx context.Context, digest string, members []cluster.NodeID, asked map[cluster.NodeID]time.Time) error {
	for _, id := range members {
		if at, was := asked[id]; was && time.Since(at) < pushAgain {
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

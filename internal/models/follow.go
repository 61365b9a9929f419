package models

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/progress"
	"github.com/ollamamax/ollamamax/internal/mesh/peercall"
)

// lostFor is how long a pull keeps trying when its nodes are unreachable, including any that the leader chooses instead.
const lostFor = time.Minute

// failure is why a pull has not brought a model to its nodes.
type failure struct {
	model string
	texts []string // of each node
	lost  int      // how many of the nodes cannot be reached: they may get the model still
	// stopped: a user has cancelled a fetch, or has deleted the model.
	stopped bool
	// elsewhere: the entry node got no replica, but other nodes did. That counts as success if its engine cannot pull either.
	elsewhere bool
}

// Error names each cause once, because the nodes that wait for one download fail alike.
func (f *failure) Error() string {
	haveSameCause := func(a, b string) bool {
		_, causeA, _ := strings.Cut(a, ": ")
		_, causeB, _ := strings.Cut(b, ": ")
		return causeA == causeB
	}
	return "pull " + f.model + ": " + strings.Join(slices.CompactFunc(slices.Clone(f.texts), haveSameCause), "; ")
}

// follower waits for the nodes that fetch a model.
type follower struct {
	*Models
	// onlyWatches: nobody waits for the model, so the leader alone decides whether this node goes on fetching it.
	onlyWatches bool
	// firstIsEnough: the wait ends when one node has the model, and the others get it in the background.
	firstIsEnough bool
}

// follow merges the progress of the nodes that fetch a model into that of one pull, and returns the final choice of nodes.
func (m follower) follow(
	ctx context.Context, request cluster.PlaceRequest, placed cluster.Placed, said *progress.Progress, to func([]byte) error,
) (last cluster.Placed, err error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	done := make(chan struct{})
	go func() {
		defer close(done)
		last, err = m.await(ctx, request, placed, said)
	}()
	if gone := said.Follow(ctx, done, to); gone != nil {
		cancel(gone)
		<-done
		return last, gone
	}
	return last, err
}

// await returns when the model is on the chosen nodes. If a node becomes unreachable, await switches to the nodes that
// the leader has chosen by then.
func (m follower) await(
	ctx context.Context, request cluster.PlaceRequest, placed cluster.Placed, said *progress.Progress,
) (cluster.Placed, error) {
	again := request // asks for nothing new, and fails if the cluster wants something else by now
	again.Place = cluster.Place{Model: request.Place.Model, Digest: request.Place.Digest, Seen: placed.Version}
	var lost time.Time // since when nodes have been lost without any progress
	for last := said.Count(); ; {
		begun := time.Now()
		failed := m.awaitNodes(ctx, request, placed, said)
		if failed == nil {
			return placed, nil
		}
		if failed.lost == 0 || failed.elsewhere || (request.Strict && failed.lost < len(failed.texts)) || ctx.Err() != nil {
			return placed, failed
		}
		heard := said.Count()
		if lost.IsZero() || heard > last || time.Since(begun) > lostFor { // a node that waits for its turn says nothing
			lost, last = time.Now(), heard
		} else if time.Since(lost) > lostFor {
			return placed, failed
		}
		if !sleep(ctx, time.Second) {
			return placed, context.Cause(ctx)
		}
		next, err := m.deps.Place(ctx, again)
		if err == nil {
			placed = next
		} else if !peercall.LeaderLost(err) {
			return placed, err
		}
	}
}

// awaitNodes waits until the chosen nodes have fetched the model.
func (m follower) awaitNodes(ctx context.Context, request cluster.PlaceRequest, placed cluster.Placed, said *progress.Progress) *failure {
	fetch := FetchRequest{Name: request.Place.Model, Digest: *request.Place.Digest, From: request.Manifest, Version: placed.Version}
	ctx, stopWaiting := context.WithCancel(ctx)
	defer stopWaiting()
	merged := newMerged(said)
	errs := make([]error, len(placed.Nodes))
	var running sync.WaitGroup
	for i, id := range placed.Nodes {
		running.Go(func() {
			to := func(record []byte) error { merged.say(id, record); return nil }
			switch {
			case m.needsNoFetch(id, request):
			case id == m.deps.Self && !m.onlyWatches: // this needs no leader
				errs[i] = m.Fetch(ctx, fetch, to)
			default:
				errs[i] = m.deps.FetchOn(ctx, id, fetch, to)
			}
			if errs[i] != nil {
				merged.forget(id)
			} else if m.firstIsEnough {
				stopWaiting()
			}
		})
	}
	running.Wait()
	if m.firstIsEnough && slices.Contains(errs, nil) {
		return nil
	}

	failed, failedHere := &failure{model: fetch.Name}, false
	for i, err := range errs {
		if id := placed.Nodes[i]; err != nil {
			failed.texts = append(failed.texts, fmt.Sprintf("node %s: %v", m.nameOf(id), err))
			failed.stopped = failed.stopped || errors.Is(err, cluster.ErrChanged)
			failedHere = failedHere || id == request.Asked
			if (id != m.deps.Self || m.onlyWatches) && peercall.LeaderLost(err) {
				failed.lost++
			}
		}
	}
	own, here := m.heldHere(cluster.CanonicalModel(fetch.Name))
	old := request.Asked == m.deps.Self && here && own.Digest != fetch.Digest // the name still means another model on this machine
	enough := !request.Strict && !old && len(failed.texts) < len(errs)
	switch {
	case len(failed.texts) == 0, enough && !failedHere:
		return nil
	case enough:
		failed.elsewhere = true
	}
	return failed
}

// needsNoFetch reports whether a node already has the requested model. A variant is enough, except on the entry node.
func (m follower) needsNoFetch(id cluster.NodeID, request cluster.PlaceRequest) bool {
	if own, here := m.heldHere(cluster.CanonicalModel(request.Place.Model)); here && id == request.Asked && m.deps.Files == nil {
		return own.Digest == *request.Place.Digest
	}
	return m.deps.View().Holds(id, request.Place.Model, *request.Place.Digest)
}

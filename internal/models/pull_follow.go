package models

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
	"github.com/ollamamax/ollamamax/internal/lib/progress"
	"github.com/ollamamax/ollamamax/internal/mesh/peercall"
)

// unreachableTimeout is how long a pull keeps trying when its nodes are unreachable, including any that the leader chooses instead.
const unreachableTimeout = time.Minute

// follower waits for the nodes that fetch a model.
type follower struct {
	*Models
	// onlyWatches is set if no client waits for the model. The leader alone then decides whether this node goes on fetching it.
	onlyWatches bool
	// firstIsEnough ends the wait when one node has the model. The others get it in the background.
	firstIsEnough bool
}

// follow merges the progress of the nodes that fetch a model into that of one pull, and returns the final choice of nodes.
func (m follower) follow(
	ctx context.Context, request cluster.PlaceRequest, placed cluster.Placed, feed *progress.Progress, to func([]byte) error,
) (last cluster.Placed, err error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)

	done := make(chan struct{})
	go func() {
		defer close(done)
		last, err = m.await(ctx, request, placed, feed)
	}()

	if clientErr := feed.Follow(ctx, done, to); clientErr != nil {
		cancel(clientErr)
		<-done
		return last, clientErr
	}
	return last, err
}

// await returns when the model is on the chosen nodes. If a node becomes unreachable, await switches to the nodes that
// the leader has chosen by then.
func (m follower) await(
	ctx context.Context, request cluster.PlaceRequest, placed cluster.Placed, feed *progress.Progress,
) (cluster.Placed, error) {
	// The query only reads the leader's current choice. It changes nothing, and fails if the desired state has changed.
	query := request
	query.Place = cluster.Place{Model: request.Place.Model, Digest: request.Place.Digest, Seen: placed.Version}

	var stalledSince time.Time
	recordsBefore := feed.Count()
	for {
		begun := time.Now()
		failed := m.awaitNodes(ctx, request, placed, feed)
		if failed == nil {
			return placed, nil
		}

		// Only unreachable nodes are worth a retry. A strict request needs all its nodes, so any other error ends it.
		// If the entry node has failed and others got the model, the caller decides what happens next.
		strictHasFailed := request.Strict && failed.unreachable < len(failed.nodes)
		mayRetry := failed.unreachable > 0 && !failed.othersGotIt && !strictHasFailed
		if !mayRetry || ctx.Err() != nil {
			return placed, failed
		}

		// Give up when the retries make no progress. A long attempt counts as progress, because a queued fetch sends no records.
		records := feed.Count()
		madeProgress := records > recordsBefore || time.Since(begun) > unreachableTimeout
		if stalledSince.IsZero() || madeProgress {
			stalledSince = time.Now()
			recordsBefore = records
		} else if time.Since(stalledSince) > unreachableTimeout {
			return placed, failed
		}

		if !periodic.Sleep(ctx, time.Second) {
			return placed, context.Cause(ctx)
		}
		next, err := m.deps.Place(ctx, query)
		if err == nil {
			placed = next
		} else if !peercall.LeaderLost(err) {
			return placed, err
		}
	}
}

// awaitNodes has the chosen nodes fetch the model side by side, and waits for them. It returns nil if the pull has succeeded.
func (m follower) awaitNodes(ctx context.Context, request cluster.PlaceRequest, placed cluster.Placed, feed *progress.Progress) *pullError {
	fetch := FetchRequest{Name: request.Place.Model, Digest: *request.Place.Digest, From: request.Manifest, Version: placed.Version}
	ctx, stopWaiting := context.WithCancel(ctx)
	defer stopWaiting()

	combined := newMergedProgress(feed)
	errs := make([]error, len(placed.Nodes))
	var running sync.WaitGroup
	for i, id := range placed.Nodes {
		running.Go(func() {
			if !m.hasModel(id, request) {
				errs[i] = m.fetchOnNode(ctx, id, fetch, func(record []byte) error {
					combined.add(id, record)
					return nil
				})
			}

			if errs[i] != nil {
				combined.forget(id)
			} else if m.firstIsEnough {
				stopWaiting()
			}
		})
	}
	running.Wait()

	if m.firstIsEnough && slices.Contains(errs, nil) {
		return nil
	}
	return m.summarize(request, placed.Nodes, errs)
}

// fetchOnNode has one node fetch the model, and waits for it.
func (m follower) fetchOnNode(ctx context.Context, id cluster.NodeID, fetch FetchRequest, to func(record []byte) error) error {
	if m.asksLeader(id) {
		return m.deps.FetchOn(ctx, id, fetch, to)
	}
	return m.Fetch(ctx, fetch, to)
}

// asksLeader reports whether a node's fetch goes through the leader. This node needs no leader to fetch for a client that waits.
func (m follower) asksLeader(id cluster.NodeID) bool {
	return id != m.deps.Self || m.onlyWatches
}

// hasModel reports whether the node id already has the requested model, or a variant of it in another format.
func (m follower) hasModel(id cluster.NodeID, request cluster.PlaceRequest) bool {
	// The entry node is the one that runs this pull. If its Ollama has a model of that name, only the exact version counts.
	isOwnOllama := id == request.EntryNode && !m.hasLlamaServer()
	own, hasOwn := m.localModel(cluster.CanonicalModel(request.Place.Model))
	if isOwnOllama && hasOwn {
		return own.Digest == *request.Place.Digest
	}

	return m.deps.View().Holds(id, request.Place.Model, *request.Place.Digest)
}

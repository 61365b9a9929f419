package models

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
	"github.com/ollamamax/ollamamax/internal/lib/progress"
)

// Evacuate copies each of the held models from a node to one other node, and returns when the new replicas are complete. It reports
// progress as Pull does. The cluster keeps these replicas, whatever happens to the node.
//
// A model that cannot be copied does not hold back the others, because the user may choose to go on without it. The error names all such
// models, and has the reason of the first.
func (m *Models) Evacuate(ctx context.Context, from cluster.NodeID, held []cluster.Model, to func(record []byte) error) error {
	var firstErr error
	var failed []string
	for _, model := range held {
		err := m.evacuate(ctx, from, model, to)
		if err == nil {
			continue
		}
		if ctx.Err() != nil || len(held) == 1 {
			return err
		}

		// The remaining copies may take long, so the client learns each reason at once.
		if clientErr := to(statusRecord(err.Error())); clientErr != nil {
			return clientErr
		}
		firstErr = cmp.Or(firstErr, err)
		failed = append(failed, model.Name)
	}

	if len(failed) > 1 {
		return fmt.Errorf("%w; also not copied: %s", firstErr, strings.Join(failed[1:], ", "))
	}
	return firstErr
}

func (m *Models) evacuate(ctx context.Context, from cluster.NodeID, model cluster.Model, to func(record []byte) error) error {
	desired, isDesired := m.deps.State().DesiredModel(model.Name)
	switch {
	case model.Digest == "":
		return fmt.Errorf("replicate %s: the engine on %s cannot export models", model.Name, m.nameOf(from))
	case isDesired && !m.deps.View().SameModel(model.Name, model.Digest, desired.Digest):
		return fmt.Errorf(
			"replicate %s: other nodes have a different model with that name: give this one a new name with `ollama cp` on %s",
			model.Name, m.nameOf(from))
	}

	// One replica must be on another node. While the evacuated node is active, its own replica counts too, so two are needed.
	replicas := cluster.Replicas(1)
	if node := m.deps.View().Node(from); node != nil && node.State == cluster.Active {
		replicas = 2
	}
	if isDesired && (desired.Replicas == cluster.EveryNode || desired.Replicas > replicas) {
		replicas = desired.Replicas
	}

	if err := to(statusRecord("replicating " + model.Name)); err != nil {
		return err
	}

	request := cluster.PlaceRequest{
		// The source is ignored if the model has one. It passes to a new replica when the node leaves the cluster.
		Place: cluster.Place{
			Model:    model.Name,
			Digest:   &model.Digest,
			Replicas: &replicas,
			Made:     !isDesired,
			Source:   &from,
			Stays:    new(true),
			Counted:  true,
		},
		Size: model.Size,
		// Strict makes a shortfall an error. More than two replicas are the model's own setting, which the evacuation need not reach.
		Strict:   replicas == 1 || replicas == 2,
		Awake:    true,
		Manifest: from,
	}

	// No pull has resolved the digest of another variant.
	if model.Digest != desired.Digest {
		request.Place.Resolved = new(false)
	}

	// If only the evacuated node was allowed to have the model, an empty list now allows every node.
	isOtherNode := func(id cluster.NodeID) bool { return id != from }
	if isDesired && len(desired.Nodes) > 0 && !slices.ContainsFunc(desired.Nodes, isOtherNode) {
		request.Place.Nodes = &[]cluster.NodeID{}
	}

	placed, err := m.deps.Place(ctx, request)

	// A split model that fits on no other node stays split, and needs another head node.
	fitsNowhere := errors.Is(err, cluster.ErrContradiction) || errors.Is(err, cluster.ErrTooLarge)
	if desired.Split && fitsNowhere {
		for _, head := range otherHeads(m.deps.View(), from) {
			request.Place = cluster.Place{
				Model:   model.Name,
				Digest:  &model.Digest,
				Nodes:   &[]cluster.NodeID{head.ID},
				Split:   &desired.Split,
				OrWhole: desired.OrWhole,
				Seen:    desired.Version,
			}
			placed, err = m.deps.Place(ctx, request)
			if !errors.Is(err, cluster.ErrContradiction) {
				break
			}
		}
	}
	if err != nil {
		return fmt.Errorf("replicate %s: %w", model.Name, err)
	}

	// Wait for the chosen nodes, and make sure that the model has really reached another one.
	placed, err = m.awaitCopies(ctx, request, placed, to)
	if err != nil {
		return err
	}
	isOtherHolder := func(id cluster.NodeID) bool { return id != from && m.deps.View().Holds(id, model.Name, model.Digest) }
	if !slices.ContainsFunc(placed.Nodes, isOtherHolder) {
		return fmt.Errorf("replicate %s: no other node received it", model.Name)
	}
	return nil
}

// awaitCopies waits until the chosen nodes have a model, and returns the final choice of nodes.
func (m *Models) awaitCopies(
	ctx context.Context, request cluster.PlaceRequest, placed cluster.Placed, to func(record []byte) error,
) (cluster.Placed, error) {
	feed := progress.New()
	watching, stopWatching := context.WithCancel(ctx)
	var watcher sync.WaitGroup
	watcher.Go(func() { m.reportWaitingCopies(watching, request.Place.Model, feed) })

	placed, err := follower{Models: m}.follow(ctx, request, placed, feed, to)
	stopWatching()
	watcher.Wait()

	// The user has not pulled anything, so the error must not say so.
	if failed, ok := errors.AsType[*pullError](err); ok {
		first := failed.nodes[0]
		err = fmt.Errorf("replicate %s to %s: %s", request.Place.Model, first.name, first.cause)
	}
	return placed, err
}

// reportWaitingCopies adds a record for each copy that waits for its turn or for its node, until ctx ends. The receiving node sends the
// records about every other state itself.
func (m *Models) reportWaitingCopies(ctx context.Context, model string, feed *progress.Progress) {
	for periodic.Sleep(ctx, 5*time.Second) {
		for _, c := range m.deps.View().Copies(model) {
			if c.State == cluster.CopyWaiting {
				feed.Add(statusRecord(c.Describe()))
			}
		}
	}
}

// otherHeads returns the other nodes that have an Ollama, the one with the most memory first.
func otherHeads(view *cluster.View, except cluster.NodeID) []*cluster.Node {
	return slices.DeleteFunc(view.ByMemory(), func(n *cluster.Node) bool {
		isOllama := n.Engine.Can().Stores
		return n.ID == except || !isOllama
	})
}

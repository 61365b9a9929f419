package models

import (
	"context"
	"errors"
	"io"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/models/blob"
	"github.com/ollamamax/ollamamax/internal/models/manifest"
	"github.com/ollamamax/ollamamax/internal/models/supply"
)

// This file has the first step of a repair, which brings blobs into the spool.

// inSpool reports whether all of a blob lies in the spool.
func (m *Models) inSpool(b manifest.Blob) bool {
	partial, err := m.spool.Get(b.Digest)
	return err == nil && partial.Missing() == 0
}

// originsForRepair returns the models under whose names a repair looks for a bad blob, in order. requested is the model that a user wants
// repaired, or "". Only then may every name go to its registry, since a user may have copied a model to a name that no registry knows.
func (m *Models) originsForRepair(plan repairPlan, b manifest.Blob, requested string) []supply.Origin {
	var pulled, named, others []supply.Origin
	for _, affected := range plan.names {
		if !m.usesAnyBlob(affected.Digest, map[string]bool{b.Digest: true}) {
			continue
		}

		// The desired state has the name as it was pulled, which also says whether the registry has TLS.
		text := affected.Name
		if desired, ok := m.deps.State().DesiredModel(affected.Name); ok && desired.Digest == affected.Digest {
			text = desired.Name
		}
		name, err := manifest.ParseName(text)
		if err != nil {
			continue
		}

		isResolved := m.isResolved(affected.Name, affected.Digest)
		origin := supply.Origin{Name: name, MayAskRegistry: func() bool { return isResolved || requested != "" }}
		switch {
		case isResolved:
			pulled = append(pulled, origin)
		case cluster.CanonicalModel(affected.Name) == cluster.CanonicalModel(requested):
			named = append(named, origin)
		default:
			others = append(others, origin)
		}
	}
	return slices.Concat(pulled, named, others)
}

// fetchIntactBlob downloads an intact copy of a bad blob into the spool, under the first of its origins that works.
func (m *Models) fetchIntactBlob(ctx context.Context, b manifest.Blob, origins []supply.Origin) error {
	var errs []error
	for _, origin := range origins {
		s, done := m.supplier.Get(b, origin)
		err := m.awaitIntactBlob(ctx, s)
		done()

		if err == nil || ctx.Err() != nil {
			return err
		}
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}

// awaitIntactBlob returns when the download for a repair has ended. If it stands still meanwhile, the node reports why.
func (m *Models) awaitIntactBlob(ctx context.Context, s *supply.Supply) error {
	report := func(obstacle supply.Obstacle) {
		m.mu.Lock()
		m.repairs.obstacle = obstacle
		m.mu.Unlock()
		m.publishSoon()
	}
	defer report(supply.Obstacle{})

	var watch stallWatch
	for {
		select {
		case <-s.Done():
			return s.Err()
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-time.After(watchEvery):
			report(watch.observe(s.Blob.Size-m.spool.Received(s.Blob.Digest), m.supplier.Obstacle(s.Blob.Digest)))
		}
	}
}

// copyToSpool copies a blob of the engine's into the spool.
func (m *Models) copyToSpool(ctx context.Context, b manifest.Blob) error {
	partial, err := m.spool.Open(b.Digest, b.Size)
	if err != nil {
		return err
	}

	if partial.Missing() > 0 {
		file, err := m.stock.Open(b.Digest)
		if err != nil {
			return err
		}
		defer file.Close()

		from := io.NewSectionReader(file, 0, file.Size())
		for i := range partial.Len() {
			if ctx.Err() != nil {
				return context.Cause(ctx)
			}
			if err := partial.Fill(i, from); err != nil {
				return err
			}
		}
	}

	err = partial.Verify(ctx)
	if errors.Is(err, blob.ErrWrong) {
		m.stock.SetDamaged(b.Digest, err)
	}
	return err
}

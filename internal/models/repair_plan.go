package models

import (
	"slices"
	"strings"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/models/manifest"
	"github.com/ollamamax/ollamamax/internal/models/supply"
)

// repairPlan lists the names and blobs that the repair of a damaged blob affects.
type repairPlan struct {
	names []FetchRequest  // the models that use a bad blob, sorted by name
	bad   []manifest.Blob // their damaged or missing blobs
	good  []manifest.Blob // their intact blobs that no other model uses, so that the engine deletes them too
}

// planRepair finds the names and blobs that the repair of a damaged blob affects.
func (m *Models) planRepair(digest string) repairPlan {
	listed, _ := m.deps.EngineModels()
	bad := m.relatedBadBlobs(listed, digest)

	var plan repairPlan
	usedByOthers := map[string]bool{}
	for _, model := range listed {
		if m.usesAnyBlob(model.Digest, bad) {
			plan.names = append(plan.names, FetchRequest{Name: model.Name, Digest: model.Digest})
			continue
		}
		for _, b := range m.blobsOf(model.Digest) {
			usedByOthers[b.Digest] = true
		}
	}
	slices.SortFunc(plan.names, func(a, b FetchRequest) int { return strings.Compare(a.Name, b.Name) })

	seen := map[string]bool{}
	for _, name := range plan.names {
		for _, b := range m.blobsOf(name.Digest) {
			if seen[b.Digest] {
				continue
			}
			seen[b.Digest] = true

			if bad[b.Digest] {
				plan.bad = append(plan.bad, b)
			} else if !usedByOthers[b.Digest] {
				plan.good = append(plan.good, b)
			}
		}
	}
	return plan
}

// relatedBadBlobs returns a damaged blob, and all damaged or missing ones that must be repaired with it. The models that use it may have
// other bad blobs, which affect further models, so the search repeats until it finds no more.
func (m *Models) relatedBadBlobs(listed []cluster.Model, digest string) map[string]bool {
	damaged := m.stock.Damaged()
	bad := map[string]bool{digest: true}
	for {
		countBefore := len(bad)
		for _, held := range listed {
			if !m.usesAnyBlob(held.Digest, bad) {
				continue
			}

			model, _ := m.stock.Model(held.Digest)
			for _, missing := range m.stock.Missing(model.Manifest) {
				bad[missing] = true
			}
			for _, b := range model.Blobs {
				if damaged[b.Digest] {
					bad[b.Digest] = true
				}
			}
		}

		if len(bad) == countBefore {
			return bad
		}
	}
}

func (m *Models) blobsOf(modelDigest string) []manifest.Blob {
	model, _ := m.stock.Model(modelDigest)
	return model.Blobs
}

func (m *Models) usesAnyBlob(modelDigest string, blobs map[string]bool) bool {
	return slices.ContainsFunc(m.blobsOf(modelDigest), func(b manifest.Blob) bool { return blobs[b.Digest] })
}

// isReplaceable reports whether intact copies of the bad blobs are available: from members or, for a pulled model,
// perhaps from the registry.
func (m *Models) isReplaceable(plan repairPlan) bool {
	hasNoCopy := func(b manifest.Blob) bool {
		mayBeInRegistry := slices.ContainsFunc(m.originsForRepair(plan, b, ""), func(o supply.Origin) bool { return o.MayAskRegistry() })
		return !mayBeInRegistry && m.supplier.Holders(b.Digest) == 0 && !m.inSpool(b)
	}
	return !slices.ContainsFunc(plan.bad, hasNoCopy)
}

// hasVariants reports whether one of the names stands for several variants of a model.
func (m *Models) hasVariants(plan repairPlan) bool {
	return slices.ContainsFunc(plan.names, func(affected FetchRequest) bool { return m.isCombined(affected.Name) })
}

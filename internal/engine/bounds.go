package engine

import (
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/plaintext"
)

// These limit what an engine can put into a Status, because the Status is sent to all other nodes.
const (
	maxDescription = 16 << 10 // bytes of a model's description; a larger one is replaced by a short one
	maxDigest      = 128      // bytes
	maxRemoteHost  = 256      // bytes, in a short description
	maxSlots       = 4096
	maxAddedModels = 1000 // of an engine that is not the node's main one
)

// bound enforces the limits on a new Status, and records in LeftOut which models it has removed.
func (e *Engine) bound(s *Status) {
	s.Engine.Version, s.Slots = plaintext.Cut(s.Engine.Version, maxVersion), boundedSlots(s.Slots)
	bad := func(m cluster.Model) bool { return !usable(m.Name, m.Digest) }
	if first, listed := slices.IndexFunc(s.Models, bad), len(s.Models); first >= 0 {
		name := plaintext.Cut(s.Models[first].Name, 60)
		s.Models = slices.DeleteFunc(s.Models, bad)
		s.Engine.LeftOut = fmt.Sprintf(
			"%d of its models cannot be used, such as %q: a name must be 1 to %d bytes long, without control characters",
			listed-len(s.Models), name, plaintext.MaxLine)
	}
	s.Loaded = slices.DeleteFunc(s.Loaded, func(l cluster.Loaded) bool { return !usable(l.Name, l.Digest) })
	if listed := len(s.Models); e.deps.Name != "" && listed > maxAddedModels {
		keepFirstModels(s)
		s.Engine.LeftOut = fmt.Sprintf("it lists %d models, and only %d of them are used: configure it to list fewer",
			listed, maxAddedModels)
	}
	for i := range s.Models {
		m := &s.Models[i]
		m.Size, m.Slots, m.Runner = max(m.Size, 0), boundedSlots(m.Slots), plaintext.Cut(m.Runner, maxVersion)
		if len(m.V1) > maxDescription {
			m.V1 = describeShortly(map[string]any{"id": m.Name, "object": "model", "created": 0, "owned_by": "unknown"})
		}
		if len(m.Tags) > maxDescription {
			short := shortRecord(m.Name, m.Digest, m.Size, "modified_at", m.ModifiedAt)
			if host := m.RemoteHost(); host != "" {
				short["remote_host"] = plaintext.Cut(host, maxRemoteHost)
			}
			m.Tags = describeShortly(short)
		}
	}
	for i, l := range s.Loaded {
		if len(l.PS) > maxDescription {
			s.Loaded[i].PS = describeShortly(shortRecord(l.Name, l.Digest, l.Size, "expires_at", l.ExpiresAt))
		}
	}
}

// usable reports whether a model's name and digest are safe to pass on and to show.
func usable(name, digest string) bool {
	return cluster.CanonicalModel(name) != "" && plaintext.Line(name) == name && len(digest) <= maxDigest
}

// keepFirstModels reduces the list to maxAddedModels models, and prefers the loaded ones.
func keepFirstModels(s *Status) {
	s.Loaded = slices.Clone(s.Loaded[:min(len(s.Loaded), maxAddedModels)])
	loaded := map[string]bool{}
	for _, l := range s.Loaded {
		loaded[l.Name] = true
	}
	var first, rest []cluster.Model
	for _, m := range s.Models {
		if loaded[m.Name] {
			first = append(first, m)
		} else {
			rest = append(rest, m)
		}
	}
	s.Models = slices.Clone(append(first, rest...)[:maxAddedModels])
}

func boundedSlots(slots int) int { return min(max(slots, 0), maxSlots) }

// shortRecord returns an element of /api/tags or /api/ps.
func shortRecord(name, digest string, size int64, timeField string, at time.Time) map[string]any {
	return map[string]any{"name": name, "model": name, "digest": digest, "size": size, timeField: at, "details": struct{}{}}
}

func describeShortly(fields map[string]any) json.RawMessage {
	data, _ := json.Marshal(fields) // texts, numbers and checked times always marshal
	return data
}

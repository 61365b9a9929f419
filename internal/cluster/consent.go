package cluster

import (
	"slices"
	"time"
)

// Consent allows the desired version to replace one replica whose origin protects it. It expires as soon as somebody pulls or creates
// the model there again, because that changes the replica's time.
type Consent struct {
	Node       NodeID    `json:"node"`
	Digest     string    `json:"digest"`
	ModifiedAt time.Time `json:"modified_at"`
}

// ConsentTo returns the Consent for a replica as it is now.
func ConsentTo(node NodeID, m Model) Consent {
	return Consent{Node: node, Digest: m.ModelDigest(), ModifiedAt: m.ModifiedAt.UTC()}
}

func (c Consent) equal(other Consent) bool {
	return c.Node == other.Node && c.Digest == other.Digest && c.ModifiedAt.Equal(other.ModifiedAt)
}

// HasConsent reports whether a user has confirmed that the desired version replaces this replica.
func (d Desired) HasConsent(node NodeID, m Model) bool {
	return slices.ContainsFunc(d.Replaces, ConsentTo(node, m).equal)
}

// Replacement returns the change that the desired version makes to a replica of another version.
func (d Desired) Replacement() Change {
	if d.Made {
		return ReplaceByCreate
	}
	return ReplaceByUpdate
}

// MayReplace reports whether the desired version may take the place of a replica, because of its origin or of a Consent.
func (d Desired) MayReplace(node NodeID, m Model) bool {
	return m.Origin().Allows(d.Replacement()) || d.HasConsent(node, m)
}

// YieldsTo reports whether a model that somebody creates through another node may take the place of a replica. Of the originals, only one
// that the same creator has made does, and only if they did not choose its node.
func (m Model) YieldsTo(creator Creator) bool {
	if m.Origin() == CreatedHere && m.Creator.Node == "" {
		return m.Creator.Is(creator)
	}
	if m.Origin() == CreatedForPeer {
		// Releases up to 0.7.0 did not record the creator.
		isUnknown := m.Creator == Creator{}
		return (isUnknown && creator.Node != "") || m.Creator.Is(creator)
	}
	return m.Origin().Allows(ReplaceByCreate)
}

func validConsents(all []Consent) bool {
	isInvalid := func(c Consent) bool { return !validID(string(c.Node)) || !validDigest(c.Digest) }
	return len(all) <= maxNodeList && !slices.ContainsFunc(all, isInvalid)
}

package cluster

import (
	"slices"
	"time"
)

// Consent allows an update to replace one replica that a user added. It expires as soon as that user pulls or creates the model again,
// because that changes the replica's time.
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

// HasConsent reports whether an operator has confirmed that the desired version replaces this replica.
func (d Desired) HasConsent(node NodeID, m Model) bool {
	return slices.ContainsFunc(d.Replaces, ConsentTo(node, m).equal)
}

// MayReplace reports whether the desired version may take the place of a replica: the cluster manages it, or an operator has confirmed
// it. An original follows its registry, but not a model that somebody has created under its name.
func (d Desired) MayReplace(node NodeID, m Model) bool {
	isProtected := m.AddedByUser() || (m.Original && d.Made)
	return !isProtected || d.HasConsent(node, m)
}

// AddedByUser reports whether a replica may be a user's work: it did not come through the cluster, or it is the original of a model that
// a user created.
func (m Model) AddedByUser() bool { return !m.Placed || m.Made }

// IsOriginal reports whether a replica is on the machine where it was created, or where it was without the cluster, even if it has been
// updated since.
func (m Model) IsOriginal() bool { return m.AddedByUser() || m.Original }

// IsUsersWork is stricter than AddedByUser: a created model counts only on the node where the user asked for it. Creating a model of the
// same name on another node does not replace such a replica.
func (m Model) IsUsersWork() bool { return !m.Placed || (m.Made && m.Asked) }

// YieldsTo reports whether a model that somebody creates through another node may take the place of a replica. Of the originals, only one
// that the same creator has made through another node does.
func (m Model) YieldsTo(creator Creator) bool {
	if wasForwarded := m.Made && !m.Asked; wasForwarded {
		// Releases up to 0.7.0 did not record the creator.
		return m.Creator == Creator{} || m.Creator.Is(creator)
	}
	return !m.IsOriginal()
}

func validConsents(all []Consent) bool {
	isInvalid := func(c Consent) bool { return !validID(string(c.Node)) || !validDigest(c.Digest) }
	return len(all) <= maxNodeList && !slices.ContainsFunc(all, isInvalid)
}

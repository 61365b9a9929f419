package cluster

import (
	"cmp"
	"encoding/binary"
	"hash/fnv"
	"io"
	"slices"
)

// maxDone is how many commands the State remembers: as many as a proposer can miss while it repeats its own.
const maxDone = 512

// did reports whether the State contains the effect of the command.
func (s *State) did(id string) bool {
	return slices.ContainsFunc(s.Done, func(d Done) bool { return d.ID == id })
}

// remember notes that the command made this State, which the caller must own.
func (s *State) remember(id string) {
	if len(s.Done) >= maxDone {
		s.Forgotten = s.Done[0].Version
		s.Done = s.Done[1:]
	}
	s.Done = append(slices.Clip(s.Done), Done{ID: id, Version: s.Version}) // Clip: earlier States share the array
	h := fnv.New64a()
	_ = binary.Write(h, binary.BigEndian, s.Chain)
	_, _ = io.WriteString(h, id) // a hash returns no error
	s.Chain = h.Sum64()
}

// Position identifies a State, and distinguishes it from every State with a different history.
type Position struct {
	Incarnation uint64 `json:"incarnation"`
	Version     uint64 `json:"version"`
	Chain       uint64 `json:"chain"`
	Last        Done   `json:"last"` // older versions' commands may have changed the State since then
}

// Position returns the State's position.
func (s *State) Position() Position {
	p := Position{Incarnation: s.Incarnation, Version: s.Version, Chain: s.Chain}
	if len(s.Done) > 0 {
		p.Last = s.Done[len(s.Done)-1]
	}
	return p
}

// After reports whether the State at the position is newer than the one at the other position.
func (p Position) After(other Position) bool {
	return cmp.Or(cmp.Compare(p.Incarnation, other.Incarnation), cmp.Compare(p.Version, other.Version)) > 0
}

// Follows reports whether the State descends from the one at the position, as far as it remembers. It is false if the State lacks changes
// that the other one has.
func (s *State) Follows(p Position) bool {
	switch {
	case p.Incarnation != s.Incarnation:
		return p.Incarnation < s.Incarnation
	case p.Version >= s.Version:
		return p.Version == s.Version && p.Chain == s.Chain
	}
	return p.Last.Version <= s.Forgotten || s.did(p.Last.ID)
}

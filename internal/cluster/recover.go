package cluster

import "math/rand/v2"

// versionsOfAnIncarnation is more than any cluster uses before its recovery.
const versionsOfAnIncarnation = 1 << 32

// NextIncarnation draws an incarnation that is greater than both the State's and heard, the greatest one that its node has heard of. From
// the highest bits to the lowest, it consists of the number of recoveries, the lower half of the State's version, and a random number. So
// if two nodes are recovered separately, the one with more changes wins.
func (s *State) NextIncarnation(heard uint64) uint64 {
	return (max(s.Incarnation, heard)>>44+1)<<44 | s.Version%versionsOfAnIncarnation<<12 | rand.Uint64N(1<<12)
}

// Recovered returns the State with which one node continues if a majority of the voters is lost. Its version is greater than all versions
// that the lost nodes can have.
func (s *State) Recovered(incarnation uint64) *State {
	n := *s
	n.Incarnation = incarnation
	n.Version += versionsOfAnIncarnation
	return &n
}

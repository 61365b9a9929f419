package parity

import "github.com/ollamamax/ollamamax/internal/clustertest/exemption"

// excuses has an exemption for each violation that one play has excused. They are counted only when the play has ended, because
// neither a spoiled play nor one that shortens a failure counts.
type excuses []*exemption.Exemption

// excused returns condition, and notes the exemption if it is true. Call it only after a violation was found.
func (x *excuses) excused(e *exemption.Exemption, condition bool) bool {
	if condition {
		*x = append(*x, e)
	}
	return condition
}

func (x *excuses) count() {
	for _, e := range *x {
		e.Applies(true)
	}
}

// lastTry wraps a condition that is polled, so that only the excuses of its last call remain.
func (x *excuses) lastTry(holds func() bool) func() bool {
	before := len(*x)
	return func() bool {
		*x = (*x)[:before]
		return holds()
	}
}

// allowance is a number of loads that an exemption excuses.
type allowance struct {
	exemption *exemption.Exemption
	loads     int
}

// excuseLoads uses allowances in their order until no surplus of loads is left, and returns the rest of it.
func (x *excuses) excuseLoads(surplus int, allowances ...allowance) int {
	for _, a := range allowances {
		if surplus > 0 && x.excused(a.exemption, a.loads > 0) {
			surplus -= a.loads
		}
	}
	return surplus
}

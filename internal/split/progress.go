package split

import (
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/ollamamax/ollamamax/internal/engine"
)

const (
	// slowShare is the share of the planned speed below which a response is reported as slow.
	slowShare = 1. / 3
	// enoughTokens is the fewest tokens that a response must have for its speed to count.
	enoughTokens = 16
)

// progress follows how the parts of a running plan work.
type progress struct {
	*group
	plan  Plan
	loans []Loan

	counting sync.Mutex
	waited   []time.Duration // for each part, until the end of the last response
}

// elsewhere tells the engine how much the lenders have worked. See engine.Deps.
func (p *progress) elsewhere() (work float64, gpus bool) {
	v := p.deps.View()
	gpus = v.SelfNode().Accelerated()
	for i, l := range p.loans {
		n := v.Node(p.plan.Parts[i].Lender)
		work, gpus = work+float64(l.Work()), gpus || (n != nil && n.Accelerated())
	}
	return work, gpus
}

// noteResponse adds a note to the model's description if a response was far slower than planned, and names the machine that took the
// time. It changes nothing else.
func (p *progress) noteResponse(a engine.Response) {
	waited := p.waitedSince()
	if a.Tokens < enoughTokens || a.Took <= 0 {
		return
	}
	note := ""
	if speed := float64(a.Tokens) / a.Took.Seconds(); speed*max(a.Together, 1) < slowShare*p.plan.Speed {
		note = p.nameOf(p.deps.View().Self) + " is busy or swapping"
		if longest := slices.Max(waited); longest > a.Took/time.Duration(len(waited)+1) {
			note = p.nameOf(p.plan.Parts[slices.Index(waited, longest)].Lender) + " is busy, swapping or on a slow network"
		}
		note = fmt.Sprintf("; the last response reached only %s tokens/s, probably because %s", formatSpeed(speed), note)
	}
	p.mu.Lock()
	p.now.note = note
	p.mu.Unlock()
	p.deps.Changed()
}

// waitedSince returns how long the head node has waited for each part since the last call.
func (p *progress) waitedSince() (more []time.Duration) {
	p.counting.Lock()
	defer p.counting.Unlock()
	for i, l := range p.loans {
		total, _ := l.Waited()
		more, p.waited[i] = append(more, total-p.waited[i]), total
	}
	return more
}

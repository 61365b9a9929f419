package schedule

import (
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// fewHolders is the number of holders up to which a request always looks at all of them.
const fewHolders = 4

// leaseIfQuick returns a slot of an engine that has the model loaded, if that would complete the answer before another one could
// even load the model. Otherwise it returns nil. So the many short requests of a large cluster need no estimate for each holder.
// Once they add up to the time of a load, one looks at all holders, so that these earn credit.
func (s *Scheduler) leaseIfQuick(r *cluster.Claim, tried []cluster.EngineID, now time.Time) *cluster.Lease {
	ordinary := r.Infers && !r.Loads && r.Waits() && len(tried) == 0
	if !ordinary || len(s.queue.waiters) > 0 || s.settings.Load().Policy != Soonest || len(s.deps.View().Holders(r.Key())) <= fewHolders {
		return nil
	}
	round, m := s.newRound(now), s.model(r.Key())
	if m.cost.gap*m.expectedTokens(r) >= guessLoad {
		return nil
	}
	round.onlyLoaded = true
	offers, _ := s.offers(round, r, nil)
	o := s.choose(round, r, now, offers)
	good := o != nil && o.free && o.warm && o.rank == topRank && o.ejectedFor == 0 && m.mayFit(o, r)
	if !good || o.total()*float64(1+m.unseen) >= guessLoad {
		return nil
	}
	m.unseen++
	lease := s.newLease(round, o, r)
	lease.Why.Able = lease.Why.Holders // nothing is known against the others
	return lease
}

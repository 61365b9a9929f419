package storm_test

import (
	"net/http"

	"github.com/ollamamax/ollamamax/internal/api"
)

// tally is what a client has used.
type tally struct{ requests, prompt, output int }

func (t *tally) add(other tally) {
	*t = tally{t.requests + other.requests, t.prompt + other.prompt, t.output + other.output}
}

func (t tally) exceeds(other tally) bool {
	return t.requests > other.requests || t.prompt > other.prompt || t.output > other.output
}

func (t tally) isBetween(least, most tally) bool { return !least.exceeds(t) && !t.exceeds(most) }

// checkUsage requires that each request was booked once, with the counts that its client got.
func (s *storm) checkUsage() {
	var list api.UsageList
	if err := s.operate(0, http.MethodGet, "/api/v1/usage", nil, &list); err != nil || len(list.Missing) > 0 {
		s.t.Errorf("get the usage: %v; missing: %v", err, list.Missing)
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, c := range s.clients {
		var booked tally
		for _, u := range list.Usage {
			if u.Key == c.key.ID {
				booked.add(tally{int(u.Requests), int(u.PromptTokens), int(u.OutputTokens)})
			}
		}

		least, most := s.totalCost(c, withLosses)
		if !booked.isBetween(least, most) {
			s.t.Errorf("client %d has the usage %+v, which is not between %+v and %+v", c.index, booked, least, most)
		} else {
			usageLostWithNode.Applies(!booked.isBetween(s.totalCost(c, withoutLosses)))
		}
	}
}

// leeway says whether a node may have lost the usage that it has booked.
type leeway bool

const (
	withLosses    leeway = true
	withoutLosses leeway = false
)

func (s *storm) totalCost(c *client, allowed leeway) (least, most tally) {
	for _, x := range s.exchanges {
		if x.client == c {
			low, high := s.cost(x, allowed)
			least.add(low)
			most.add(high)
		}
	}
	return least, most
}

// cost returns the least and the most that may be booked for a request. They are equal for most complete responses.
func (s *storm) cost(x *exchange, allowed leeway) (least, most tally) {
	const estimatedCall = 10 // tokens
	most = tally{1, len(x.request.body()), max(x.limit, s.plan.model.length) + max(x.calls, 1)*estimatedCall}
	got, _ := x.read(x.request) // checkResponses reports the error
	if !got.succeeded() {
		return tally{}, most
	}
	least = tally{requests: 1}

	// A response without counts is booked with an estimate.
	if !s.leavesCountsOut(x, got) && x.err == nil {
		least = tally{1, got.prompt, got.output}
		most = least
	}
	if allowed == withLosses && !x.began.After(x.entry.forgotten) {
		least = tally{}
	}
	return least, most
}

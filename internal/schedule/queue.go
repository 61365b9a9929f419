package schedule

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"math/bits"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// Queue configures the queue of requests that wait for a slot.
type Queue struct {
	// Max is the maximum number of queued requests on one entry node. Beyond it, the newest request of the caller with the
	// most requests is rejected. With the default, gateway.body_budget_bytes also limits their memory. Default 10000.
	Max int `yaml:"max"`
	// Wait is the maximum time that a request spends in the queue. Default 0: as long as its client waits.
	Wait time.Duration `yaml:"wait"`
}

// DefaultQueue returns the defaults.
func DefaultQueue() Queue { return Queue{Max: 10_000} }

// Validate returns an error for the operator if the configuration is invalid.
func (q Queue) Validate() error {
	if q.Max < 0 || q.Wait < 0 {
		return fmt.Errorf(
			"gateway.queue.max is %d and wait is %v: max must be a number of requests, and wait a duration, or 0 for no limit",
			q.Max, q.Wait)
	}
	return nil
}

// queue holds the waiting requests, sorted by tag. The lowest tag goes first. The order is fair between callers:
// start-time fair queueing (Goyal, Vin and Cheng, 1996), counted in tokens.
//
// A request's tag is the virtual time at which it should start: the cost of its caller's earlier requests, but not less
// than the queue's virtual time. So a caller gains nothing by being idle, and a caller with few requests waits for at
// most one request of each other caller.
//
// The cost is the expected number of tokens divided by the weight of the priority. After the response, the real number of
// tokens corrects it. A low priority also raises the tag, and a high priority lowers it.
type queue struct {
	waiters     []*waiter
	perKind     map[kind]int // number of waiters
	overhead    int64        // the sum of the waiters' Overhead
	accounts    map[account]*balance
	sweepAt     int     // number of accounts at which unused ones are deleted
	virtualTime float64 // the tokens that a caller would have received if it had always been waiting
	nextOrder   uint64
}

// account identifies the requests of one caller with one priority.
type account struct {
	caller   string
	priority cluster.Priority
}

// balance is the state of an account.
type balance struct {
	paidUntil float64 // virtual time after all requests of the account
	waiting   int
}

// waiter is a waiting request.
type waiter struct {
	r           *cluster.Claim
	tried       []cluster.EngineID
	kind        kind
	tag         float64
	order       uint64 // decides between equal tags
	since       time.Time
	nobodySince time.Time // time since which no node can serve the request, now or soon; the zero time if one can
	waking      waking
	granted     chan grant
}

// grant ends a wait with a lease or an error.
type grant struct {
	lease *cluster.Lease
	err   error
}

// kind is equal for requests that the same nodes can serve.
type kind struct {
	model          string
	path           string
	digest         string
	length         int // grows as the prompt doubles: long prompts wait for other nodes than short ones
	fallbackPolicy cluster.FallbackPolicy
	rest           string // labels and tried nodes
}

func kindOf(r *cluster.Claim, tried []cluster.EngineID) kind {
	k := kind{
		model:          r.Key(),
		path:           r.Path,
		digest:         r.Digest,
		length:         bits.Len(uint(r.Tokens(1) / cluster.UsualContext)),
		fallbackPolicy: r.FallbackPolicy,
	}
	if len(r.Labels)+len(tried) > 0 {
		k.rest = fmt.Sprint(r.Labels, tried)
	}
	return k
}

func compareTurns(a, b *waiter) int {
	return cmp.Or(cmp.Compare(a.tag, b.tag), cmp.Compare(a.order, b.order))
}

// add puts a request into the queue.
func (q *queue) add(w *waiter) {
	a := q.account(w.r)
	start := max(q.virtualTime, a.paidUntil)
	cost := tokenCost(w.r)
	share := priorityWeight(w.r.Priority)
	switch {
	case w.r.GoesFirst():
		w.tag = -2
	case w.r.Purpose == cluster.ForRetry:
		// A retry goes before the rest, because it has had its turn once.
		w.tag = -1
	case w.r.Returns:
		// A request that a node has refused keeps its place.
		w.tag = w.r.Turn
	default:
		// The tag is start itself for the normal priority, whose share is 1.
		w.tag = start + cost/share - cost
		a.paidUntil = start + cost/share
	}

	w.order = q.nextOrder
	q.nextOrder++
	w.r.Turn = w.tag
	w.r.Queued = cmp.Or(w.r.Queued, w.since)

	a.waiting++
	q.perKind[w.kind]++
	q.overhead += w.r.Overhead
	i, _ := slices.BinarySearchFunc(q.waiters, w, compareTurns)
	q.waiters = slices.Insert(q.waiters, i, w)
}

// account returns the state of the request's account. Before it creates one, it may delete those that are no longer needed.
func (q *queue) account(r *cluster.Claim) *balance {
	key := account{r.Caller, r.Priority}
	a := q.accounts[key]
	if a == nil {
		if len(q.accounts) >= max(q.sweepAt, manyAccounts) {
			isSettled := func(_ account, a *balance) bool { return a.waiting == 0 && a.paidUntil <= q.virtualTime }
			maps.DeleteFunc(q.accounts, isSettled)
			q.sweepAt = 2 * len(q.accounts)
		}
		a = &balance{}
		q.accounts[key] = a
	}
	return a
}

// manyAccounts is the number of accounts above which their exact number hardly matters.
const manyAccounts = 64

// serve removes a request that has got a slot, and advances the virtual time.
func (q *queue) serve(w *waiter) {
	firstOfKind := slices.IndexFunc(q.waiters, func(other *waiter) bool { return other.kind == w.kind })
	first := q.waiters[firstOfKind].tag
	active := q.activeAccounts()
	q.remove(w)

	// A new caller starts at the virtual time, as if it had already got as much as the waiting callers on average.
	// Otherwise a stream of new callers would block the older ones for ever.
	q.virtualTime = max(q.virtualTime, first) + tokenCost(w.r)/float64(active+1)
}

// activeAccounts returns the number of accounts with waiting requests. If there are more accounts than manyAccounts, it returns that
// number instead of counting.
func (q *queue) activeAccounts() (active int) {
	if len(q.accounts) > manyAccounts {
		return manyAccounts
	}
	for _, a := range q.accounts {
		if a.waiting > 0 {
			active++
		}
	}
	return active
}

// drop removes a request that did not get a slot. It returns false if the request is no longer in the queue.
func (q *queue) drop(w *waiter) bool {
	removed := q.remove(w)
	if !removed {
		return false
	}

	// Refund the cost, so that the caller's next request is not delayed.
	a := q.accounts[account{w.r.Caller, w.r.Priority}]
	wasCharged := !w.r.HasHadTurn() && !w.r.Returns
	if a != nil && wasCharged {
		a.paidUntil = max(q.virtualTime, a.paidUntil-tokenCost(w.r)/priorityWeight(w.r.Priority))
	}
	return true
}

// remove takes a request out of the queue, and reports whether it was there.
func (q *queue) remove(w *waiter) bool {
	i, found := slices.BinarySearchFunc(q.waiters, w, compareTurns)
	if !found {
		return false
	}

	q.waiters = slices.Delete(q.waiters, i, i+1)
	q.accounts[account{w.r.Caller, w.r.Priority}].waiting--
	q.overhead -= w.r.Overhead
	q.perKind[w.kind]--
	if q.perKind[w.kind] == 0 {
		delete(q.perKind, w.kind)
	}

	// With nobody waiting, all callers are equal again.
	if len(q.waiters) == 0 {
		clear(q.accounts)
	}
	return true
}

// correctCost replaces the expected cost of a request by the real one.
func (q *queue) correctCost(r *cluster.Claim, outcome cluster.Outcome) {
	a := q.accounts[account{r.Caller, r.Priority}]
	comesAgain := outcome.Result == cluster.TooLong
	tokensUnknown := outcome.Result == cluster.Answered && outcome.OutputTokens == 0
	if a == nil || comesAgain || tokensUnknown {
		return
	}

	used := float64(outcome.PromptTokens + outcome.OutputTokens)
	a.paidUntil = max(q.virtualTime, a.paidUntil+(used-tokenCost(r))/priorityWeight(r.Priority))
}

// newestOfHeaviest returns the newest request of the caller whose waiting requests have the greatest total weight. It ignores
// requests that were sent once already. It returns nil if no caller has more than the given one, whose total includes extra.
func (q *queue) newestOfHeaviest(caller string, extra int64, weigh func(*waiter) int64) (newest *waiter) {
	sums := map[string]int64{caller: extra}
	for _, w := range q.waiters {
		if !w.r.HasHadTurn() {
			sums[w.r.Caller] += weigh(w)
		}
	}

	heaviest := caller
	for name, sum := range sums {
		// The given caller wins a tie. Among the others the name decides, so that the order of the map does not.
		winsTie := heaviest != caller && name < heaviest
		if sum > sums[heaviest] || (sum == sums[heaviest] && winsTie) {
			heaviest = name
		}
	}
	if heaviest == caller {
		return nil
	}

	for _, w := range q.waiters {
		counts := w.r.Caller == heaviest && !w.r.HasHadTurn() && weigh(w) > 0
		if counts && (newest == nil || w.order > newest.order) {
			newest = w
		}
	}
	return newest
}

// tokenCost estimates the tokens of a request's prompt and response.
func tokenCost(r *cluster.Claim) float64 {
	output := guessOutput
	if r.MaxTokens > 0 {
		output = float64(min(r.MaxTokens, maxEstimatedOutput))
	}
	return float64(r.PromptBytes)/guessBytes + output
}

// maxEstimatedOutput bounds the expected tokens of a response, because clients often set their limit far too high.
const maxEstimatedOutput = 2048

// priorityWeight returns a priority's share of the slots: 4 if it is high, and a quarter if it is low.
func priorityWeight(p cluster.Priority) float64 {
	switch {
	case p > cluster.Normal:
		return 4
	case p < cluster.Normal:
		return 0.25
	}
	return 1
}

// queueTime estimates the least time that a request will wait if it gets no slot now. It is 0 if no speed is known. w is the request's
// place in the queue, and nil stands for the end. sure says that the speeds of all engines are measured, and that no other engine is
// expected soon.
func (s *Scheduler) queueTime(r *cluster.Claim, tried []cluster.EngineID, w *waiter) (wait time.Duration, sure bool) {
	round, bids, later := s.evaluate(r, tried, time.Now())
	m := s.model(r.Key())
	measured := keepBids(bids, func(b *bid) bool {
		// This test must come first, because an engine that lacks the model has no stats.
		if !b.warm {
			return false
		}
		speedIsMeasured := b.stats.tokenGap > 0 && !b.stats.servedAt.IsZero()
		return speedIsMeasured && m.responseTokens > 0
	})
	if len(measured) == 0 {
		return 0, false
	}

	// The wait is the time until the first slot is free, plus the time that all engines together need for the requests ahead.
	tokensPerSecond := 0.0
	firstFree := math.Inf(1)
	for _, b := range measured {
		tokensPerSecond += float64(max(b.limit, 1)) / b.stats.tokenGap
		for _, a := range b.state.running {
			if a.stats == b.stats {
				remaining := m.expectedTokens(a.r)*b.stats.tokenGap - round.now.Sub(a.sentAt).Seconds()
				firstFree = min(firstFree, remaining)
			}
		}
		if b.stats.busy < b.limit {
			// The other slots hold requests of other gateways, which may end at any moment.
			firstFree = 0
		}
	}

	tokensAhead := 0.0
	for _, ahead := range s.queue.waiters {
		if ahead == w {
			break
		}
		if ahead.r.Key() == r.Key() {
			tokensAhead += m.expectedTokens(ahead.r)
		}
	}

	later = later || slices.ContainsFunc(round.sleepers, func(r cluster.Replica) bool { return r.Node.Wakeable() })
	wait = duration(max(firstFree, 0) + tokensAhead/tokensPerSecond)
	sure = !later && len(measured) == len(bids)
	return wait, sure
}

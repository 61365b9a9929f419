package gateway

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// A background job is a request with low priority, which is paused when a higher priority needs its engine. So that such jobs do not
// starve, the time that they lose to pauses is a debt owed to their caller, and letting them work repays it.

// errPaused ends the attempt of a background job that yields to a higher priority.
var errPaused = errors.New("it was paused for a request of higher priority")

const (
	// debtLimit is how much time a caller's jobs may have lost to pauses. Beyond it, they are not paused until they have made up for it.
	debtLimit = time.Minute
	// maxDebt caps the debt. It can exceed debtLimit, because a job may have to wait for a long response that is already running.
	maxDebt = 10 * time.Minute
	// repayRate is how many seconds of that debt a second of work repays. So the jobs keep at least a fifth of the engine's time.
	repayRate = 4
	// silentDelay, plus a quarter of its working time, is the most that pauses may delay a client that gets no keep-alives.
	silentDelay = 20 * time.Second
	// minPause is the time for which a job must be able to wait, or else it is not paused.
	minPause = 5 * time.Second
	// maxDebtors bounds the table of debts. Beyond it, all are forgotten.
	maxDebtors = 1000
)

// debts has the time that each caller's jobs have lost to pauses, and have not made up for.
type debts struct {
	mu       sync.Mutex
	byCaller map[string]time.Duration
}

func (d *debts) of(caller string) time.Duration {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.byCaller[caller]
}

func (d *debts) add(caller string, change time.Duration) {
	d.mu.Lock()
	defer d.mu.Unlock()

	debt := min(d.byCaller[caller]+change, maxDebt)
	if debt <= 0 {
		delete(d.byCaller, caller)
		return
	}

	if d.byCaller == nil || len(d.byCaller) >= maxDebtors {
		d.byCaller = map[string]time.Duration{}
	}
	d.byCaller[caller] = debt
}

// pauseCost says what a response would lose if it were paused now.
type pauseCost uint8

const (
	cannotPause     pauseCost = iota
	repeatsPrompt             // the engine must process the prompt again
	repeatsResponse           // the response starts over, which its client does not notice
)

// pauser is the cluster.Pauser of a background job. It ends an attempt only between offer and withdraw, while the job waits for the
// engine. So the response cannot have changed since the job stated the cost of a pause.
type pauser struct {
	debts    *debts
	caller   string
	isSilent bool // the client gets no keep-alives

	mu           sync.Mutex
	lost, worked time.Duration // by this request, without the present attempt
	pausedAt     time.Time     // zero unless the job is waiting after a pause
	pausable
}

// pausable is the state of the present attempt.
type pausable struct {
	cancel      context.CancelCauseFunc // nil between attempts
	node        cluster.NodeID
	sent        time.Time
	prefill     time.Duration // until the first token; 0 before it
	cost        pauseCost
	isLoaded    func() bool // not nil while the job waits for a load, after which a pause is safe
	isOffered   bool        // the job waits for the engine, so a pause is safe
	isRequested bool        // the scheduler wants the job to pause
	isRecalled  bool        // it has said that the job has no slot, and no token has shown otherwise
	isPaused    bool
}

// MayPause reports whether Pause would take effect at once.
func (p *pauser) MayPause() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.mayPause()
}

func (p *pauser) mayPause() bool {
	if p.isLoaded != nil && p.isLoaded() {
		p.isLoaded = nil
		p.cost = repeatsPrompt
		p.isOffered = true
	}
	if p.cancel == nil || p.cost == cannotPause {
		return false
	}
	if p.isRecalled {
		return true
	}

	running := time.Since(p.sent)
	repeated := p.repeatedWork()
	useful := running - repeated
	return p.allowance(running, useful)-repeated >= minPause
}

// Pause ends the present attempt as soon as that is safe.
func (p *pauser) Pause() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.request(false)
}

// Recall is like Pause, but neither the attempt nor the wait after it counts as lost time.
func (p *pauser) Recall() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.request(true)
}

func (p *pauser) request(isRecall bool) {
	p.isRequested = true
	p.isRecalled = isRecall && p.prefill == 0
	p.pauseIfDue()
}

func (p *pauser) pauseIfDue() {
	isDue := p.isRequested && !p.isPaused
	if isDue && p.mayPause() && p.isOffered {
		p.isPaused = true
		p.cancel(errPaused)
	}
}

// allowance returns how much more time the request may lose to pauses, which is debtLimit less its caller's debt. running is the time of
// its present attempt, and useful is the part of that which a pause would not waste.
func (p *pauser) allowance(running, useful time.Duration) time.Duration {
	// The present attempt's work is credited only once it repays the whole debt. Otherwise a resumed job would soon be paused again.
	left := debtLimit
	if debt := p.debts.of(p.caller); debt > repayRate*useful {
		left -= debt
	}

	if p.isSilent {
		return min(left, silentDelay+(p.worked+running)/4-p.lost)
	}
	return left
}

// hasAllowance reports whether the present attempt may be paused at some time.
func (p *pauser) hasAllowance() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.allowance(0, 0) >= minPause
}

// repeatedWork returns the time of the work that an engine would have to do again after a pause.
func (p *pauser) repeatedWork() time.Duration {
	if p.cost == repeatsPrompt && p.prefill > 0 {
		return p.prefill
	}
	return time.Since(p.sent)
}

// begin returns the context for an attempt that has got its lease.
func (p *pauser) begin(ctx context.Context, node cluster.NodeID) context.Context {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.pausedAt.IsZero() {
		p.lose(time.Since(p.pausedAt))
		p.pausedAt = time.Time{}
	}

	ctx, p.cancel = context.WithCancelCause(ctx)
	p.node = node
	p.sent = time.Now()
	return ctx
}

// pauseOn requests a pause like Pause, but only if the job runs on that node and none is requested yet. It reports whether it has.
func (p *pauser) pauseOn(node cluster.NodeID, isRecall bool) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.node != node || p.isRequested {
		return false
	}
	p.request(isRecall)
	return true
}

// offer says that the job now waits for the engine, and may be paused at this cost.
func (p *pauser) offer(cost pauseCost, hasFirstToken bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if hasFirstToken && p.prefill == 0 {
		p.prefill = max(time.Since(p.sent), 1)
		p.isRecalled = false
	}
	p.cost = cost
	p.isOffered = true
	p.pauseIfDue()
}

// offerAfterLoad says that the job waits for a load, and may be paused as soon as isLoaded returns true. Its response would show the end of
// the load too late, because the job may then still have to wait for a slot.
func (p *pauser) offerAfterLoad(isLoaded func() bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.isLoaded = isLoaded
}

// withdraw ends an offer, and reports whether the job was paused. The job must then drop what the engine has sent meanwhile.
func (p *pauser) withdraw() (isPaused bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.isLoaded = nil
	p.isOffered = false
	return p.isPaused
}

// end adds a finished attempt to the job's working time and its caller's debt. After a pause, it returns until when the job lets higher
// priorities go first. It may be called on nil.
func (p *pauser) end() (yieldsUntil time.Time) {
	if p == nil {
		return time.Time{}
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.cancel == nil {
		return time.Time{}
	}

	if p.isPaused && p.isRecalled {
		p.pausable = pausable{}
		return time.Now().Add(p.allowance(0, 0))
	}

	var repeated time.Duration
	if p.isPaused {
		repeated = p.repeatedWork()
		p.pausedAt = time.Now()
	}
	useful := max(time.Since(p.sent)-repeated, 0)
	p.worked += useful
	p.debts.add(p.caller, -repayRate*useful)
	p.lose(repeated)

	p.pausable = pausable{}
	return time.Now().Add(p.allowance(0, 0))
}

// lose records time that the job has lost to a pause.
func (p *pauser) lose(d time.Duration) {
	p.lost += d
	p.debts.add(p.caller, d)
}

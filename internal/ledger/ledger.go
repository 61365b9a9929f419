// Package ledger counts what users use, enforces their limits, and records who changed what.
//
// Each node records the requests that it gets from clients. Twice a second, the nodes tell each other how much their callers have
// used, so a limit holds for the whole cluster. The nodes do not use Raft for this, so requests at several nodes in the same half second
// can exceed a limit a little.
//
// Start reading at Begin, Check and End: a prompt goes through all three.
package ledger

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
)

// Config has the limits for everybody. Keys can have more.
type Config struct {
	// User lists the limits of each user, across all of that user's API keys, such as [600/m, 5000/d]. Default none.
	User []cluster.Limit `yaml:"person"`
	// Address lists the limits of each client IP address that sends requests without an API key. Default none.
	Address []cluster.Limit `yaml:"address"`
}

// Ledger counts and limits the requests that one node gets from clients.
type Ledger struct {
	config atomic.Pointer[Config]
	log    *slog.Logger
	dir    string
	self   func() string // the node's present name

	mu       sync.Mutex
	accounts map[string]*account // by holder.account
	days     map[string]*day     // by date

	saving  sync.Mutex       // guards the files of usage and counts
	saved   map[string]daily // the content of countsFile
	unsaved atomic.Bool      // the counts may differ from saved
	stopped atomic.Bool      // Run saves no more

	files    sync.Mutex    // guards the audit files
	refusals *rate.Limiter // for refused requests with a key
	keyless  *rate.Limiter // for requests without a key
}

// auditBurst is how many refused requests, or requests without a key, are recorded at once. After that, it is one a second.
const auditBurst = 100

// Open loads the usage from a folder, and creates the folder if necessary.
func Open(cfg Config, dir string, self func() string, log *slog.Logger) (*Ledger, error) {
	l := &Ledger{
		log:      log,
		dir:      dir,
		self:     self,
		accounts: map[string]*account{},
		days:     map[string]*day{},
		refusals: rate.NewLimiter(1, auditBurst),
		keyless:  rate.NewLimiter(1, auditBurst),
	}
	l.Configure(cfg)

	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, fmt.Errorf("create the usage folder: %w", err)
	}
	l.loadUsage(time.Now())
	l.loadCounts(time.Now())
	return l, nil
}

// saveEvery is how often usage is saved. A crash loses at most this much.
const saveEvery = time.Minute

// broadcastEvery is how often the other nodes get the changed counts.
const broadcastEvery = 500 * time.Millisecond

// Run saves the usage until ctx ends. It calls broadcast twice a second with the changed counts, which may be none.
func (l *Ledger) Run(ctx context.Context, broadcast func(map[string]Counts)) {
	broadcastTick := periodic.NewTicker(ctx, broadcastEvery)
	defer broadcastTick.Stop()
	saveTick := time.NewTicker(saveEvery)
	defer saveTick.Stop()

	// stopped is set before the last save, so that End saves whatever comes too late for it.
	defer l.saveAll()
	defer l.stopped.Store(true)

	var saving sync.WaitGroup
	defer saving.Wait()
	saving.Go(func() { l.keepSavingCounts(ctx) })

	for {
		select {
		case <-ctx.Done():
			return
		case <-broadcastTick.C:
			broadcast(l.changes(time.Now()))
		case <-saveTick.C:
			l.saveAll()
		}
	}
}

// saveAll writes the usage and today's counts.
func (l *Ledger) saveAll() {
	l.saving.Lock()
	defer l.saving.Unlock()
	if err := errors.Join(l.saveUsage(time.Now()), l.saveCounts(time.Now())); err != nil {
		l.log.Warn("cannot save usage; a restart now would lose it", "err", err)
	}
}

// Begin counts a prompt against the caller's limits. It returns what is left of the limit that is closest to being used up. If the caller
// sends prompts too fast, Begin waits, up to maxWait. The error is a *cluster.LimitError, or the cause of ctx's end. Without an error,
// the caller must call End.
func (l *Ledger) Begin(ctx context.Context, c cluster.Caller, address string) (cluster.Quota, error) {
	holders := l.holders(c, address)
	quota, wait, err := l.admit(holders, time.Time{}, time.Now())
	if wait == 0 {
		return quota, err
	}

	// The prompt now counts as waiting, and tries again when its turn should have come.
	defer l.stopWaiting(holders)
	deadline := time.Now().Add(maxWait)
	for periodic.Sleep(ctx, wait) {
		quota, wait, err = l.admit(holders, deadline, time.Now())
		if wait == 0 {
			return quota, err
		}
	}
	return quota, context.Cause(ctx)
}

// Check reports whether a prompt that Begin has admitted may go to an engine now. The caller's other prompts may have used up a limit of
// tokens while it waited. Check returns how long the prompt must wait, at most maxWait, or a *cluster.LimitError.
func (l *Ledger) Check(c cluster.Caller, address string) (wait time.Duration, err error) {
	holders := l.holders(c, address)
	if !slices.ContainsFunc(holders, holder.hasLimits) {
		return 0, nil
	}

	now := time.Now()
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, h := range holders {
		for _, limit := range h.limits {
			// Begin has counted the prompt against all other kinds of limits.
			if limit.Of != cluster.LimitedTokens {
				continue
			}

			q, limitWait := l.account(h.account, now).quota(limit, 0, now)
			if q.Remaining < 1 {
				return 0, &cluster.LimitError{Quota: q, Who: h.who}
			}
			wait = max(wait, limitWait)
		}
	}
	return wait, nil
}

// End counts what a prompt has used, after Begin has admitted it. model is "" if no engine has worked on it.
func (l *Ledger) End(c cluster.Caller, address, model string, spent cluster.Spent) {
	now := time.Now()
	l.settle(l.holders(c, address), spent.PromptTokens+spent.OutputTokens, now)
	if model != "" {
		l.addUsage(c, address, model, spent, now)
	}

	// If the node's shutdown has interrupted the response, Run saves no more.
	if l.stopped.Load() {
		l.saveAll()
	}
}

// Configure replaces the limits. They must be valid. Earlier use still counts.
func (l *Ledger) Configure(cfg Config) { l.config.Store(&cfg) }

// Validate returns an error that tells an operator what is wrong with the configuration.
func (c Config) Validate() error {
	if err := errors.Join(cluster.CheckLimits(c.User), cluster.CheckLimits(c.Address)); err != nil {
		return fmt.Errorf("access.limits: %w", err)
	}
	return nil
}

// Package check reads files slowly, one after the other, and finds those whose bytes have changed on the disk.
//
// Start reading at Checker.Run.
package check

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"sync"
	"time"

	"github.com/ollamamax/ollamamax/internal/lib/periodic"
	"github.com/ollamamax/ollamamax/internal/models/blob"
)

const (
	// After is how long Run waits before the first check: a node that starts has other work.
	After = 5 * time.Minute

	// pollEvery is how often Run looks for files that are due.
	pollEvery = time.Minute
	// busySlowdown is how many times slower files are read while the engine serves requests.
	busySlowdown = 4
	// A file counts as damaged only after maxReadFailures failed reads in a row, because a network disk may be offline for a while.
	maxReadFailures = 3
	// rereadIn is the pause after a failed read.
	rereadIn = 10 * time.Minute
)

// Item is a file to check.
type Item struct {
	Name   string // identifies the file
	Digest string // the SHA-256 that the file should have
	// Checked is when the file was last verified as intact.
	Checked time.Time
	// Replaced says that the file was damaged, and somebody has written another one since. It is checked first.
	Replaced bool
	Open     func() (blob.Source, error)
	// Found receives the result: nil if the file is intact, and otherwise why it is damaged.
	Found func(ctx context.Context, damage error)
}

// Config says how fast files are read, and how often.
type Config struct {
	Rate  int64         // bytes per second; 0 turns the checks off
	Every time.Duration // the interval between two checks of a file
}

// Checker checks the files that Items returns. Its functions may be called from another goroutine.
type Checker struct {
	Log    *slog.Logger
	Config func() Config // may change at any time
	Items  func() []Item
	Busy   func() bool // whether the engine is serving requests

	// These maps are keyed by Item.Name.
	urgent        sync.Map             // the files that were passed to Hurry
	intervalStart map[string]time.Time // a file that has been tried is due again Config.Every after this time
	readFailures  map[string]int       // consecutive failed reads
}

// Hurry has files checked before all others. It may be called from any goroutine.
func (c *Checker) Hurry(names []string) {
	for _, name := range names {
		c.urgent.Store(name, true)
	}
}

// Run checks files until ctx ends.
func (c *Checker) Run(ctx context.Context) {
	wait := min(After, c.Config().Every)
	for periodic.Sleep(ctx, wait) {
		for ctx.Err() == nil && c.Config().Rate > 0 {
			item, due := c.Next()
			if !due {
				break
			}
			c.Check(ctx, item)
		}
		wait = min(pollEvery, c.Config().Every)
	}
}

// Next returns the file that has been due for the longest time. It returns false if no file is due.
func (c *Checker) Next() (next Item, found bool) {
	now := time.Now()
	every := c.Config().Every

	var oldest time.Time
	for _, item := range c.Items() {
		since := c.waitingSince(item, now)
		if now.Sub(since) < every {
			continue
		}

		winsTie := since.Equal(oldest) && item.Name < next.Name
		if !found || since.Before(oldest) || winsTie {
			next = item
			oldest = since
			found = true
		}
	}
	return next, found
}

// waitingSince returns when a file began to wait for its next check. It returns the zero time for a file that is to be checked first.
func (c *Checker) waitingSince(item Item, now time.Time) time.Time {
	start := c.intervalStart[item.Name]
	_, isUrgent := c.urgent.Load(item.Name)
	justTried := now.Sub(start) < pollEvery
	if isUrgent || (item.Replaced && !justTried) {
		return time.Time{}
	}

	awaitsReread := c.readFailures[item.Name] > 0
	clockWasWrong := item.Checked.After(now)
	if item.Checked.After(start) && !awaitsReread && !clockWasWrong {
		return item.Checked
	}
	return start
}

// Check compares a file with its digest. It calls item.Found if the file proves to be intact or damaged.
func (c *Checker) Check(ctx context.Context, item Item) {
	if c.intervalStart == nil {
		c.intervalStart = map[string]time.Time{}
		c.readFailures = map[string]int{}
	}
	c.intervalStart[item.Name] = time.Now()
	c.urgent.Delete(item.Name)

	err := c.compare(ctx, item)
	if ctx.Err() != nil {
		return
	}

	if _, readFailed := errors.AsType[*readError](err); readFailed {
		c.readFailures[item.Name]++
		if c.readFailures[item.Name] < maxReadFailures {
			c.Log.Warn("cannot read a model file; will retry", "file", item.Name, "err", err)
			c.scheduleReread(item.Name)
			return
		}
	} else if err != nil && !errors.Is(err, blob.ErrWrong) {
		// The file could not be opened, which says nothing about its content.
		wasDeleted := errors.Is(err, fs.ErrNotExist)
		if !wasDeleted {
			c.Log.Warn("cannot verify a model file", "file", item.Name, "err", err)
		}
		return
	}

	delete(c.readFailures, item.Name)
	item.Found(ctx, err)
}

// scheduleReread shifts a file's interval so that it ends after rereadIn at the latest.
func (c *Checker) scheduleReread(name string) {
	every := c.Config().Every
	dueAt := time.Now().Add(min(rereadIn, every))
	c.intervalStart[name] = dueAt.Add(-every)
}

// readError is an error from the disk, as opposed to a wrong digest.
type readError struct{ error }

func (e *readError) Unwrap() error { return e.error }

// compare is Compare at the configured rate.
func (c *Checker) compare(ctx context.Context, item Item) error {
	// The rate is read only once, because it becomes 0 if the checks are turned off meanwhile.
	rate := max(c.Config().Rate, 1)
	return Compare(item, func(n int) error {
		pause := time.Duration(float64(n) / float64(rate) * float64(time.Second))
		if c.Busy() {
			pause *= busySlowdown
		}
		periodic.Sleep(ctx, pause)
		return context.Cause(ctx)
	})
}

// IsDamage reports whether an error of Compare shows that the file has another digest, or that the disk cannot read it.
func IsDamage(err error) bool {
	return errors.Is(err, blob.ErrWrong) || errors.As(err, new(*readError))
}

// Compare returns blob.ErrWrong if the file has another digest. It calls afterPiece with the size of each piece that it has read, and stops
// after an error. It reopens the file for each piece, so that deleting a model during a check frees its disk space at once.
func Compare(item Item, afterPiece func(size int) error) error {
	hash := sha256.New()
	buf := make([]byte, blob.PieceSize)

	var offset int64
	for atEnd := false; !atEnd; {
		file, err := item.Open()
		if err != nil {
			return err
		}
		n, err := file.ReadAt(buf, offset)
		file.Close()

		hash.Write(buf[:n])
		offset += int64(n)
		atEnd = errors.Is(err, io.EOF)
		if err != nil && !atEnd {
			return &readError{fmt.Errorf("read at %d: %w", offset, err)}
		}

		if err := afterPiece(n); err != nil {
			return err
		}
	}

	if hex.EncodeToString(hash.Sum(nil)) != item.Digest {
		return blob.ErrWrong
	}
	return nil
}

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

	"github.com/ollamamax/ollamamax/internal/models/blob"
)

const (
	// After is how long Run waits before the first check: a node that starts has other work.
	After = 5 * time.Minute

	lookEvery = time.Minute // for files that are due
	yield     = 4           // reading is this many times slower while the engine serves requests
	rereads   = 3           // failed reads before a file counts as damaged: a network disk may be offline
	rereadIn  = 10 * time.Minute
)

// Item is a file to check.
type Item struct {
	Name   string // identifies the file
	Digest string // that the file should have
	// Checked is when the file was last verified as intact.
	Checked time.Time
	// Replaced: the file was damaged, and somebody has written another one since. It is checked first.
	Replaced bool
	Open     func() (blob.Source, error)
	// Found receives the result: nil if the file is intact, and otherwise why it is damaged.
	Found func(ctx context.Context, damage error)
}

// Config says how fast files are read, and how often.
type Config struct {
	Rate  int64 // bytes a second; 0: no checks
	Every time.Duration
}

// Checker checks the files that Items returns. Its functions may be called from another goroutine.
type Checker struct {
	Log    *slog.Logger
	Config func() Config // may change at any time
	Items  func() []Item
	Busy   func() bool // whether the engine is serving requests

	urgent sync.Map             // Item.Names; see Hurry
	tried  map[string]time.Time // the last attempt, whatever its result, by Item.Name
	unread map[string]int       // how often a file could not be read, in a row
}

// Hurry has files checked before all others. It may be called from any goroutine.
func (c *Checker) Hurry(names []string) {
	for _, name := range names {
		c.urgent.Store(name, true)
	}
}

// Run checks files until ctx ends.
func (c *Checker) Run(ctx context.Context) {
	for wait := min(After, c.Config().Every); sleep(ctx, wait); wait = min(lookEvery, c.Config().Every) {
		for ctx.Err() == nil && c.Config().Rate > 0 {
			item, due := c.Next()
			if !due {
				break
			}
			c.Check(ctx, item)
		}
	}
}

// sleep returns false if ctx has ended.
func sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
		return true
	case <-ctx.Done():
		return false
	}
}

// Next returns the file that has been due for the longest time; false: none is due.
func (c *Checker) Next() (next Item, due bool) {
	now, every := time.Now(), c.Config().Every
	var oldest time.Time
	for _, i := range c.Items() {
		at := c.tried[i.Name]
		retries := c.unread[i.Name] > 0
		if !retries && i.Checked.After(at) && !i.Checked.After(now) { // ignore a time in the future: a clock was wrong
			at = i.Checked
		}
		if i.Replaced && now.Sub(c.tried[i.Name]) >= lookEvery {
			at = time.Time{}
		}
		if _, urgent := c.urgent.Load(i.Name); urgent {
			at = time.Time{}
		}
		if now.Sub(at) >= every && (!due || at.Before(oldest) || (at.Equal(oldest) && i.Name < next.Name)) {
			next, due, oldest = i, true, at
		}
	}
	return next, due
}

// Check compares a file with its digest.
func (c *Checker) Check(ctx context.Context, i Item) {
	if c.tried == nil {
		c.tried, c.unread = map[string]time.Time{}, map[string]int{}
	}
	c.tried[i.Name] = time.Now()
	c.urgent.Delete(i.Name)
	err := c.compare(ctx, i)
	if ctx.Err() != nil {
		return
	}
	if errors.As(err, new(*readError)) {
		if c.unread[i.Name]++; c.unread[i.Name] < rereads {
			c.Log.Warn("cannot read a model file; will retry", "file", i.Name, "err", err)
			every := c.Config().Every
			c.tried[i.Name] = time.Now().Add(min(rereadIn, every) - every)
			return
		}
	} else if err != nil && !errors.Is(err, blob.ErrWrong) {
		if !errors.Is(err, fs.ErrNotExist) { // else it was deleted meanwhile
			c.Log.Warn("cannot verify a model file", "file", i.Name, "err", err)
		}
		return
	}
	delete(c.unread, i.Name)
	i.Found(ctx, err)
}

// readError is an error from the disk, as opposed to a wrong digest.
type readError struct{ error }

func (e *readError) Unwrap() error { return e.error }

// compare returns blob.ErrWrong if the file has another digest. It reopens the file for each piece, so that deleting a model during a check
// frees its disk space at once.
func (c *Checker) compare(ctx context.Context, i Item) error {
	hash, buf, rate := sha256.New(), make([]byte, blob.PieceSize), c.Config().Rate // it may become 0 meanwhile
	for offset, end := int64(0), false; !end; {
		file, err := i.Open()
		if err != nil {
			return err
		}
		n, err := file.ReadAt(buf, offset)
		file.Close() // it was only read
		hash.Write(buf[:n])
		offset += int64(n)
		end = errors.Is(err, io.EOF)
		if err != nil && !end {
			return &readError{fmt.Errorf("read at %d: %w", offset, err)}
		}
		pause := time.Duration(float64(n) / float64(max(rate, 1)) * float64(time.Second))
		if c.Busy() {
			pause *= yield
		}
		if !sleep(ctx, pause) {
			return context.Cause(ctx)
		}
	}
	if hex.EncodeToString(hash.Sum(nil)) != i.Digest {
		return blob.ErrWrong
	}
	return nil
}

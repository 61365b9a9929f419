// Package progress passes the progress of a pull on to several callers, each at its own pace.
package progress

import (
	"bytes"
	"context"
	"math"
	"slices"
	"sync"

	"github.com/tidwall/gjson"
)

// Progress keeps the progress records of a pull, in Ollama's format, for all callers that follow it. It keeps the last record of each
// file, and each status once. It is safe for concurrent use.
type Progress struct {
	mu      sync.Mutex
	records []entry
	seq     int
	changed chan struct{}
}

// entry is the last record about one thing.
type entry struct {
	key       string
	seq       int
	completed int64
	total     int64
	record    []byte
}

// New returns a Progress without records.
func New() *Progress { return &Progress{changed: make(chan struct{})} }

// Say adds a record. It drops a record that reports no more bytes than an earlier one, because each file is counted twice: first as it
// comes from the registry, and then as it goes to the engine.
func (p *Progress) Say(record []byte) {
	key := gjson.GetBytes(record, "digest").String()
	completed := gjson.GetBytes(record, "completed").Int()
	if key == "" {
		key = gjson.GetBytes(record, "status").String()
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	i := slices.IndexFunc(p.records, func(e entry) bool { return e.key == key })
	switch {
	case i < 0 && len(p.records) >= maxRecords, len(record) > maxRecord:
		return
	case i < 0:
		p.records = append(p.records, entry{})
		i = len(p.records) - 1
	case completed <= p.records[i].completed:
		return
	}
	p.seq++
	p.records[i] = entry{key, p.seq, completed, gjson.GetBytes(record, "total").Int(), bytes.Clone(record)}
	close(p.changed)
	p.changed = make(chan struct{})
}

// Bytes returns the completed and the total bytes of the files that the records name.
func (p *Progress) Bytes() (completed, total int64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, e := range p.records {
		size := min(max(e.total, 0), math.MaxInt64/maxRecords) // the sum must not overflow
		completed, total = completed+min(max(e.completed, 0), size), total+size
	}
	return completed, total
}

// Count returns how many records have been added.
func (p *Progress) Count() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.seq
}

const (
	maxRecords = 10_000  // some models have a file for each tensor
	maxRecord  = 4 << 10 // bytes
)

// Follow passes the records on, until done is closed, ctx ends, or to returns an error. To may be nil.
func (p *Progress) Follow(ctx context.Context, done <-chan struct{}, to func([]byte) error) error {
	last := 0
	for {
		p.mu.Lock()
		changed := p.changed
		var fresh []entry
		if to != nil {
			for _, s := range p.records {
				if s.seq > last {
					fresh = append(fresh, s)
				}
			}
		}
		p.mu.Unlock()
		slices.SortFunc(fresh, func(a, b entry) int { return a.seq - b.seq })
		for _, s := range fresh {
			last = s.seq
			if err := to(s.record); err != nil {
				return err
			}
		}
		if len(fresh) > 0 {
			continue // more may have come meanwhile
		}
		select {
		case <-changed:
		case <-done:
			select {
			case <-changed: // the last records
			default:
				return nil
			}
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// Package progress passes the progress of a pull, the download of a model, on to several callers, each at its own pace.
package progress

import (
	"bytes"
	"cmp"
	"context"
	"math"
	"slices"
	"sync"

	"github.com/tidwall/gjson"
)

const (
	maxRecords = 10_000  // high, because some models have a file for each tensor
	maxRecord  = 4 << 10 // bytes
)

// Progress keeps the progress records of a pull, in Ollama's format, for all callers that follow it. It keeps the last record of each
// file, and each status once. It is safe for concurrent use.
type Progress struct {
	mu      sync.Mutex
	records []entry
	seq     int           // sequence number of the latest record
	changed chan struct{} // closed and replaced when a record is added
}

// entry is the last record about one file or one status.
type entry struct {
	key       string // the file's digest, or else the status
	seq       int
	completed int64
	total     int64
	record    []byte
}

// New returns a Progress without records.
func New() *Progress { return &Progress{changed: make(chan struct{})} }

// Add adds a record. It drops a record that reports no more bytes than an earlier one, because each file is counted twice: first as it
// comes from the registry, and then as it goes to the engine.
func (p *Progress) Add(record []byte) {
	if len(record) > maxRecord {
		return
	}

	completed := gjson.GetBytes(record, "completed").Int()
	key := cmp.Or(gjson.GetBytes(record, "digest").String(), gjson.GetBytes(record, "status").String())

	p.mu.Lock()
	defer p.mu.Unlock()

	i := slices.IndexFunc(p.records, func(e entry) bool { return e.key == key })
	isNew := i < 0
	switch {
	case isNew && len(p.records) >= maxRecords:
		return
	case isNew:
		p.records = append(p.records, entry{})
		i = len(p.records) - 1
	case completed <= p.records[i].completed:
		return
	}

	p.seq++
	total := gjson.GetBytes(record, "total").Int()
	p.records[i] = entry{key: key, seq: p.seq, completed: completed, total: total, record: bytes.Clone(record)}
	close(p.changed)
	p.changed = make(chan struct{})
}

// Bytes returns the completed and the total bytes of the files that the records name.
func (p *Progress) Bytes() (completed, total int64) {
	p.mu.Lock()
	defer p.mu.Unlock()

	for _, e := range p.records {
		// Each size is limited, so that the sum cannot overflow.
		size := min(max(e.total, 0), math.MaxInt64/maxRecords)
		completed += min(max(e.completed, 0), size)
		total += size
	}
	return completed, total
}

// Count returns how many records have been added.
func (p *Progress) Count() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.seq
}

// Follow passes the records to send, until done is closed, ctx ends, or send returns an error. If send is nil, Follow only waits.
func (p *Progress) Follow(ctx context.Context, done <-chan struct{}, send func([]byte) error) error {
	lastSent := 0
	for {
		p.mu.Lock()
		changed := p.changed
		var fresh []entry
		if send != nil {
			for _, e := range p.records {
				if e.seq > lastSent {
					fresh = append(fresh, e)
				}
			}
		}
		p.mu.Unlock()

		slices.SortFunc(fresh, func(a, b entry) int { return a.seq - b.seq })
		for _, e := range fresh {
			lastSent = e.seq
			if err := send(e.record); err != nil {
				return err
			}
		}

		// More records may have come while these were sent.
		if len(fresh) > 0 {
			continue
		}

		select {
		case <-changed:
		case <-done:
			// Records that came just before the end need one more round.
			select {
			case <-changed:
			default:
				return nil
			}
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

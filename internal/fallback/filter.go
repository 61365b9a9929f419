package fallback

import (
	"bytes"

	"github.com/ollamamax/ollamamax/internal/lib/rawjson"
)

// filter decides which bytes of a response the client gets, so that the client does not notice the guard's changes to its request.
type filter struct {
	hideUsage bool // the client has not asked for token counts
	short     bool // the quota may truncate the response

	ready []byte
	held  []byte // the closing records of a short response, until it is known to be whole
}

// add takes a record of a stream. closing says that a client would take the response for complete after it.
func (f *filter) add(record []byte, closing bool) {
	if f.hideUsage {
		record = withoutUsage(record)
	}
	if f.held = append(f.held, record...); !f.short || !closing {
		f.ready, f.held = append(f.ready, f.held...), f.held[:0]
	}
}

// take returns the bytes for the client. They are valid until the next call of add.
func (f *filter) take() []byte {
	ready := f.ready
	f.ready = f.ready[:0]
	return ready
}

// withoutUsage removes what stream_options.include_usage adds to a stream: a last chunk without choices, on which clients fail that
// do not expect it, and "usage":null in the others. It changes the record.
func withoutUsage(record []byte) []byte {
	start := bytes.IndexByte(record, '{')
	if start < 0 || !bytes.Contains(record, []byte(`"usage"`)) {
		return record
	}
	chunk, _, _ := rawjson.First(record[start:])
	switch usage := chunk.Get("usage"); {
	case usage == nil:
	case usage.IsNull():
		rawjson.Blank(chunk, func(key rawjson.Escaped) bool { return key.Is("usage") })
	case !chunk.Get("choices").HasElements() && chunk.Get("error").IsNull():
		return nil
	}
	return record
}

package gateway

import (
	"cmp"
	"errors"
	"net/http"
	"strconv"
	"time"

	"github.com/ollamamax/ollamamax/internal/dialect"
)

// sink takes the records of a stream to the client: one by one, or aggregated into one body.
type sink interface {
	// pass takes an engine's record as it came. e is its content.
	pass(record []byte, e dialect.Event)
	// write takes the records that a function appends to a buffer.
	write(appendRecords func([]byte) []byte)
	// flush is called before the gateway waits for the engine. Its error is errGone or errTooLarge.
	flush() error
	// finish completes the response, whose prompt had so many tokens. Its error is errGone.
	finish(promptTokens int) error
	// fail ends the response with an error. The tracker has followed its records.
	fail(why *refusal, tracker *dialect.Tracker)
	// aggregates reports whether the client gets nothing before the end, not even a status.
	aggregates() bool
	// buffers reports whether the client gets no record before the end, so that the response can start over.
	buffers() bool
	// reset forgets all records, unless the client may have them. It reports whether it did.
	reset() bool
	close()
}

// newSink returns the sink for an attempt's stream, whose headers the exchange has taken.
func (g *Gateway) newSink(x *exchange, req *request, a *attempt) sink {
	header := x.w.Header()
	delete(header, "Content-Length") // another engine may generate the rest
	if req.delivery == aggregated {
		header["Content-Type"] = []string{wholeType(a)}
		delete(header, "Cache-Control") // engines send it with streams only
		s := &aggregator{g: g, x: x, form: a.form}
		s.reset()
		return s
	}
	x.start(a.resp.StatusCode)
	s := &streamSink{to: x.client(), pending: getBuffer(true)}
	*s.pending = (*s.pending)[:0]

	// No grammar guides the rest of a paused document, so the job must be able to start over if that turns out invalid.
	keepAlive, getsKeepAlives := x.w.(*keepAliveWriter)
	if a.pauser != nil && getsKeepAlives && req.has(dialect.Format) {
		s.keepAlive = keepAlive
		keepAlive.setInterval(bufferedKeepAlive)
	}
	return s
}

// streamSink sends records as they come. Those that have arrived together go out in one write.
type streamSink struct {
	to      client
	pending *[]byte

	keepAlive *keepAliveWriter // keeps the client waiting while the sink buffers the records; nil if it does not
}

// bufferedKeepAlive is the time between two keep-alives that stand in for records. It is short, because the client may expect the pace
// of the engine.
const bufferedKeepAlive = time.Second

func (s *streamSink) pass(record []byte, _ dialect.Event) { *s.pending = append(*s.pending, record...) }

func (s *streamSink) write(appendRecords func([]byte) []byte) { *s.pending = appendRecords(*s.pending) }

func (s *streamSink) flush() error {
	records := *s.pending
	if len(records) == 0 {
		return nil
	}
	if s.buffers() && len(records) <= maxAggregated {
		return nil
	}

	s.stopBuffering()
	*s.pending = records[:0]
	return s.to.write(records, true)
}

func (s *streamSink) stopBuffering() {
	if s.buffers() {
		s.keepAlive.setInterval(keepAliveInterval)
		s.keepAlive = nil
	}
}

func (s *streamSink) finish(int) error {
	s.stopBuffering()
	return s.flush()
}

func (s *streamSink) fail(why *refusal, tracker *dialect.Tracker) {
	s.to.x.aborted, s.to.x.failure = true, why.message
	*s.pending = tracker.AppendError(*s.pending, why.status, why.message)
	_ = s.finish(0) // the client may be gone
}

func (s *streamSink) reset() bool {
	if s.buffers() {
		*s.pending = (*s.pending)[:0]
	}
	return s.buffers()
}

func (s *streamSink) aggregates() bool { return false }
func (s *streamSink) buffers() bool    { return s.keepAlive != nil }
func (s *streamSink) close()           { putBuffer(s.pending) }

// aggregator collects the records, and sends the body that the engine would have sent without a stream.
type aggregator struct {
	g       *Gateway
	x       *exchange
	form    dialect.Form
	body    *dialect.Aggregator
	tracker *dialect.Tracker // reads the records that the gateway has written
	scratch []byte
}

// maxAggregated bounds the memory of such a body. It is enough for many log probabilities a token. Only a test lowers it.
var maxAggregated = 16 * maxRecord

var errTooLarge = errors.New("the response is too large to be aggregated")

func (s *aggregator) pass(record []byte, e dialect.Event) { s.body.Add(record, e) }

func (s *aggregator) write(appendRecords func([]byte) []byte) {
	s.scratch = appendRecords(s.scratch[:0])
	for records := s.scratch; len(records) > 0; {
		n := cmp.Or(s.form.Split(records), len(records))
		s.body.Add(records[:n], s.tracker.Follow(records[:n]))
		records = records[n:]
	}
}

func (s *aggregator) flush() error {
	if s.body.Size() > maxAggregated {
		return errTooLarge
	}
	return nil
}

func (s *aggregator) finish(promptTokens int) error {
	body := s.body.AppendBody(nil)
	s.x.w.Header()["Content-Length"] = []string{strconv.Itoa(len(body))}
	s.x.checkCount(promptTokens)
	s.x.start(http.StatusOK)
	to := s.x.client()
	_ = to.write(body, false) // the engine has done its work, even if the client is gone
	return nil
}

func (s *aggregator) fail(why *refusal, _ *dialect.Tracker) { s.g.fail(s.x, why) }

func (s *aggregator) aggregates() bool { return true }
func (s *aggregator) buffers() bool    { return true }

func (s *aggregator) reset() bool {
	s.body, s.tracker = dialect.NewAggregator(s.form), dialect.NewTracker(s.form, false)
	return true
}

func (s *aggregator) close() {}

// wholeType returns the Content-Type of the engine's non-streaming responses.
func wholeType(a *attempt) string {
	if a.target.Engine.Can().Charset || a.form == dialect.Generate || a.form == dialect.Chat {
		return jsonType
	}
	return "application/json"
}

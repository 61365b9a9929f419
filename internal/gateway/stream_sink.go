package gateway

import (
	"cmp"
	"errors"
	"net/http"
	"strconv"
	"time"

	"github.com/ollamamax/ollamamax/internal/dialect"
)

// sink takes the records of a stream, which are its lines or events, to the client: one by one, or aggregated into one body.
type sink interface {
	// pass takes an engine's record as it came. e is its content.
	pass(record []byte, e dialect.Event)
	// write takes the records that a function appends to a buffer.
	write(appendRecords func([]byte) []byte)
	// flush is called before the gateway waits for the engine. Its error is errGone or errTooLarge.
	flush() error
	// finish completes the response. Its error is errGone.
	finish(promptTokens int) error
	// fail ends the response with an error. The tracker has followed its records.
	fail(why *refusal, tracker *dialect.Tracker)
	// aggregates reports whether the client gets nothing before the end, not even a status.
	aggregates() bool
	// buffers reports whether the client gets no record before the end, so that the response can start over. That holds for a sink that
	// aggregates, and also for a stream that has sent its status, but holds its records back.
	buffers() bool
	// reset forgets all records, unless the client may have them. It reports whether it did.
	reset() bool
	close()
}

// newSink returns the sink for an attempt's stream. The attempt's headers must already have been copied to the client's.
func (g *Gateway) newSink(x *exchange, req *request, a *attempt) sink {
	// The length is unknown, because another engine may generate the rest.
	header := x.w.Header()
	delete(header, "Content-Length")

	if req.delivery == aggregated {
		header["Content-Type"] = []string{wholeType(a)}
		// Engines send this header only with streams.
		delete(header, "Cache-Control")
		s := &aggregator{g: g, x: x, form: a.form}
		s.reset()
		return s
	}

	x.start(a.resp.StatusCode)
	s := &streamSink{to: x.client(), pending: getBuffer(true)}
	*s.pending = (*s.pending)[:0]

	// The structured output of a job that may be paused is buffered. After a pause no grammar guides the rest, so the job must be able to
	// start over if that turns out invalid.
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
	s.to.x.aborted = true
	s.to.x.failure = why.message
	*s.pending = tracker.AppendError(*s.pending, why.status, why.message)
	_ = s.finish(0)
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

// maxAggregated bounds the bytes that a sink keeps. It is enough even with many log probabilities for each token. Only a test lowers it.
var maxAggregated = 16 * maxRecord

var errTooLarge = errors.New("the response is too large to be aggregated")

func (s *aggregator) pass(record []byte, e dialect.Event) { s.body.Add(record, e) }

func (s *aggregator) write(appendRecords func([]byte) []byte) {
	s.scratch = appendRecords(s.scratch[:0])
	for records := s.scratch; len(records) > 0; {
		// The last record may lack its line end.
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
	s.x.detectTruncation(promptTokens)
	s.x.start(http.StatusOK)

	// The engine has done its work, so it is no error if the client is gone.
	to := s.x.client()
	_ = to.write(body, false)
	return nil
}

func (s *aggregator) fail(why *refusal, _ *dialect.Tracker) { s.g.fail(s.x, why) }

func (s *aggregator) aggregates() bool { return true }
func (s *aggregator) buffers() bool    { return true }

func (s *aggregator) reset() bool {
	s.body = dialect.NewAggregator(s.form)
	s.tracker = dialect.NewTracker(s.form, false)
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

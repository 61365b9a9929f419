package dialect

import "time"

// codec reads and writes the responses of one family of API formats. A codec embeds the Tracker that it serves, so that the two need
// only one allocation.
type codec interface {
	recordReader
	recordWriter
	recordJoiner
}

// recordReader turns records into Events.
type recordReader interface {
	// follow reads the JSON of a record.
	follow(data []byte) Event
	// followBody reads a response that is one body, as if it were a stream. The last Event of a whole response is Done.
	followBody(body []byte, yield func(Event))
	// forget undoes the last record with text. The arguments are the lengths of its text and thinking.
	forget(text, thinking int)
	// complete reports whether a response that has given its finish reason lacks only its closing records.
	complete() bool
	// halfCall reports whether a tool call has begun and is not whole.
	halfCall() bool
}

// recordWriter turns Events into records. Only appendStart changes any state, because the Tracker follows what the others write.
type recordWriter interface {
	appendStart(b []byte, s responseStart) []byte
	appendCall(b []byte, c callPiece) []byte
	appendText(b []byte, ev Event) []byte
	appendEnd(b []byte, end End) []byte
	appendError(b []byte, status int, message string) []byte
}

// responseStart is the beginning of a response that the Tracker writes itself.
type responseStart struct {
	Asked
	at     time.Time
	counts Usage // as far as the engine has reported them
}

// recordJoiner joins the records of a second response to the same request onto the client's response. See Replay.
type recordJoiner interface {
	// classify returns what a record that r.other has just followed would be in the client's response.
	classify(r *Replay, data []byte, ev Event) recordRole
	// rewrite appends the JSON of such a record with the ids of the client's response, and with ev's text.
	rewrite(b, data []byte, ev Event, other *Tracker) []byte
}

// recordCollector collects the records of one family of API formats into one body. It embeds the Aggregator that it serves.
type recordCollector interface {
	add(data []byte, ev Event)
	appendBody(b []byte) []byte
}

// NewTracker returns a Tracker for a new response. usage says whether the client wants token counts in the stream
// (stream_options.include_usage).
func NewTracker(f Form, usage bool) *Tracker {
	var t *Tracker
	switch f {
	case Generate, Chat:
		c := &lineCodec{}
		c.codec = c
		t = &c.Tracker
	case ChatCompletions, Completions:
		c := &chunkCodec{}
		c.codec = c
		t = &c.Tracker
	case Messages:
		c := &messagesCodec{}
		c.codec = c
		c.blocks = c.storage[:0]
		t = &c.Tracker
	default:
		c := &responsesCodec{}
		c.codec = c
		c.items = c.storage[:0]
		t = &c.Tracker
	}

	t.form = f
	t.wantsUsage = usage
	return t
}

// NewAggregator returns an empty Aggregator.
func NewAggregator(f Form) *Aggregator {
	var aggregator *Aggregator
	switch f {
	case Generate, Chat:
		c := &lineAggregator{}
		c.collector = c
		aggregator = &c.Aggregator
	case ChatCompletions, Completions:
		c := &chunkAggregator{}
		c.collector = c
		aggregator = &c.Aggregator
	case Messages:
		c := &messageAggregator{}
		c.collector = c
		aggregator = &c.Aggregator
	default:
		c := &responsesAggregator{}
		c.collector = c
		aggregator = &c.Aggregator
	}

	aggregator.form = f
	return aggregator
}

// frame is a record that is split into its JSON and what stands around it.
type frame struct {
	sse         // a line of NDJSON counts as an event without a name
	isDone bool // the record is "data: [DONE]", and has no JSON
}

// unframe finds the JSON of a record. If there is none, the frame's hasData is false.
func (f Form) unframe(rec []byte) frame {
	if f.isNDJSON() {
		return frame{data: rec, hasData: skipSpace(rec, 0) < len(rec)}
	}

	e := parseSSE(rec)
	if string(e.data) == "[DONE]" {
		return frame{isDone: true}
	}
	return frame{sse: e}
}

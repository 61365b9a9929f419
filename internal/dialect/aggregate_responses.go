package dialect

// responsesAggregator collects the events of a response that was translated to OpenAI's Responses
// API. The last event has the whole body.
type responsesAggregator struct {
	Aggregator
	object []byte // the raw response object of the last event that had one
}

func (a *responsesAggregator) add(data []byte, _ Event) {
	if object := member(data, "response"); object != nil {
		a.object = append(a.object[:0], object...)
	}
}

func (a *responsesAggregator) appendBody(b []byte) []byte { return append(b, a.object...) }

package dialect

import (
	"bufio"
	"errors"
	"io"
)

// responseStream is the body of a translated stream. It reads from the engine only when it has nothing left to return.
type responseStream struct {
	io.Closer
	t       *translation
	records *bufio.Scanner
	cut     bool  // the last record lacks its line end
	read    int   // how much of t.out was returned
	err     error // returned once t.out has been read
}

func newResponseStream(t *translation, in io.Reader, body io.Closer) *responseStream {
	s := &responseStream{Closer: body, t: t, records: bufio.NewScanner(in)}
	s.records.Buffer(nil, maxEngineRecord)
	s.records.Split(func(data []byte, ended bool) (int, []byte, error) {
		n := t.from.form.Split(data)
		if n == 0 && ended {
			n, s.cut = len(data), true
		}
		if n == 0 {
			return 0, nil, nil
		}
		return n, data[:n], nil
	})
	return s
}

// Untranslatable reports whether a translated stream has ended with an error because of what the model generated, such as a tool call
// with invalid arguments. The engine has not failed, and another one would probably generate the same.
func Untranslatable(body io.Reader) bool {
	s, translated := body.(*responseStream)
	return translated && s.t.fault != nil && s.t.fault.final
}

func (s *responseStream) Read(p []byte) (int, error) {
	if s.read == len(s.t.out) {
		s.read, s.t.out = 0, s.t.out[:0]
		if s.t.ended && s.t.fault == nil && s.err == nil {
			s.records.Scan() // reaches the end of the engine's body, so that its connection can be reused
		}
		if s.fill(); len(s.t.out) == 0 {
			if s.t.ended {
				s.err = io.EOF
			}
			return 0, s.err
		}
	}
	n := copy(p, s.t.out[s.read:])
	s.read += n
	return n, nil
}

// fill translates records until the client has something to read, or the stream is over.
func (s *responseStream) fill() {
	for len(s.t.out) == 0 && s.err == nil && !s.t.ended {
		if !s.records.Scan() {
			s.over(s.records.Err())
			return
		}
		s.translate(s.records.Bytes())
	}
}

func (s *responseStream) translate(rec []byte) {
	t := s.t
	e := t.from.form.unframe(rec)
	if (rec[0] == ':' && !e.some) || string(e.event) == "ping" { // the gateway sends keep-alives that suit the client
		return
	}
	if !e.bad && !e.last && space(e.data, 0) == len(e.data) {
		return
	}
	ev := t.from.Follow(rec)
	if ev.Garbage && s.cut && (t.opened || s.records.Err() != nil || e.some) {
		return // the stream broke in the middle of a record
	}
	if e.some {
		rec = e.data
	}
	t.take(ev, rec)
}

// over handles the end of the engine's body. An engine that has sent a finish reason need not send a last record.
func (s *responseStream) over(err error) {
	switch {
	case errors.Is(err, bufio.ErrTooLong):
		s.t.fail(badResponse("the engine sent a stream chunk of more than %d bytes", maxEngineRecord))
	case s.t.reason != "":
		s.t.take(Event{Done: true}, nil)
	}
	if s.err = err; err == nil {
		s.err = io.EOF
	}
}

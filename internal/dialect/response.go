package dialect

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/ollamamax/ollamamax/internal/lib/bounded"
	"github.com/ollamamax/ollamamax/internal/lib/rawjson"
)

// The limits of a response that is translated, in bytes.
const (
	maxEngineRecord = 4 << 20  // one record of a stream
	maxKept         = 64 << 20 // a whole body, or all that the translation of a stream must keep
)

// MaxErrorBody is how many bytes of an engine's error are read.
const MaxErrorBody = 64 << 10

// TranslateResponse turns an engine's response into the one that an engine with the client's API format would have sent. It changes
// the status, the body and the headers that describe the body. The engine may stream although the client does not, and the other way
// round. sent is when the request was sent.
//
// It waits for the first record, so that an error in that record can still set the HTTP status. It returns an error only if the body
// broke off before then. A stream that breaks later stays broken: it gets no end, and Read returns the engine's read error. The caller
// closes resp.Body in every case.
func (a Asked) TranslateResponse(resp *http.Response, engine Form, sent time.Time) error {
	if resp.StatusCode != http.StatusOK {
		body, err := io.ReadAll(io.LimitReader(resp.Body, MaxErrorBody))
		if err != nil {
			return err
		}
		status, body := a.Form.errorDialect().Reword(resp.StatusCode, body)
		SetBody(resp, status, body)
		return nil
	}

	// The buffer only serves to peek at the first byte, so it has bufio's smallest size.
	const peekBuffer = 16
	t := newTranslation(a, engine, sent)
	in := bufio.NewReaderSize(resp.Body, peekBuffer)
	var stream *responseStream
	if isStream(engine, resp.Header, in) {
		stream = newResponseStream(t, in, resp.Body)
		stream.fill()
		if stream.err != nil && len(t.out) == 0 && !t.ended {
			return unexpectedEOF(stream.err)
		}
	} else if err := t.readBody(in); err != nil {
		return err
	}

	// Once the client's stream has begun, an error is a record in it. Until then, the error is the whole response.
	streamBegun := stream != nil && a.Stream && t.opened
	switch {
	case t.fault != nil && !streamBegun:
		SetBody(resp, t.fault.status, a.Form.errorDialect().AppendError(nil, t.fault.status, t.fault.message, ""))
	case !a.Stream:
		SetBody(resp, http.StatusOK, t.aggregator.AppendBody(nil))
	case stream == nil:
		setStream(resp, a.Form, replacedBody{bytes.NewReader(t.out), resp.Body})
	default:
		setStream(resp, a.Form, stream)
	}
	return nil
}

// errorDialect returns the dialect in which a form writes errors.
func (f Form) errorDialect() Dialect { return DialectOf(f.Route()) }

// isStream reports whether a response is a stream of records. Server-sent events are recognized by their first byte, whatever the
// Content-Type says.
func isStream(f Form, h http.Header, body *bufio.Reader) bool {
	isJSON := strings.HasPrefix(h.Get("Content-Type"), "application/json")
	if f.isNDJSON() {
		return !isJSON
	}

	first, err := body.Peek(1)
	if err != nil {
		// Peek has consumed the error, but the next read must get it.
		body.Reset(failedReader{err})
		return true
	}

	beginsWithSpace := skipSpace(first, 0) == 1
	isOneBody := first[0] == '{' || (isJSON && beginsWithSpace)
	return !isOneBody
}

type failedReader struct{ err error }

func (r failedReader) Read([]byte) (int, error) { return 0, r.err }

func unexpectedEOF(err error) error {
	if err == io.EOF {
		return io.ErrUnexpectedEOF
	}
	return err
}

// readBody translates a response that is one body.
func (t *translation) readBody(in io.Reader) error {
	body, err := bounded.ReadAll(in, maxKept)
	switch {
	case errors.Is(err, bounded.ErrLimit):
		t.fail(tooLarge())
	case err != nil:
		return err
	case SaysError(body):
		t.fail(readFault(http.StatusOK, body))
	default:
		t.wholeBody = true
		t.from.codec.followBody(body, func(ev Event) { t.translateEvent(ev, body) })
		if !t.ended {
			t.fail(invalidResponse(body))
		}
	}
	return nil
}

// SaysError reports whether a body is an error. Some engines send one with status 200.
func SaysError(body []byte) bool {
	for key, v := range members(body) {
		hasError := string(key) == "error" && !rawjson.Value(v).IsEmpty()
		isErrorObject := string(key) == "object" && string(v) == `"error"`
		if hasError || isErrorObject {
			return true
		}
	}
	return false
}

// IsAborted reports whether a whole response says that its generation has failed, by its status or its finish reason.
func (f Form) IsAborted(body []byte) (aborted bool) {
	NewTracker(f, false).codec.followBody(body, func(ev Event) {
		if isAbort(ev.Reason) {
			aborted = true
		}
	})
	return aborted
}

// replacedBody is a new body that closes the engine's.
type replacedBody struct {
	io.Reader
	io.Closer
}

// SetBody gives a response another status and a JSON body. Closing the new body closes the old one.
func SetBody(resp *http.Response, status int, body []byte) {
	setHeader(resp, status, "application/json; charset=utf-8")
	resp.Header.Set("Content-Length", strconv.Itoa(len(body)))
	resp.Header.Del("Cache-Control")
	resp.ContentLength = int64(len(body))
	resp.Body = replacedBody{bytes.NewReader(body), resp.Body}
}

func setStream(resp *http.Response, f Form, body io.ReadCloser) {
	setHeader(resp, http.StatusOK, f.StreamType())
	if !f.isNDJSON() {
		resp.Header.Set("Cache-Control", "no-cache")
	}
	resp.Header.Del("Content-Length")
	resp.ContentLength = -1
	resp.Body = body
}

func setHeader(resp *http.Response, status int, contentType string) {
	if resp.Header == nil {
		resp.Header = http.Header{}
	}
	resp.StatusCode = status
	resp.Status = fmt.Sprintf("%d %s", status, http.StatusText(status))
	resp.Header.Set("Content-Type", contentType)
	resp.Header.Del("Content-Encoding")
}

// HasStreamType reports whether a response is a stream of records.
func HasStreamType(h http.Header) bool {
	kind := h.Get("Content-Type")
	return strings.HasPrefix(kind, "text/event-stream") || strings.HasPrefix(kind, "application/x-ndjson")
}

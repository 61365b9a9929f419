package engine

import (
	"bytes"
	"io"
	"net/http"
	"regexp"
	"strings"

	"github.com/tidwall/gjson"
)

// This file finds the errors in a response, so that secrets are masked there and nowhere else. Errors also come with status 200.

// maxHeldRecord is how many bytes of a record are held back until its end arrives.
const maxHeldRecord = 64 << 10

// errorFields are the places of an error in a JSON record. None of them contains generated text.
var errorFields = []string{"error", "detail", "0.error", "response.error", "choices.0.error"}

var binaryType = regexp.MustCompile(`^(audio/|image/|video/|application/octet-stream)`)

// maskErrors returns the body of a response with the secrets in its errors masked.
func (s secrets) maskErrors(path string, resp *http.Response) io.ReadCloser {
	failed := resp.StatusCode >= http.StatusMultipleChoices
	if !failed && binaryType.MatchString(resp.Header.Get("Content-Type")) {
		return resp.Body
	}
	hasText := strings.Contains(path, "/audio/") || path == "/metrics"
	return &maskedBody{ReadCloser: resp.Body, secrets: s, failed: failed, hasText: hasText}
}

// maskedBody passes a response on record by record. A record is a line, or a JSON document of several lines.
type maskedBody struct {
	io.ReadCloser
	secrets secrets
	failed  bool   // the rest of the body is an error
	hasText bool   // a record that is not JSON may be a result: a transcript, or the rest of a long record
	held    []byte // read, but not passed on yet
	ready   int    // how many of these bytes are masked
	err     error  // of the last read
}

func (b *maskedBody) Read(p []byte) (int, error) {
	for len(p) > 0 && b.ready == 0 && b.err == nil {
		var n int
		n, b.err = b.ReadCloser.Read(p)
		b.held = append(b.held, p[:n]...)
		b.maskRecords()
	}
	n := copy(p, b.held[:b.ready])
	b.held, b.ready = b.held[n:], b.ready-n
	if len(b.held) > 0 {
		return n, nil
	}
	return n, b.err
}

// maskRecords masks the held records that are complete, or cannot be held any longer.
func (b *maskedBody) maskRecords() {
	for b.ready < len(b.held) {
		record, complete := firstRecord(b.held[b.ready:])
		if !complete && b.err == nil && len(record) < maxHeldRecord {
			return
		}
		payload := bytes.TrimSpace(bytes.TrimPrefix(record, []byte("data:")))
		b.maskRecord(payload)
		b.hasText = b.hasText || (!complete && beginsJSON(payload))
		b.ready += len(record)
	}
}

// firstRecord returns the record with which a text begins. A document of several lines ends only with the body.
func firstRecord(text []byte) (record []byte, complete bool) {
	line, _, found := bytes.Cut(text, []byte("\n"))
	trimmed := bytes.TrimSpace(line)
	if !found {
		return text, len(trimmed) == 0 // spaces keep a connection alive
	}
	if beginsJSON(trimmed) && bytes.ContainsAny(trimmed[len(trimmed)-1:], "{[,:") {
		return text, false
	}
	return text[:len(line)+1], true
}

func beginsJSON(text []byte) bool { return len(text) > 0 && (text[0] == '{' || text[0] == '[') }

func (b *maskedBody) maskRecord(record []byte) {
	event, isEvent := bytes.CutPrefix(record, []byte("event:"))
	switch {
	case b.failed:
		b.secrets.mask(record)
	case isEvent:
		b.failed = string(bytes.TrimSpace(event)) == "error"
	case !b.secrets.occurIn(record):
	case beginsJSON(record):
		b.secrets.maskErrorFields(record)
	case !b.hasText: // such as a proxy's error page
		b.secrets.mask(record)
	}
}

// maskErrorFields masks the errors in a JSON record, which may be cut off.
func (s secrets) maskErrorFields(record []byte) {
	get := gjson.Parse(string(record)).Get
	if get("type").Str == "error" || get("message").Type == gjson.String { // a model's message is an object
		s.mask(record)
		return
	}
	for _, path := range errorFields {
		field := get(path)
		s.mask(record[field.Index:][:len(field.Raw)])
	}
}

package native

import (
	"bufio"
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strconv"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/lib/bounded"
)

// maxRecord bounds a line of a stream, and a whole body, in bytes.
const maxRecord = 64 << 20

// TranslateResponse changes the engine's response to the call into that of the client's route. Call it once. After an error, the caller
// closes the body.
func (c *Call) TranslateResponse(resp *http.Response) error {
	resp.Header.Del("Content-Length")
	if c.streams && resp.StatusCode == http.StatusOK {
		lines := bufio.NewScanner(resp.Body)
		lines.Buffer(nil, maxRecord)
		lines.Split(wholeLines)

		resp.Header.Set("Content-Type", "text/event-stream")
		resp.Header.Set("Cache-Control", "no-cache")
		resp.Body = &stream{Closer: resp.Body, lines: lines, reply: c.reply}
		resp.ContentLength = -1
		return nil
	}

	record, err := bounded.ReadAll(resp.Body, maxRecord)
	if err != nil {
		return fmt.Errorf("read the engine's response: %w", err)
	}
	body, err := c.bodyFor(resp.StatusCode, record)
	if err != nil {
		return err
	}

	resp.Header.Set("Content-Type", "application/json")
	resp.Header.Set("Content-Length", strconv.Itoa(len(body)))
	resp.ContentLength = int64(len(body))
	resp.Body = struct {
		io.Reader
		io.Closer
	}{bytes.NewReader(body), resp.Body}
	return nil
}

// bodyFor returns the client's body for a whole response or an error.
func (c *Call) bodyFor(status int, record []byte) (body []byte, err error) {
	var value any
	if status == http.StatusOK {
		value, err = c.reply.whole(record)
	} else {
		message := cmp.Or(gjson.GetBytes(record, "error").Str, string(record))
		value = c.reply.errorBody(status, message)
	}
	if err != nil {
		return nil, err
	}

	body, err = json.Marshal(value)
	return append(body, '\n'), err
}

// wholeLines is like bufio.ScanLines, but drops a last line that has no line end, because the stream broke off inside it.
func wholeLines(data []byte, _ bool) (advance int, line []byte, err error) {
	return bufio.ScanLines(data, false)
}

// stream converts the lines of a response as they are read.
type stream struct {
	io.Closer
	lines   *bufio.Scanner
	reply   reply
	pending bytes.Buffer
}

func (s *stream) Read(p []byte) (int, error) {
	for s.pending.Len() == 0 {
		if !s.lines.Scan() {
			return 0, cmp.Or(s.lines.Err(), io.EOF)
		}
		if err := s.convert(s.lines.Bytes()); err != nil {
			return 0, err
		}
	}
	return s.pending.Read(p)
}

func (s *stream) convert(line []byte) error {
	events, err := s.reply.events(line)
	if err != nil {
		return err
	}

	for _, e := range events {
		data := []byte("[DONE]")
		if _, ends := e.data.(done); !ends {
			data, err = json.Marshal(e.data)
		}
		if err != nil {
			return err
		}

		if e.name != "" {
			fmt.Fprintf(&s.pending, "event: %s\n", e.name)
		}
		fmt.Fprintf(&s.pending, "data: %s\n\n", data)
	}
	return nil
}

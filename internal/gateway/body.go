package gateway

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/klauspost/compress/zstd"
)

// readBody reads the whole body into memory, within the limits for one body and for all together.
func (g *Gateway) readBody(x *exchange) ([]byte, error) {
	r, max := x.r, g.cfg().MaxBodyBytes
	if r.ContentLength > max {
		return nil, tooLarge(max)
	}
	if r.ContentLength == 0 {
		return nil, nil
	}
	impatient := newImpatientReader(x, g.cfg().Timeouts.Read)
	impatient.bodies, impatient.caller = &g.bodies, g.caller(r)
	defer x.progress.reading.Store(nil)
	body, err := readAll(io.LimitReader(impatient, max+1), r.ContentLength, r.ContentLength/4) // the client may claim any length
	if err != nil {
		if over := contextError(x.ctx); over != nil && !errors.Is(over, context.Canceled) { // if it is canceled, the client is gone
			return nil, over
		}
		if errors.As(err, new(*refusal)) {
			return nil, err
		}
		return nil, badRequest("read request body: " + err.Error())
	}
	if int64(len(body)) > max {
		return nil, tooLarge(max)
	}
	return body, nil
}

// spare is the extra capacity of a body's buffer, which lets prepareBody change the body in place.
const spare = 256

// readAll is io.ReadAll with less memory: it keeps small pieces, and copies them once. expected is the length of the text, or more, and
// negative if it is unknown. The full buffer is allocated only after proof bytes have arrived.
func readAll(r io.Reader, expected, proof int64) ([]byte, error) {
	var full [][]byte
	var last []byte
	join := func(room int64) []byte {
		text := make([]byte, 0, room+spare)
		for _, piece := range full {
			text = append(text, piece...)
		}
		return append(text, last...)
	}
	for received := int64(0); ; {
		if len(last) == cap(last) {
			if expected > received && (received >= proof || expected <= freeBody) {
				full, last = nil, join(expected)
			} else {
				full, last = append(full, last), make([]byte, 0, max(smallBuffer, received/16))
			}
		}
		n, err := r.Read(last[len(last):cap(last)])
		last, received = last[:len(last)+n], received+int64(n)
		switch {
		case err == io.EOF && int64(len(last)) < received:
			return join(received), nil
		case err == io.EOF:
			return last, nil
		case err != nil:
			return nil, err
		}
	}
}

func tooLarge(max int64) error {
	return refuse(http.StatusRequestEntityTooLarge, fmt.Sprintf(
		"request body is larger than %d bytes: send a smaller request, or raise gateway.max_body_bytes on this node", max,
	))
}

// impatientReader reads a client's body. The client has a time limit for each piece and a minimum rate for the whole.
// Reading ends with the exchange.
type impatientReader struct {
	x        *exchange
	control  *http.ResponseController
	bodies   *bodies // reserves memory; nil for a body that is not kept
	caller   string
	timeout  time.Duration
	extended time.Time // when the deadline was last set; the server itself sets it for the first piece
	received int64
	waited   time.Duration // spent in reads
}

// minBodyRate is the least number of bytes a second. Without it, a client could hold a connection for ever with a byte
// from time to time.
const minBodyRate = 1 << 10

func newImpatientReader(x *exchange, timeout time.Duration) *impatientReader {
	control := http.NewResponseController(x.w)
	x.progress.reading.Store(control) // Cancel ends a Read that waits
	i := &impatientReader{x: x, control: control, timeout: timeout}
	if over, limited := x.ctx.Deadline(); limited && x.r.ContentLength != 0 { // the time may be over before the first Read
		i.extendDeadline(time.Now(), over)
	}
	return i
}

func (i *impatientReader) Read(p []byte) (int, error) {
	if i.ended() {
		return 0, context.Canceled
	}
	over, limited := i.x.ctx.Deadline()
	now := time.Now()
	switch {
	case i.extended.IsZero():
		i.extended = now
		if limited {
			i.extendDeadline(now, over)
		}
	case now.Sub(i.extended) > i.timeout/8:
		i.extended = now
		i.extendDeadline(now, over)
	}
	if err := contextError(i.x.ctx); err != nil { // after extendDeadline: Cancel sets the deadline of a later read itself
		return 0, i.giveUp(err)
	}
	n, err := i.x.r.Body.Read(p)
	i.received += int64(n)
	i.waited += time.Since(now)
	if i.bodies != nil {
		if full := i.bodies.reserve(i.x, i.received, i.caller); full != nil {
			return n, i.giveUp(full)
		}
	}
	if err == io.EOF {
		_ = i.control.SetReadDeadline(time.Time{}) // the response may take longer
	}
	return n, err
}

// giveUp returns err. It also ends the server's wait for the rest of the body.
func (i *impatientReader) giveUp(err error) error {
	if !i.ended() {
		_ = i.control.SetReadDeadline(time.Now())
	}
	return err
}

// ended reports whether the exchange is over, or its client is gone. A transport may still read an upload then, but the connection may
// already serve the client's next request, which a deadline would break.
func (i *impatientReader) ended() bool { return errors.Is(context.Cause(i.x.ctx), context.Canceled) }

// extendDeadline gives the client time for the next pieces, but not beyond over, the exchange's own deadline, if it has one.
func (i *impatientReader) extendDeadline(now, over time.Time) {
	earned := time.Duration(min(i.received/minBodyRate, 1<<30)) * time.Second
	at := now.Add(min(i.timeout, i.timeout+earned-i.waited))
	if !over.IsZero() && over.Before(at) {
		at = over
	}
	_ = i.control.SetReadDeadline(at) // servers that cannot set deadlines have none
}

// maxDecompressed bounds the text of a compressed body. Ollama has the same limit.
const maxDecompressed = 20 << 20

// decompress returns the text of a body in zstd. hold reserves memory while the text grows, since a few hundred bytes can become
// megabytes.
func decompress(body []byte, hold func(int64) error) ([]byte, error) {
	d, err := zstd.NewReader(bytes.NewReader(body), zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxMemory(8<<20))
	if err != nil {
		return nil, badRequest("failed to decompress request body")
	}
	defer d.Close()
	text, err := readAll(io.LimitReader(&reservingReader{Reader: d, reserve: hold}, maxDecompressed+1), -1, 0)
	if errors.As(err, new(*refusal)) {
		return nil, err
	}
	if len(text) > maxDecompressed {
		return nil, badRequest(fmt.Sprintf(
			"failed to decompress request body: it expands to more than %d bytes; send it without compression", maxDecompressed,
		))
	}
	if err != nil {
		return nil, badRequest("failed to decompress request body")
	}
	return text, nil
}

// reservingReader reserves memory for each piece before its reader keeps the piece.
type reservingReader struct {
	io.Reader
	reserve func(int64) error
	read    int64
}

func (h *reservingReader) Read(p []byte) (int, error) {
	n, err := h.Reader.Read(p)
	if h.read += int64(n); n > 0 {
		if full := h.reserve(h.read); full != nil {
			return 0, full
		}
	}
	return n, err
}

// upload is a body that goes to the engine while it arrives. It can be read only once.
type upload struct {
	mu   sync.Mutex // held while the client is read
	src  io.Reader
	read atomic.Bool // an attempt has read some of it
}

// begun tells whether an attempt has read some of the body. No other attempt can follow then.
func (u *upload) begun() bool { return u.read.Load() }

// attempt returns the body for one attempt. Its Close leaves an unread body to the next attempt.
func (u *upload) attempt() io.ReadCloser { return &uploadAttempt{of: u} }

type uploadAttempt struct {
	of     *upload
	closed bool // guarded by of.mu
}

func (a *uploadAttempt) Read(p []byte) (int, error) {
	a.of.mu.Lock()
	defer a.of.mu.Unlock()
	if a.closed {
		return 0, http.ErrBodyReadAfterClose
	}
	a.of.read.Store(true)
	return a.of.src.Read(p)
}

func (a *uploadAttempt) Close() error {
	a.of.mu.Lock()
	defer a.of.mu.Unlock()
	a.closed = true
	return nil
}

// streamed begins a request whose body goes to the engine while it arrives.
func (g *Gateway) streamed(x *exchange) *draft {
	d := newDraft(x)
	d.upload = &upload{src: newImpatientReader(x, g.cfg().Timeouts.Read)}
	return d
}

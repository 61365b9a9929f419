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
	r := x.r
	limit, remedy := g.bodyLimit()
	if r.ContentLength > limit {
		return nil, tooLarge(limit, remedy)
	}
	if r.ContentLength == 0 {
		return nil, nil
	}

	reader := newDeadlineReader(x, g.cfg().Timeouts.Read)
	reader.bodies = &g.bodies
	reader.caller = g.caller(r)
	defer x.progress.reading.Store(nil)

	// The reader reserves the whole body when its free part has arrived, and so before the full buffer is allocated.
	body, err := readAll(io.LimitReader(reader, limit+1), r.ContentLength, freeBody)
	if reader.received > limit {
		return nil, tooLarge(limit, remedy)
	}
	if err != nil {
		// A deadline or an operator may have ended the request. context.Canceled only means that the client is gone.
		if ctxErr := contextError(x.ctx); ctxErr != nil && !errors.Is(ctxErr, context.Canceled) {
			return nil, ctxErr
		}
		if errors.As(err, new(*refusal)) {
			return nil, err
		}
		return nil, badRequest("read request body: " + err.Error())
	}
	return body, nil
}

// spareCapacity is the extra capacity of a body's buffer, which lets prepareBody change the body in place.
const spareCapacity = 256

// unknownLength tells readAll that the length of the text is not known.
const unknownLength = -1

// readAll is like io.ReadAll, but needs less memory: it reads into small chunks, and copies them only once. expected is an upper bound for
// the text's length, or unknownLength. A large buffer of that size is allocated only after trustAfter bytes have arrived.
func readAll(r io.Reader, expected, trustAfter int64) ([]byte, error) {
	var filled [][]byte
	var last []byte
	join := func(capacity int64) []byte {
		text := make([]byte, 0, capacity+spareCapacity)
		for _, chunk := range filled {
			text = append(text, chunk...)
		}
		return append(text, last...)
	}

	for received := int64(0); ; {
		// When the last chunk is full, either all moves into one buffer of the expected size, or one more chunk is added.
		if len(last) == cap(last) {
			isSmall := expected <= freeBody
			isTrusted := received >= trustAfter || isSmall
			if expected > received && isTrusted {
				last = join(expected)
				filled = nil
			} else {
				filled = append(filled, last)
				last = make([]byte, 0, max(smallBuffer, received/16))
			}
		}

		n, err := r.Read(last[len(last):cap(last)])
		last = last[:len(last)+n]
		received += int64(n)
		switch {
		case err == io.EOF && int64(len(last)) < received:
			// The text is spread over several chunks.
			return join(received), nil
		case err == io.EOF:
			return last, nil
		case err != nil:
			return nil, err
		}
	}
}

// tooLarge returns the error for a body that this node can never take. If it has come from another node, that may know a larger one.
func tooLarge(limit int64, remedy string) error {
	return &refusal{
		status:    http.StatusRequestEntityTooLarge,
		elsewhere: true,
		message:   fmt.Sprintf("request body is larger than %d bytes: send a smaller request, or %s", limit, remedy),
	}
}

// deadlineReader reads a client's body. The client has a time limit for each chunk, and a minimum rate for the whole.
// Reading ends with the exchange.
type deadlineReader struct {
	x        *exchange
	control  *http.ResponseController
	bodies   *bodyBudget // reserves memory; nil for a body that is not kept
	caller   string
	timeout  time.Duration
	extended time.Time // when the deadline was last set; the server itself sets it for the first chunk
	received int64
	waited   time.Duration // spent in reads
}

// minBodyRate is the least number of bytes a second. Without it, a client could hold a connection for ever with a byte
// from time to time.
const minBodyRate = 1 << 10

func newDeadlineReader(x *exchange, timeout time.Duration) *deadlineReader {
	control := http.NewResponseController(x.w)
	// Gateway.Cancel uses the controller to interrupt a Read.
	x.progress.reading.Store(control)

	// The request's deadline may pass before the first Read.
	i := &deadlineReader{x: x, control: control, timeout: timeout}
	if deadline, hasDeadline := x.ctx.Deadline(); hasDeadline && x.r.ContentLength != 0 {
		i.extendDeadline(time.Now(), deadline)
	}
	return i
}

func (i *deadlineReader) Read(p []byte) (int, error) {
	if i.ended() {
		return 0, context.Canceled
	}

	// The connection's deadline is extended only from time to time, and not for every read.
	deadline, hasDeadline := i.x.ctx.Deadline()
	now := time.Now()
	switch {
	case i.extended.IsZero():
		i.extended = now
		if hasDeadline {
			i.extendDeadline(now, deadline)
		}
	case now.Sub(i.extended) > i.timeout/8:
		i.extended = now
		i.extendDeadline(now, deadline)
	}

	// This check must follow extendDeadline, which may have overwritten the deadline by which Gateway.Cancel interrupts the read.
	if err := contextError(i.x.ctx); err != nil {
		return 0, i.giveUp(err)
	}

	n, err := i.x.r.Body.Read(p)
	i.received += int64(n)
	i.waited += time.Since(now)
	if i.bodies != nil && i.received >= freeBody {
		if full := i.reserve(); full != nil {
			return n, i.giveUp(full)
		}
	}

	// The read deadline must not limit the response, which may take longer.
	if err == io.EOF {
		_ = i.control.SetReadDeadline(time.Time{})
	}
	return n, err
}

// reserve counts the body's stated length in the budget, or else what has arrived.
func (i *deadlineReader) reserve() error {
	x := i.x
	size := x.r.ContentLength

	// Another node's request is refused instead, because two nodes could wait for each other's memory.
	mayWait := size > freeBody && x.reserved == 0 && !x.isFromPeer
	if !mayWait {
		return i.bodies.reserve(x, max(size, i.received), i.caller)
	}

	// The wait is not the client's fault, and with HTTP/2 a deadline ends the body even between two reads.
	_ = i.control.SetReadDeadline(time.Time{})
	err := i.bodies.awaitRoom(x, size, i.caller)
	deadline, _ := x.ctx.Deadline()
	i.extendDeadline(time.Now(), deadline)
	return err
}

// giveUp returns err. It also ends the server's wait for the rest of the body.
func (i *deadlineReader) giveUp(err error) error {
	if !i.ended() {
		_ = i.control.SetReadDeadline(time.Now())
	}
	return err
}

// ended reports whether the exchange is over, or its client is gone. A transport may still read an upload then, but the connection may
// already serve the client's next request, which a deadline would break.
func (i *deadlineReader) ended() bool { return errors.Is(context.Cause(i.x.ctx), context.Canceled) }

// extendDeadline gives the client time for the next chunks, but not beyond the request's own deadline, unless that is the zero time.
func (i *deadlineReader) extendDeadline(now, requestDeadline time.Time) {
	// Each minBodyRate bytes earn the client one more second. The cap keeps the Duration from overflowing.
	const maxSeconds = 1 << 30
	earned := time.Duration(min(i.received/minBodyRate, maxSeconds)) * time.Second
	at := now.Add(min(i.timeout, i.timeout+earned-i.waited))
	if !requestDeadline.IsZero() && requestDeadline.Before(at) {
		at = requestDeadline
	}

	// An error means that the server supports no deadlines.
	_ = i.control.SetReadDeadline(at)
}

// maxDecompressed bounds the text of a compressed body. Ollama has the same limit.
const maxDecompressed = 20 << 20

// decompress returns the text of a body in zstd. It calls reserve for memory while the text grows, since a few hundred bytes can become
// megabytes.
func decompress(body []byte, reserve func(int64) error) ([]byte, error) {
	const maxDecoderMemory = 8 << 20
	d, err := zstd.NewReader(bytes.NewReader(body), zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxMemory(maxDecoderMemory))
	if err != nil {
		return nil, badRequest("failed to decompress request body")
	}
	defer d.Close()

	limited := io.LimitReader(&reservingReader{Reader: d, reserve: reserve}, maxDecompressed+1)
	text, err := readAll(limited, unknownLength, 0)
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

// reservingReader reserves memory for all bytes that it has read, before it returns them.
type reservingReader struct {
	io.Reader
	reserve func(int64) error
	read    int64
}

func (h *reservingReader) Read(p []byte) (int, error) {
	n, err := h.Reader.Read(p)
	h.read += int64(n)
	if n > 0 {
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

// begun reports whether an attempt has read some of the body. No other attempt can follow then.
func (u *upload) begun() bool { return u.read.Load() }

// attempt returns the body for one attempt. Its Close leaves an unread body to the next attempt.
func (u *upload) attempt() io.ReadCloser { return &uploadAttempt{upload: u} }

type uploadAttempt struct {
	upload *upload
	closed bool // guarded by upload.mu
}

func (a *uploadAttempt) Read(p []byte) (int, error) {
	a.upload.mu.Lock()
	defer a.upload.mu.Unlock()
	if a.closed {
		return 0, http.ErrBodyReadAfterClose
	}
	a.upload.read.Store(true)
	return a.upload.src.Read(p)
}

func (a *uploadAttempt) Close() error {
	a.upload.mu.Lock()
	defer a.upload.mu.Unlock()
	a.closed = true
	return nil
}

// uploadDraft begins a request whose body goes to the engine while it arrives.
func (g *Gateway) uploadDraft(x *exchange) *draft {
	d := newDraft(x)
	d.upload = &upload{src: newDeadlineReader(x, g.cfg().Timeouts.Read)}
	return d
}

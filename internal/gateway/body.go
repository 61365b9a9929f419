package gateway

import (
	"bytes"
	"cmp"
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

// readBody reads the whole body into memory. If the budget for bodies is used up, it waits its turn.
func (g *Gateway) readBody(x *exchange) ([]byte, error) {
	if x.r.ContentLength == 0 {
		return nil, nil
	}

	body := g.newSpool(x)
	defer body.close()
	if err := g.receiveBody(x, body); err != nil {
		return nil, err
	}
	if body.size() > freeBody && !body.lacksDisk {
		if err := g.bodies.await(x, body.size(), g.caller(x.r)); err != nil {
			return nil, err
		}
	}
	return body.bytes()
}

// receiveBody reads the body from the client, within the limits for its size and its time.
func (g *Gateway) receiveBody(x *exchange, body *spool) error {
	limit, remedy := g.bodyLimit()
	if x.r.ContentLength > limit {
		return tooLarge(limit, remedy)
	}

	reader := newDeadlineReader(x, g.cfg().Timeouts.Read)
	defer x.progress.reading.Store(nil)
	err := body.fill(io.LimitReader(reader, limit+1), x.r.ContentLength)
	if reader.received > limit {
		return tooLarge(limit, remedy)
	}
	if err == nil {
		return nil
	}

	// A deadline or an operator may have ended the request. context.Canceled only means that the client is gone.
	if ctxErr := contextError(x.ctx); ctxErr != nil && !errors.Is(ctxErr, context.Canceled) {
		return ctxErr
	}
	if is[*refusal](err) {
		return reader.giveUp(err)
	}
	return badRequest("read request body: " + err.Error())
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
		if err == nil {
			continue
		}

		if isInChunks := int64(len(last)) < received; isInChunks {
			last = join(received)
		}
		if err == io.EOF {
			return last, nil
		}
		return last, err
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

	// The read deadline must not limit the response, which may take longer.
	if err == io.EOF {
		_ = i.control.SetReadDeadline(time.Time{})
	}
	return n, err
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

// reservingReader reserves memory for all bytes that it has read. If that fails, it returns the last
// ones with the error.
type reservingReader struct {
	io.Reader
	reserve func(int64) error
	read    int64
}

func (h *reservingReader) Read(p []byte) (int, error) {
	n, err := h.Reader.Read(p)
	h.read += int64(n)
	if err != nil && err != io.EOF {
		return n, err
	}
	return n, cmp.Or(h.reserve(h.read), err)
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

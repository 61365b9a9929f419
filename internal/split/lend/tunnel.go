package lend

import (
	"context"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"os"
	"sync"
	"time"
)

// join copies in both directions between a stream of the mesh and a connection on this machine, until both directions or ctx have
// ended. It then closes both. The stream is read through in.
func join(ctx context.Context, stream net.Conn, in io.Reader, local net.Conn) {
	closeBoth := func() { stream.Close(); local.Close() }
	defer closeBoth()
	defer context.AfterFunc(ctx, closeBoth)()
	var copying sync.WaitGroup
	defer copying.Wait()
	copying.Go(func() { transfer(local, in, closeBoth) })
	transfer(stream, local, closeBoth)
}

// transfer copies until the source ends, and tells the destination. After an error it calls abort.
func transfer(to net.Conn, from io.Reader, abort func()) {
	_, err := io.Copy(to, from)
	half, ok := to.(interface{ CloseWrite() error })
	if err != nil || !ok || half.CloseWrite() != nil {
		abort()
	}
}

// traffic counts what goes between a borrower and its server.
type traffic struct {
	mu     sync.Mutex
	work   int64
	waited time.Duration
	asked  time.Time // when the first bytes went to the server since its last ones came; zero: none did
}

// Work returns a number that grows whenever bytes pass, or the lender tells that its server computes.
func (t *traffic) Work() int64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.work
}

// Waited returns how long the borrower has waited for the server's responses in all, and whether it waits now.
func (t *traffic) Waited() (total time.Duration, now bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.waited, !t.asked.IsZero()
}

func (t *traffic) count(sent, received int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.work++
	if sent > 0 && t.asked.IsZero() {
		t.asked = time.Now()
	} else if received > 0 && !t.asked.IsZero() {
		t.waited, t.asked = t.waited+time.Since(t.asked), time.Time{}
	}
}

// counted is the borrower's connection with its llama-server.
type counted struct {
	net.Conn
	traffic *traffic
}

// Read joins the 30 small pieces that llama.cpp sends for each token. Sent one by one, they take most of a millisecond.
func (c counted) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if err == nil && moreFollows(b[:n]) && c.SetReadDeadline(time.Now().Add(maxGathering)) == nil {
		for more := 0; err == nil && n < len(b) && moreFollows(b[:n]); n += more {
			more, err = c.Conn.Read(b[n:])
		}
		if err == nil || errors.Is(err, os.ErrDeadlineExceeded) {
			err = c.SetReadDeadline(time.Time{})
		}
	}
	c.traffic.count(n, 0)
	return n, err
}

// maxGathering is the longest that Read waits for more pieces, and so the most that a wrong guess of moreFollows can cost.
const maxGathering = 2 * time.Millisecond

// moreFollows guesses whether b has inputs of a computation, but not yet the whole command that starts it.
func moreFollows(b []byte) bool {
	const setTensor, header = 6, 1 + 8 // a message begins with its command and its length
	if len(b) == 0 || b[0] != setTensor {
		return false
	}
	for len(b) >= header {
		size := binary.LittleEndian.Uint64(b[1:])
		if size > uint64(len(b)-header) {
			break
		}
		if b[0] != setTensor {
			return false
		}
		b = b[header+size:]
	}
	return true
}

func (c counted) Write(b []byte) (int, error) {
	c.traffic.count(0, len(b))
	return c.Conn.Write(b)
}

func (c counted) CloseWrite() error { return c.Conn.(interface{ CloseWrite() error }).CloseWrite() }

package socket

import (
	"io"
	"net"
	"os"
	"runtime"
	"sync"
	"syscall"
)

// Direct returns a TCP or Unix connection with cheaper small reads and writes, and any other connection unchanged.
func Direct(c net.Conn) net.Conn {
	// SyscallConn fails only for a closed connection, whose next use returns an error.
	switch c := c.(type) {
	case *net.TCPConn:
		if raw, err := c.SyscallConn(); err == nil {
			return &direct{c, newRawStream(c, raw)}
		}
	case *net.UnixConn:
		if raw, err := c.SyscallConn(); err == nil {
			return &directUnix{c, newRawStream(c, raw)}
		}
	}
	return c
}

type direct struct {
	*net.TCPConn
	*rawStream
}

func (c *direct) Read(p []byte) (int, error)  { return c.read(p) }
func (c *direct) Write(p []byte) (int, error) { return c.write(p) }

type directUnix struct {
	*net.UnixConn
	*rawStream
}

func (c *directUnix) Read(p []byte) (int, error)  { return c.read(p) }
func (c *directUnix) Write(p []byte) (int, error) { return c.write(p) }

// rawStream does a connection's small reads and writes by raw system calls, which bypass Go's scheduler.
type rawStream struct {
	conn    net.Conn
	raw     syscall.RawConn
	in, out direction

	// yields makes Write let the other goroutines run first, so that the writes of many requests come in a row. That helps because each
	// write wakes the receiving process, which then takes over the core and its caches. It is set only if Go has a single thread:
	// with several, yielding would merely wake another one.
	yields bool
}

func newRawStream(conn net.Conn, raw syscall.RawConn) *rawStream {
	s := &rawStream{conn: conn, raw: raw, yields: runtime.GOMAXPROCS(0) == 1}
	s.in.call = s.in.read
	s.out.call = s.out.write
	return s
}

// direction is the reading or the writing side of a connection. A syscall.RawConn does its I/O through a callback. A new closure for
// each call would allocate, so the callback is created once, and its argument and results pass through this struct.
type direction struct {
	mu    sync.Mutex            // held during a Read or a Write
	call  func(fd uintptr) bool // the method read or write
	buf   []byte                // argument of the system call
	n     int                   // number of bytes that it transferred
	errno syscall.Errno         // its error, or 0
}

func (d *direction) read(fd uintptr) bool  { return d.retry(rawRead, fd) }
func (d *direction) write(fd uintptr) bool { return d.retry(rawWrite, fd) }

// retry makes a system call, and repeats it if a signal interrupts it. It returns false if the socket is not ready. The RawConn then
// waits for the socket and calls again.
func (d *direction) retry(call func(fd uintptr, p []byte) (int, syscall.Errno), fd uintptr) bool {
	for {
		n, errno := call(fd, d.buf)
		switch errno {
		case syscall.EINTR:
			continue
		case syscall.EAGAIN:
			return false
		}

		d.n = n
		d.errno = errno
		return true
	}
}

// transfer reads into p or writes from p, and returns the number of bytes. rawIO is the RawConn's Read or Write. The caller holds mu.
func (d *direction) transfer(p []byte, rawIO func(func(fd uintptr) bool) error) (int, error) {
	d.buf = p
	err := rawIO(d.call)
	d.buf = nil

	switch {
	case err != nil:
		return 0, err
	case d.errno != 0:
		return 0, d.errno
	}
	return d.n, nil
}

func (c *rawStream) read(p []byte) (int, error) {
	if len(p) == 0 {
		return c.conn.Read(p)
	}

	c.in.mu.Lock()
	defer c.in.mu.Unlock()
	n, err := c.in.transfer(p[:min(len(p), maxDirect)], c.raw.Read)
	switch {
	case err != nil:
		return 0, c.netError("read", err)
	case n == 0:
		return 0, io.EOF
	}
	return n, nil
}

func (c *rawStream) write(p []byte) (int, error) {
	// As in package net, the lock is held until all of p is written, so that concurrent writes do not mix.
	c.out.mu.Lock()
	defer c.out.mu.Unlock()

	if len(p) > maxDirect {
		return c.conn.Write(p)
	}

	if c.yields {
		runtime.Gosched()
	}

	done := 0
	for {
		n, err := c.out.transfer(p[done:], c.raw.Write)
		done += n
		if err != nil {
			return done, c.netError("write", err)
		}
		if done == len(p) {
			return done, nil
		}
	}
}

// netError turns an error of transfer into the one that package net would return.
func (c *rawStream) netError(op string, err error) error {
	// An HTTP server ends one read of each request with a deadline, so this must be cheap. A type switch is enough, because transfer does
	// not wrap errors.
	switch cause := err.(type) {
	case *net.OpError:
		err = cause.Err
	case syscall.Errno:
		err = os.NewSyscallError(op, cause)
	}
	local := c.conn.LocalAddr()
	return &net.OpError{Op: op, Net: local.Network(), Source: local, Addr: c.conn.RemoteAddr(), Err: err}
}

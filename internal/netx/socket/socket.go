// Package socket makes small reads and writes on connections cheaper, by system calls without Go's scheduler.
//
// Go's runtime expects that every system call may block. If a call takes longer than about 20 µs, the runtime wakes another thread
// to run the other goroutines. A small write to a non-blocking socket takes about that long, because the kernel delivers the packet
// within the call. So a gateway with thousands of small requests a second spends half of its time on waking threads for nothing.
//
// This package makes such calls without telling the runtime. They cannot block, because the sockets are non-blocking.
// They delay the other goroutines of the same thread by a few microseconds.
//
// Everything else works as in package net: waiting, deadlines, closing, errors and large pieces. In addition,
// TCP connections have a method Quiet, which package roundtrip needs to reuse them.
//
// Start reading at Direct.
package socket

import "net"

// maxDirect is the maximum number of bytes of a direct call. Larger pieces go through package net, because copying
// them takes longer than waking a thread.
const maxDirect = 64 << 10

// Listen returns a listener whose connections are Direct.
func Listen(l net.Listener) net.Listener { return listener{l} }

type listener struct{ net.Listener }

func (l listener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return Direct(c), nil
}

// Quiet reports whether there is nothing to read: no data, no end of the stream and no error. It never waits.
func (c *direct) Quiet() bool { return !readable(c.raw) }

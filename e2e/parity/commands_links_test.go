package parity

import (
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// slowRate is the speed of a slow link, in bytes a second. The weights of medium need 30 s at it.
const slowRate = 100e3

// links carry the traffic between nodes. Each node announces a port of this proxy instead of its own.
type links struct {
	latency time.Duration
	slow    atomic.Bool

	mu     sync.Mutex
	cutOff *machine          // that reaches no other, or nil
	cutPID int               // of its node, which may stop while connections still arrive
	open   map[net.Conn]bool // from callers
}

// forward passes the connections to one port of a host on to another one.
func (l *links) forward(t *testing.T, host, from, to string) {
	listener, err := net.Listen("tcp", net.JoinHostPort(host, from))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { listener.Close() })

	go func() {
		for {
			caller, err := listener.Accept()
			if err != nil {
				return
			}
			go l.connect(caller, host, to)
		}
	}()
}

// cut ends the connections from and to a machine, and refuses new ones. nil mends the links.
func (l *links) cut(m *machine) {
	l.mu.Lock()
	defer l.mu.Unlock()

	l.cutOff = m
	if m != nil {
		l.cutPID = m.node.running.Process.Pid
	}
	for caller := range l.open {
		l.closeIfCut(caller)
	}
}

// closeIfCut closes a connection with the machine that is cut off. The caller holds the lock.
func (l *links) closeIfCut(caller net.Conn) (closed bool) {
	if l.cutOff == nil {
		return false
	}

	isCalled := caller.LocalAddr().(*net.TCPAddr).IP.String() == l.cutOff.host()
	if !isCalled && !hasDialled(l.cutPID, caller) {
		return false
	}
	caller.Close()
	return true
}

// hasDialled reports whether a process is at the other end of a connection. All nodes dial from 127.0.0.1, so only their sockets tell.
func hasDialled(pid int, caller net.Conn) bool {
	sockets := map[string]bool{}
	files, _ := filepath.Glob(fmt.Sprintf("/proc/%d/fd/*", pid)) // the pattern is valid
	for _, file := range files {
		target, _ := os.Readlink(file) // it may be closed by now
		sockets[target] = true
	}

	const localColumn, inodeColumn = 1, 9
	port := fmt.Sprintf(":%04X", caller.RemoteAddr().(*net.TCPAddr).Port)
	table, _ := os.ReadFile("/proc/net/tcp") // without it, awaitMembers fails
	for line := range strings.Lines(string(table)) {
		if !strings.Contains(line, port) {
			continue
		}
		if row := strings.Fields(line); strings.HasSuffix(row[localColumn], port) && sockets["socket:["+row[inodeColumn]+"]"] {
			return true
		}
	}
	return false
}

// admit adds a connection to the open ones, unless it is cut.
func (l *links) admit(caller net.Conn) bool {
	l.mu.Lock()
	defer l.mu.Unlock()

	if l.closeIfCut(caller) {
		return false
	}
	l.open[caller] = true
	return true
}

func (l *links) forget(caller net.Conn) {
	l.mu.Lock()
	defer l.mu.Unlock()

	caller.Close()
	delete(l.open, caller)
}

func (l *links) connect(caller net.Conn, host, port string) {
	if !l.admit(caller) {
		return
	}
	defer l.forget(caller)

	callee, err := net.Dial("tcp", net.JoinHostPort(host, port))
	if err != nil {
		return
	}
	go l.carry(callee, caller)
	l.carry(caller, callee)
}

// carry copies one direction of a connection, and closes it at the end.
func (l *links) carry(from, to net.Conn) {
	defer to.Close()

	buffer := make([]byte, 1<<20)
	for {
		limit := len(buffer)
		if l.slow.Load() {
			limit = 16 << 10
		}
		n, err := from.Read(buffer[:limit])
		if err != nil {
			return
		}

		time.Sleep(l.latency)
		if l.slow.Load() {
			time.Sleep(time.Duration(n) * time.Second / slowRate)
		}
		if _, err := to.Write(buffer[:n]); err != nil {
			return
		}
	}
}

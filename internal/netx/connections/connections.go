// Package connections bounds how many connections of an HTTP server are open.
package connections

import (
	"container/list"
	"net"
	"net/http"
	"sync"
)

// Limit bounds how many connections are open. If there are too many, it closes the one that has been silent for longest, so clients that
// only connect cannot lock out those that send requests.
type Limit struct {
	max int

	mu     sync.Mutex
	open   int
	silent list.List                  // of net.Conn: no request is being served on them; the longest silent first
	places map[net.Conn]*list.Element // in silent
	ended  map[net.Conn]bool          // closed to make room, and the server has not noticed yet
}

// New returns a Limit of max connections.
func New(max int) *Limit {
	return &Limit{max: max, places: map[net.Conn]*list.Element{}, ended: map[net.Conn]bool{}}
}

// Changed is an http.Server's ConnState.
func (l *Limit) Changed(conn net.Conn, state http.ConnState) {
	if oldest := l.note(conn, state); oldest != nil {
		_ = oldest.Close() // the server notices later
	}
}

// note notes a connection's new state. It returns a connection that must be closed to make room, or nil.
func (l *Limit) note(conn net.Conn, state http.ConnState) (oldest net.Conn) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if place := l.places[conn]; place != nil {
		l.silent.Remove(place)
		delete(l.places, conn)
	}
	switch state {
	case http.StateNew, http.StateIdle:
		if !l.ended[conn] {
			l.places[conn] = l.silent.PushBack(conn)
		}
		if state == http.StateNew {
			l.open++
			return l.makeRoom()
		}
	case http.StateClosed, http.StateHijacked:
		if !l.ended[conn] {
			l.open--
		}
		delete(l.ended, conn)
	}
	return nil
}

// makeRoom takes out the connection that has been silent for longest, if there are too many. The caller holds the lock.
func (l *Limit) makeRoom() net.Conn {
	oldest := l.silent.Front()
	if l.open <= l.max || oldest == nil {
		return nil
	}
	conn := l.silent.Remove(oldest).(net.Conn)
	delete(l.places, conn)
	l.ended[conn] = true
	l.open--
	return conn
}

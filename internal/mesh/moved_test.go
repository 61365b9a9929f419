package mesh

import (
	"context"
	"os"
	"testing"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
)

// lateConn is a connection whose peer responds after a delay.
type lateConn struct {
	network.Conn
	delay  time.Duration
	closed bool
}

func (c *lateConn) Close() error { c.closed = true; return nil }

func (c *lateConn) NewStream(context.Context) (network.Stream, error) {
	return &lateStream{replyAt: time.Now().Add(c.delay)}, nil
}

type lateStream struct {
	network.Stream
	replyAt, deadline time.Time
}

func (s *lateStream) SetDeadline(at time.Time) error { s.deadline = at; return nil }
func (s *lateStream) Write(b []byte) (int, error)    { return len(b), nil }
func (s *lateStream) Reset() error                   { return nil }

func (s *lateStream) Read([]byte) (int, error) {
	if s.replyAt.After(s.deadline) {
		return 0, os.ErrDeadlineExceeded
	}
	return 1, nil
}

func TestOnlyADeadConnectionIsClosedAfterAMove(t *testing.T) {
	for name, tc := range map[string]struct {
		old, fresh time.Duration
		closed     bool
	}{
		"dead":                      {time.Hour, 0, true},
		"slow":                      {12 * time.Second, 0, false},
		"the whole network is away": {time.Hour, time.Hour, false},
	} {
		old := &lateConn{delay: tc.old}
		if closeIfDead(t.Context(), old, &lateConn{delay: tc.fresh}); old.closed != tc.closed {
			t.Errorf("%s: closed is %t", name, old.closed)
		}
	}
}

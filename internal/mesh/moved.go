package mesh

import (
	"context"
	"io"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
)

// movedPatience is how long an old connection may take to respond after a move. It is longer than heartbeats wait.
const movedPatience = 15 * time.Second

// checkMoved tests the other connections with a member that has connected over other addresses. If a laptop has moved to another
// network, nothing resets its old connections. The laptop is alive, so requests on them would wait for minutes.
// It leaves connections inside one network alone: they go on after a router's restart.
func (t *traversal) checkMoved(ctx context.Context) {
	t.mu.Lock()
	defer t.mu.Unlock()
	far := func(c network.Conn) bool { return relayed(c) || t.remote(c) }
	for _, fresh := range t.fresh {
		if !t.h.trusts(fresh.RemotePeer()) {
			continue
		}
		for _, old := range t.h.p2p.Network().ConnsToPeer(fresh.RemotePeer()) {
			same := addrIP(old.LocalMultiaddr()) == addrIP(fresh.LocalMultiaddr()) &&
				addrIP(old.RemoteMultiaddr()) == addrIP(fresh.RemoteMultiaddr())
			if !same && (far(old) || far(fresh)) {
				t.work.Go(func() { closeIfDead(ctx, old, fresh) })
			}
		}
	}
	t.fresh = nil
}

// closeIfDead closes old if the peer is silent there, but responds on fresh.
func closeIfDead(ctx context.Context, old, fresh network.Conn) {
	if IsTimeout(greet(ctx, old)) && greet(ctx, fresh) == nil {
		_ = old.Close() // it is gone, even after an error
	}
}

// greet exchanges the first line of a stream, which every libp2p host replies to.
func greet(ctx context.Context, c network.Conn) error {
	ctx, cancel := context.WithTimeout(ctx, movedPatience) // closing the host ends the wait
	defer cancel()
	s, err := c.NewStream(ctx)
	if err != nil {
		return err
	}
	defer func() { go s.Reset() }() // it waits while the connection's queue is full
	s.SetDeadline(time.Now().Add(movedPatience))
	if _, err := io.WriteString(s, "\x13/multistream/1.0.0\n"); err != nil {
		return err
	}
	_, err = s.Read(make([]byte, 1))
	return err
}

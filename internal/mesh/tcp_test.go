package mesh

import (
	"context"
	"errors"
	"net"
	"syscall"
	"testing"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/transport"
	ma "github.com/multiformats/go-multiaddr"
	manet "github.com/multiformats/go-multiaddr/net"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
	"github.com/ollamamax/ollamamax/internal/netx"
)

// bare is an upgrader that hands the test the plain TCP connections.
type bare struct {
	transport.Upgrader
	dialed    chan manet.Conn
	listening chan manet.Listener
}

func (b bare) Upgrade(_ context.Context, _ transport.Transport, c manet.Conn, _ network.Direction, _ peer.ID, _ network.ConnManagementScope) (transport.CapableConn, error) {
	b.dialed <- c
	return nil, errors.New("not upgraded")
}

func (b bare) GateMaListener(l manet.Listener) transport.GatedMaListener {
	b.listening <- l
	return nil
}

func (bare) UpgradeGatedMaListener(transport.Transport, transport.GatedMaListener) transport.Listener {
	return nil
}

// wsaeconnreset is Windows' error for a connection that was reset, which does not match syscall.ECONNRESET.
const wsaeconnreset = syscall.Errno(10054)

// TestConnectionsAreResetWhenTheyAreClosed checks that networkTCP does to its connections what libp2p does to its own.
func TestConnectionsAreResetWhenTheyAreClosed(t *testing.T) {
	testenv.SkipInWine(t, "a reliable report of a reset: on a busy machine, the reader may see a plain end")

	b := bare{dialed: make(chan manet.Conn, 1), listening: make(chan manet.Listener, 1)}
	tcp, err := newTCP(netx.System{}, b, &network.NullResourceManager{})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := tcp.Listen(ma.StringCast(loopbackTCP)); err != nil {
		t.Fatal(err)
	}
	l := <-b.listening
	defer l.Close()
	for _, closes := range []string{"who dialed", "who listened"} {
		if _, err := tcp.Dial(t.Context(), l.Multiaddr(), "peer"); err == nil || err.Error() != "not upgraded" {
			t.Fatal(err)
		}
		var near, far net.Conn = <-b.dialed, nil
		if far, err = l.Accept(); err != nil {
			t.Fatal(err)
		}
		if closes == "who listened" {
			near, far = far, near
		}
		_ = near.Close()
		if _, err := far.Read(make([]byte, 1)); !errors.Is(err, syscall.ECONNRESET) && !errors.Is(err, wsaeconnreset) {
			t.Errorf("%s closes: the other reads %v", closes, err)
		}
		_ = far.Close()
	}
}

// failingListener fails each Accept with its error.
type failingListener struct {
	net.Listener
	err error
}

func (l failingListener) Accept() (net.Conn, error) { return nil, l.err }

func TestOnlyAClosedListenerEndsLibp2psAcceptLoop(t *testing.T) {
	for cause, want := range map[error]bool{syscall.ENOTCONN: true, net.ErrClosed: false} {
		_, err := recordingListener{Listener: failingListener{err: &net.OpError{Op: "accept", Err: cause}}}.Accept()
		temporary, ok := err.(interface{ Temporary() bool })
		if got := ok && temporary.Temporary(); got != want {
			t.Errorf("%v: got temporary=%v, want %v", cause, got, want)
		}
	}
}

package mesh

import (
	"io"
	"testing"

	manet "github.com/multiformats/go-multiaddr/net"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

func TestSilentStrangersDoNotKeepAMemberFromConnectingAgain(t *testing.T) {
	t.Parallel()
	h, err := Open(Config{Listen: []string{loopbackTCP}, Limits: Limits{Connections: 16}}, newKey(t), nil, Deps{Admit: func(cluster.NodeID) error { return nil }})
	if err != nil {
		t.Fatal(err)
	}
	defer h.Close()
	member := openHost(t, loopbackTCP, Deps{})
	h.Protect([]cluster.NodeID{member.ID()})
	member.AddAddrs(h.ID(), h.Addrs())
	connect := func() {
		t.Helper()
		conn, err := member.Dial(t.Context(), h.ID(), "nothing/1")
		if err != nil {
			t.Fatal(err)
		}
		io.Copy(io.Discard, conn) // until the host has seen the stream
		conn.Close()
		member.Disconnect(h.ID())
	}
	connect()
	for range 16 / 4 {
		silent, err := manet.Dial(h.listening()[0])
		if err != nil {
			t.Fatal(err)
		}
		defer silent.Close()
	}
	connect()
}

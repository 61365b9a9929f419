package mesh

import (
	"errors"
	"io"
	"strings"
	"testing"

	"github.com/libp2p/go-libp2p"
	"github.com/libp2p/go-libp2p/core/crypto"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// oldHost listens for the protocol of 56f18c2, and is connected with a host of today.
func oldHost(t *testing.T, key crypto.PrivKey, with *Host) (host.Host, network.Conn) {
	t.Helper()
	old, err := libp2p.New(libp2p.Identity(key), libp2p.NoListenAddrs, libp2p.DisableMetrics())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { old.Close() })
	old.SetStreamHandler("/ollamamax/mesh/1", func(s network.Stream) { s.Reset() })
	info, err := peer.AddrInfoFromString(with.Addrs()[0])
	if err != nil {
		t.Fatal(err)
	}
	connected := make(chan struct{}, 1)
	defer with.Watch(func(cluster.NodeID) { signal(connected) })()
	if err := old.Connect(t.Context(), *info); err != nil {
		t.Fatal(err)
	}
	<-connected
	return old, with.bestConn(old.ID())
}

func TestADialNamesTheOldReleaseUntilItIsUpgraded(t *testing.T) {
	h, key := openHost(t, loopbackTCP, Deps{}), newKey(t)
	old, conn := oldHost(t, key, h)
	id := cluster.NodeID(old.ID().String())
	<-h.nat.identify.IdentifyWait(conn)
	if _, err := h.Dial(t.Context(), id, "echo/1"); !errors.Is(err, cluster.ErrOldRelease) {
		t.Fatalf("dial the old release: %v", err)
	}

	old.Close()
	h.Disconnect(id)
	upgraded, err := Open(Config{Listen: []string{loopbackTCP}}, key, nil, Deps{})
	if err != nil {
		t.Fatal(err)
	}
	defer upgraded.Close()
	h.AddAddrs(id, upgraded.Addrs())
	c, err := h.Dial(t.Context(), id, "echo/1")
	if err != nil {
		t.Fatalf("dial after the upgrade: %v", err)
	}
	c.Close()
}

func TestTheOldReleaseIsToldWhyItIsRefused(t *testing.T) {
	h := openHost(t, loopbackTCP, Deps{})
	old, _ := oldHost(t, newKey(t), h)
	s, err := old.Network().NewStream(t.Context(), h.p2p.ID())
	if err != nil {
		t.Fatal(err)
	}
	const greets = "\x13/multistream/1.0.0\n\x12/ollamamax/mesh/1\n"
	if _, err := io.WriteString(s, greets+"\x06join/1\x00\x00"); err != nil { // the zeros say that it has no certificate
		t.Fatal(err)
	}
	reply, err := io.ReadAll(s)
	if err != nil {
		t.Fatal(err)
	}
	var refused *RefusedError
	_, err = parseReply(greets, reply, h.ID())
	if !errors.As(err, &refused) || !strings.Contains(refused.Reason, "0.1.0") || !strings.HasSuffix(refused.Reason, "docs/upgrade.md") {
		t.Errorf("the answer %q means %v", reply, err)
	}
}

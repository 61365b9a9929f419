package mesh

import (
	"fmt"
	"strings"
	"testing"

	"github.com/libp2p/go-libp2p/core/event"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/p2p/protocol/identify"
	"github.com/libp2p/go-libp2p/p2p/protocol/identify/pb"
	"github.com/libp2p/go-msgio/pbio"
	ma "github.com/multiformats/go-multiaddr"
)

func TestAStrangerCannotFillTheMemoryByDescribingItself(t *testing.T) {
	t.Parallel()
	h, stranger := openHost(t, loopbackTCP, Deps{}), openHost(t, loopbackTCP, Deps{})
	long := strings.Repeat("/ws", 500)
	stranger.p2p.SetStreamHandler(identify.ID, func(s network.Stream) {
		defer s.Close()
		pbio.NewDelimitedWriter(s).WriteMsg(&pb.Identify{AgentVersion: &long, Protocols: []string{long}, ListenAddrs: [][]byte{
			ma.StringCast("/ip4/127.0.0.1/tcp/9").Bytes(), ma.StringCast("/ip4/127.0.0.1/tcp/9" + long).Bytes(), ma.StringCast("/dns4/" + strings.Repeat("a", 1500)).Bytes(),
		}})
	})
	identified, err := h.p2p.EventBus().Subscribe(new(event.EvtPeerIdentificationCompleted))
	if err != nil {
		t.Fatal(err)
	}
	defer identified.Close()
	if _, err := stranger.Connect(t.Context(), h.Addrs()); err != nil {
		t.Fatal(err)
	}
	awaitRelay(t, "the description arrives", func() bool { return len(identified.Out()) > 0 })
	store, p := h.p2p.Peerstore(), stranger.p2p.ID()
	protocols, _ := store.GetProtocols(p)
	agent, _ := store.Get(p, "AgentVersion")
	if kept := fmt.Sprint(store.Addrs(p), protocols, agent); len(kept) > 1000 || len(store.Addrs(p)) != 1 {
		t.Fatalf("%d bytes are kept, with %d addresses", len(kept), len(store.Addrs(p)))
	}
	stranger.Close()
	awaitRelay(t, "its addresses are forgotten", func() bool { return len(store.Addrs(p)) == 0 })
}

package mesh

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	dht "github.com/libp2p/go-libp2p-kad-dht"
	pb "github.com/libp2p/go-libp2p-kad-dht/pb"
	"github.com/libp2p/go-libp2p/core/connmgr"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/protocol"
	"github.com/libp2p/go-msgio/pbio"
	"golang.org/x/time/rate"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// The DHT is only used to find out where a member is, and stores no records. libp2p's DHT is made for an open network, and trusts what it
// is told. So dhtHost keeps non-members out of it, and dhtSender turns the addresses in its responses into hints, which the Finder
// verifies before it relies on them.
const (
	dhtPrefix   = "/ollamamax"
	dhtProtocol = dhtPrefix + "/kad/1.0.0"

	dhtTimeout     = 5 * time.Second // of a stream, which carries one request
	dhtStreams     = 256             // inbound, of all members
	dhtPerSecond   = 10              // new streams of one member, with bursts of four times as many
	dhtLookups     = 2               // at the same time
	dhtBucket      = 20              // Kademlia's k. A response has this many peers, plus the one that was asked for.
	maxDHTResponse = 256 << 10       // bytes
	maxAddrBytes   = 512             // bytes of an address
)

func (f *Finder) openDHT() (*dht.IpfsDHT, error) {
	return dht.New(dhtHost{f.host.nat.gated()},
		dht.ProtocolPrefix(dhtPrefix),
		dht.Mode(dht.ModeServer),
		dht.BucketSize(dhtBucket),
		dht.DisableValues(),
		dht.DisableProviders(),
		dht.DisableAutoRefresh(),
		// Without this, the DHT would send each new peer a request, and add it to the table.
		dht.LookupCheckConcurrency(0),
		dht.WithCustomMessageSender(func(host.Host, []protocol.ID) pb.MessageSenderWithDisconnect { return dhtSender{f} }),
		dht.OnRequestHook(func(_ context.Context, s network.Stream, _ *pb.Message) {
			// The peer may have been removed from the cluster since the stream began.
			if f.host.admit(cluster.NodeID(s.Conn().RemotePeer().String())) != nil {
				s.Reset()
			}
			f.fillTable()
		}))
}

// askDHT looks for some of the missing members. The responses name their neighbours in the table, too.
func (f *Finder) askDHT(ctx context.Context) {
	f.mu.Lock()
	table := f.dht
	missing := slices.Collect(maps.Keys(f.missing))
	f.mu.Unlock()
	f.fillTable()

	ctx, cancel := context.WithTimeout(ctx, 3*dhtTimeout)
	defer cancel()
	var work sync.WaitGroup
	for _, id := range sample(missing)[:min(len(missing), dhtLookups)] {
		if p, err := peer.Decode(string(id)); err == nil {
			// The result is not needed, because dhtSender records the addresses in each response.
			work.Go(func() { _, _ = table.FindPeer(ctx, p) })
		}
	}
	work.Wait()
}

// fillTable makes the routing table follow the connections. It is called before each use, so the table costs nothing in between.
func (f *Finder) fillTable() {
	f.mu.Lock()
	table := f.dht.RoutingTable()
	f.mu.Unlock()

	peers := f.dhtPeers()
	before := table.ListPeers()
	for _, p := range before {
		if !slices.Contains(peers, p) {
			table.RemovePeer(p)
		}
	}
	for _, p := range peers {
		if !slices.Contains(before, p) {
			// This fails if the peer's bucket is full, which is harmless.
			_, _ = table.TryAddPeer(p, true, false)
		}
	}
}

// dhtPeers returns the connected members that take part in the DHT.
func (f *Finder) dhtPeers() []peer.ID {
	members := f.members()
	return slices.DeleteFunc(f.host.p2p.Network().Peers(), func(p peer.ID) bool {
		speaks, err := f.host.p2p.Peerstore().FirstSupportedProtocol(p, dhtProtocol)
		return err != nil || speaks == "" || !slices.Contains(members, cluster.NodeID(p.String()))
	})
}

// dhtHost is the host as the DHT sees it.
type dhtHost struct{ gatedHost }

// SetStreamHandler limits the streams of members.
func (d dhtHost) SetStreamHandler(name protocol.ID, handle network.StreamHandler) {
	members := newStreamLimiter(dhtStreams, rate.Inf, dhtPerSecond)
	d.gatedHost.SetStreamHandler(name, func(s network.Stream) {
		release, err := members.acquire(cluster.NodeID(s.Conn().RemotePeer().String()))
		if err != nil {
			s.Reset()
			return
		}
		defer release()

		s.SetDeadline(time.Now().Add(dhtTimeout))
		handle(s)
	})
}

// Connect dials nobody. The Finder does that.
func (d dhtHost) Connect(_ context.Context, info peer.AddrInfo) error {
	if d.Network().Connectedness(info.ID) == network.NotConnected {
		return network.ErrNoConn
	}
	return nil
}

// ConnManager keeps the DHT from protecting the peers in its table. A removed member would keep a member's limits.
func (dhtHost) ConnManager() connmgr.ConnManager { return connmgr.NullConnMgr{} }

// dhtSender sends the DHT's requests, to members only.
type dhtSender struct{ f *Finder }

// SendRequest returns a response that has only connected members, and no addresses. The addresses of missing members become hints.
func (d dhtSender) SendRequest(ctx context.Context, to peer.ID, request *pb.Message) (*pb.Message, error) {
	members := d.f.members()
	asked := cluster.NodeID(to.String())
	if !slices.Contains(members, asked) {
		return nil, cluster.ErrNotMember
	}
	response, err := exchangeDHT(ctx, d.f.host.p2p, to, request)
	if err != nil {
		return nil, err
	}

	checked := &pb.Message{Type: response.Type}
	for _, reported := range response.CloserPeers[:min(len(response.CloserPeers), dhtBucket+1)] {
		// Converting a very long id to text would take seconds.
		if len(reported.Id) > maxAddrBytes {
			continue
		}
		id := cluster.NodeID(peer.ID(reported.Id).String())
		if id == d.f.host.id || !slices.Contains(members, id) {
			continue
		}

		if d.f.connected(id) {
			checked.CloserPeers = append(checked.CloserPeers, &pb.Message_Peer{Id: reported.Id})
		} else {
			d.recordHints(asked, id, reported)
		}
	}
	return checked, nil
}

// recordHints stores the addresses that reporter has given for the member id, within limits for their number and size.
func (d dhtSender) recordHints(reporter, id cluster.NodeID, reported *pb.Message_Peer) {
	reported.Addrs = reported.Addrs[:min(len(reported.Addrs), maxAddrs)]
	reported.Addrs = slices.DeleteFunc(reported.Addrs, func(a []byte) bool { return len(a) > maxAddrBytes })
	var addrs []string
	for _, a := range reported.Addresses() {
		addrs = append(addrs, a.String())
	}

	d.f.mu.Lock()
	defer d.f.mu.Unlock()
	d.f.hintsOf(source{strategy: byDHT, member: reporter}).addrs[id] = addrs
	d.f.Notify()
}

// SendMessage is only used for provider records, which are off.
func (dhtSender) SendMessage(context.Context, peer.ID, *pb.Message) error {
	return errors.ErrUnsupported
}

// OnDisconnect has nothing to do, because no stream stays open.
func (dhtSender) OnDisconnect(context.Context, peer.ID) {}

// exchangeDHT sends a request to a connected peer, and reads the response.
func exchangeDHT(ctx context.Context, from host.Host, to peer.ID, request *pb.Message) (*pb.Message, error) {
	ctx, cancel := context.WithTimeout(ctx, dhtTimeout)
	defer cancel()

	anyOpenConn := network.WithNoDial(network.WithAllowLimitedConn(ctx, byDHT), byDHT)
	s, err := from.NewStream(anyOpenConn, to, dhtProtocol)
	if err != nil {
		return nil, err
	}
	context.AfterFunc(ctx, func() { s.Reset() })

	if err := pbio.NewDelimitedWriter(s).WriteMsg(request); err != nil {
		return nil, err
	}
	response := new(pb.Message)
	return response, pbio.NewDelimitedReader(s, maxDHTResponse).ReadMsg(response)
}

package mesh

import (
	"context"
	"errors"
	"slices"
	"sync"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	ma "github.com/multiformats/go-multiaddr"
	"golang.org/x/sync/errgroup"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// Finding is what one strategy has found.
type Finding struct {
	Strategy string
	Name     string // the entry of Discovery.DNS or Discovery.Bootstrap

	// Found are the members for which the strategy has an address. With a Name, they have just responded there, and this node may be
	// among them.
	Found []cluster.NodeID
	// Connected are the members whose present connection this node has opened by this strategy.
	Connected []cluster.NodeID
	// Unanswered is the number of Name's addresses at which no member has responded.
	Unanswered int
	// Err says why Name has no addresses.
	Err error
}

// Report returns the findings of the strategies that are on. It checks the operator's names and addresses now, until ctx ends: a mistake
// in them should show before the day on which they are needed.
func (f *Finder) Report(ctx context.Context) []Finding {
	all := []Finding{{Strategy: byLastKnown}}
	add := func(on bool, strategy, name string) {
		if on {
			all = append(all, Finding{Strategy: strategy, Name: name})
		}
	}
	add(f.host.config.MDNS, byMDNS, "")
	add(f.config.Rendezvous, byRendezvous, "")
	add(f.config.DHT, byDHT, "")
	for _, addr := range f.config.Bootstrap {
		add(true, byBootstrap, addr)
	}
	for _, name := range f.config.DNS {
		add(true, byDNS, name)
	}
	var work sync.WaitGroup
	for i := range all {
		f.recall(&all[i])
		switch all[i].Strategy {
		case byBootstrap:
			work.Go(func() { f.checkBootstrap(ctx, &all[i]) })
		case byDNS:
			work.Go(func() { f.checkDNS(ctx, &all[i]) })
		}
	}
	work.Wait()
	return all
}

// recall fills in what is known without the network.
func (f *Finder) recall(r *Finding) {
	members, inDHT := f.members(), f.dhtPeers()
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, id := range members {
		p, err := peer.Decode(string(id))
		if err != nil || id == f.host.id {
			continue
		}
		found := (r.Strategy == byLastKnown && len(f.knownAddrs(p)) > 0) || (r.Strategy == byDHT && slices.Contains(inDHT, p))
		for s, told := range f.sources {
			found = found || (s.strategy == r.Strategy && s.name == "" && len(told.addrs[id]) > 0)
		}
		if found {
			r.Found = append(r.Found, id)
		}
		if slices.ContainsFunc(f.host.p2p.Network().ConnsToPeer(p), func(c network.Conn) bool {
			if by := f.credits[id]; by.conn == c.ID() {
				return by.source.strategy == r.Strategy && by.source.name == r.Name
			}
			return r.Strategy == byLastKnown && c.Stat().Direction == network.DirOutbound
		}) {
			r.Connected = append(r.Connected, id)
		}
	}
}

func (f *Finder) checkBootstrap(ctx context.Context, r *Finding) {
	info, err := peer.AddrInfoFromString(r.Name)
	if err != nil || len(info.Addrs) == 0 {
		r.Err = errors.New("want a multiaddr such as /ip4/192.0.2.1/tcp/11436/p2p/ID")
		return
	}
	id := cluster.NodeID(info.ID.String())
	there, _ := f.host.probe(ctx, info.Addrs[0]) // "" after an error
	if there == id && f.isMember(id) {
		r.Found = []cluster.NodeID{id}
	} else {
		r.Unanswered = 1
	}
}

const maxProbes = 32 // at the same time, for one name

func (f *Finder) checkDNS(ctx context.Context, r *Finding) {
	var addrs []string
	addrs, r.Err = f.resolve(ctx, r.Name)
	there := make([]cluster.NodeID, len(addrs))
	var work errgroup.Group
	work.SetLimit(maxProbes)
	for i, text := range addrs {
		work.Go(func() error {
			addr, err := ma.NewMultiaddr(text)
			if err == nil {
				there[i], err = f.host.probe(ctx, addr)
			}
			return err
		})
	}
	_ = work.Wait() // the failures are counted below
	for _, id := range there {
		if !f.isMember(id) {
			r.Unanswered++
		} else if !slices.Contains(r.Found, id) {
			r.Found = append(r.Found, id)
		}
	}
}

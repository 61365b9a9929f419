package mesh

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/peerstore"
	"github.com/libp2p/go-libp2p/core/sec"
	"github.com/libp2p/go-libp2p/p2p/net/swarm"
	ma "github.com/multiformats/go-multiaddr"
	madns "github.com/multiformats/go-multiaddr-dns"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

const (
	// tryEvery is the time from one try to the next, unless a member responds earlier. False hints thus cause at most ten dials a second.
	tryEvery = 100 * time.Millisecond
	// probeTimeout is as long as a heartbeat's dial.
	probeTimeout = 5 * time.Second
	// maxDialing is how many hints for one member libp2p gets at the same time. It dials 8 addresses at once; the rest is for the known
	// ones.
	maxDialing = 3
	// maxResolved is how many addresses of a name in a multiaddr are tried.
	maxResolved = 4
	// recheckAfter is when an address of DNS is tried again after a member has responded there.
	recheckAfter = time.Minute
)

// hint is an address at which a member may be.
type hint struct {
	id   cluster.NodeID
	addr string
}

// credit says whose hint has led to a connection.
type credit struct {
	source source
	conn   string // its id
}

// startTry tries one hint of the source whose turn it is. It returns when the next try is due, or the zero time. The caller holds mu.
func (f *Finder) startTry(ctx context.Context, now time.Time) (next time.Time) {
	if f.nextTry.After(now) {
		return f.nextTry
	}
	type candidate struct {
		source
		hint
	}
	var due []candidate
	current := map[hint]bool{}
	for s := range f.sources {
		for _, h := range f.hintsToTry(s) {
			if current[h] = true; f.tries[h] == nil {
				f.tries[h] = new(retry)
			}
			switch r := f.tries[h]; {
			case r.running:
			case r.due.After(now):
				next = earlier(next, r.due)
			default:
				due = append(due, candidate{s, h})
			}
		}
	}
	maps.DeleteFunc(f.tries, func(h hint, r *retry) bool { return !current[h] && !r.running })
	if len(due) == 0 {
		return next
	}
	own := f.host.Addrs()
	slices.SortStableFunc(due, func(a, b candidate) int {
		return cmp.Or(cmp.Compare(f.sources[a.source].turn, f.sources[b.source].turn), f.tries[a.hint].due.Compare(f.tries[b.hint].due),
			f.compareInRing(a.hint, b.hint, own))
	})
	for _, c := range due {
		r := f.tries[c.hint]
		addr, wait := f.screen(c.source, c.hint, r.due.IsZero())
		if wait > 0 {
			r.due = now.Add(wait)
			next = earlier(next, r.due)
			continue
		}
		f.turns++
		turn := f.turns
		f.sources[c.source].turn, f.nextTry = turn, now.Add(tryEvery)
		probe := f.needsProbe(c.source, c.id, addr)
		f.start(r, func() {
			if !f.try(ctx, c.source, c.id, addr, probe) {
				return
			}
			f.mu.Lock()
			defer f.mu.Unlock()
			if f.turns == turn {
				f.nextTry = time.Time{}
			}
			if c.id == anybody {
				r.due = time.Now().Add(recheckAfter)
			}
		})
		return f.nextTry
	}
	return next
}

// compareInRing orders hints so that each node begins with the one after itself. Then two nodes seldom dial each other at the same time.
func (f *Finder) compareInRing(a, b hint, ownAddrs []string) int {
	x, y, own := string(a.id), string(b.id), string(f.host.id)
	if a.id == anybody && b.id == anybody && len(ownAddrs) > 0 {
		x, y, own = a.addr, b.addr, ownAddrs[0]
	}
	if (x > own) != (y > own) {
		return cmp.Compare(y, x)
	}
	return cmp.Compare(x, y)
}

// hintsToTry returns a source's hints for missing members. The caller holds mu.
func (f *Finder) hintsToTry(s source) (all []hint) {
	add := func(id cluster.NodeID, limit int) {
		addrs := f.sources[s].addrs[id]
		for _, addr := range addrs[:min(len(addrs), limit)] {
			all = append(all, hint{id, addr})
		}
	}
	switch {
	case s.strategy == byBootstrap: // also for a member that this node has not heard of
		for id := range f.sources[s].addrs {
			if !f.connected(id) {
				add(id, 1)
			}
		}
	case s.strategy == byDNS && len(f.missing) > 0:
		add(anybody, maxRecords)
	default:
		for id := range f.missing {
			add(id, maxAddrs)
		}
	}
	return all
}

// screen returns the address of a hint that is worth a try now, or else how long the hint is to wait.
func (f *Finder) screen(s source, h hint, first bool) (addr ma.Multiaddr, wait time.Duration) {
	whole, err := ma.NewMultiaddr(h.addr)
	addr, named := peer.SplitAddr(whole)
	p, _ := peer.Decode(string(h.id)) // "" for anybody
	isAt := func(p peer.ID) bool { return ma.Contains(f.host.p2p.Peerstore().Addrs(p), addr) }
	switch {
	case err != nil || len(addr) == 0 || (named != "" && named != p) || isCircuit(addr): // Host.dialPeer chooses the relays
		return nil, recheckAfter
	case s.strategy == byBootstrap:
	case ma.Contains(f.knownAddrs(p), addr): // heartbeats dial it
		return nil, lastRetry
	case h.id == anybody && first && slices.ContainsFunc(f.host.p2p.Network().Peers(), isAt):
		return nil, time.Second // a connected peer was there, and probably still is
	}
	return addr, 0
}

// needsProbe reports whether an address must be probed before libp2p dials it beside the known ones. The caller holds mu.
func (f *Finder) needsProbe(s source, id cluster.NodeID, addr ma.Multiaddr) bool {
	if s.strategy == byBootstrap {
		return false
	}
	if s.member == "" || f.guessed[id] || madns.Matches(addr) {
		return true
	}
	f.guessed[id] = true // the first hint from a member is usually true, and one false address holds up no other
	return false
}

// try reports whether a member that is being looked for responds at an address, and is connected now.
func (f *Finder) try(ctx context.Context, s source, id cluster.NodeID, addr ma.Multiaddr, probe bool) bool {
	if probe {
		there, err := f.host.probe(ctx, addr)
		if err != nil || (id != anybody && id != there) || !f.isMember(there) {
			return false
		}
		id = there
	}
	return id == f.host.id || f.connected(id) || f.connect(ctx, s, id, addr)
}

// probe returns who claims to be at an address. libp2p cannot dial without an id. So probe asks for an id that nobody has, and takes the
// right one from the error of the handshake. No connection results, and the other side does not learn who has asked.
func (h *Host) probe(ctx context.Context, addr ma.Multiaddr) (cluster.NodeID, error) {
	lookup, cancel := context.WithTimeout(ctx, dnsTimeout)
	defer cancel()
	resolved, err := resolverOn(h.deps.Network).Resolve(lookup, addr)
	for _, a := range resolved[:min(len(resolved), maxResolved)] {
		a, _ = peer.SplitAddr(a)
		via := h.p2p.Network().(*swarm.Swarm).TransportForDialing(a)
		if via == nil || isCircuit(a) {
			continue
		}
		dial, cancel := context.WithTimeout(ctx, probeTimeout)
		_, err = via.Dial(dial, a, peer.ID(a.String())) // one id for each address, because each id has a limit of connections
		cancel()
		if other, ok := errors.AsType[sec.ErrPeerIDMismatch](err); ok {
			return cluster.NodeID(other.Actual.String()), nil
		}
	}
	return "", cmp.Or(err, swarm.ErrNoTransport)
}

// connect dials a member with one more address. The address becomes a known one only if the member proves its id there.
func (f *Finder) connect(ctx context.Context, s source, id cluster.NodeID, addr ma.Multiaddr) bool {
	p, err := peer.Decode(string(id))
	if err != nil {
		return false
	}
	defer f.countDialing(p, -1)
	if f.countDialing(p, +1) > maxDialing && s.strategy != byBootstrap {
		return false
	}
	ctx, cancel := withDialTimeout(ctx)
	defer cancel()
	h := f.host
	isNew := !ma.Contains(h.p2p.Peerstore().Addrs(p), addr)
	h.p2p.Peerstore().AddAddr(p, addr, peerstore.TempAddrTTL)
	h.ClearBackoff(id)
	conn, err := h.p2p.Network().DialPeer(ctx, p)
	there := err == nil && conn.RemoteMultiaddr().Equal(addr)
	h.mu.Lock()
	if isNew && !there && !ma.Contains(h.addrs[p], addr) {
		h.p2p.Peerstore().SetAddr(p, addr, 0) // forgets it
	}
	h.mu.Unlock()
	if err != nil {
		return false
	}
	if there {
		h.AddAddrs(id, []string{addr.String()})
	}
	if conn.Stat().Direction == network.DirOutbound && (there || !ma.Contains(f.knownAddrs(p), conn.RemoteMultiaddr())) {
		h.log.Debug("found a member", "peer", id, "by", s.strategy, "at", addr)
		f.mu.Lock()
		defer f.mu.Unlock()
		f.credits[id] = credit{s, conn.ID()}
	}
	return true
}

func (f *Finder) countDialing(p peer.ID, change int) int {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.dialing[p] += change
	return f.dialing[p]
}

// knownAddrs returns the addresses from Host.AddAddrs.
func (f *Finder) knownAddrs(p peer.ID) []ma.Multiaddr {
	f.host.mu.Lock()
	defer f.host.mu.Unlock()
	return f.host.addrs[p]
}

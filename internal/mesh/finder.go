package mesh

import (
	"context"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"time"

	dht "github.com/libp2p/go-libp2p-kad-dht"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
)

// Discovery says how a node finds members whose addresses have changed. It is a part of the configuration tree under p2p.
type Discovery struct {
	// Bootstrap lists addresses of other nodes, as multiaddrs that end in /p2p/ID. They are needed only if all the
	// addresses that this node remembers may have changed.
	Bootstrap []string `yaml:"bootstrap"`

	// DNS lists host names that resolve to other nodes. They are looked up only while a node is missing. A name that
	// begins with "_" is looked up as SRV records: _ollamamax._tcp.example.org. Any other name is looked up as A or AAAA
	// records, as for a headless Kubernetes service, and may have a port: office.example.org:11436. Without a port, this
	// node's own peer port is used. A name never adds a node to the cluster. Default none.
	DNS []string `yaml:"dns"`

	// DNSServer is the IP:PORT of the name server for these names. Default none: the system's resolvers.
	DNSServer string `yaml:"dns_server"`

	// Rendezvous lets a node that reaches any one member learn the addresses of the others from it. This adds no messages.
	// Default true.
	Rendezvous bool `yaml:"rendezvous"`

	// DHT looks up missing nodes in a distributed hash table (Kademlia). Only members can use the table, and only those
	// with this setting take part. The node must reach one of them in some other way. Default false.
	DHT bool `yaml:"dht"`
}

// Validate checks all that can be checked without the network.
func (d Discovery) Validate() error {
	for _, name := range d.DNS {
		// SRV records have their own ports, so such a name must not have one.
		if _, port, err := splitHost(name, 0); err != nil || (name[0] == '_' && port != 0) {
			return fmt.Errorf("p2p.dns %q: want a name such as office.example.org, office.example.org:11436 or _ollamamax._tcp.example.org", name)
		}
	}
	if _, err := netip.ParseAddrPort(d.DNSServer); d.DNSServer != "" && err != nil {
		return fmt.Errorf("p2p.dns_server %q: want IP:PORT, such as 192.0.2.1:53", d.DNSServer)
	}
	return nil
}

// These are the strategies for finding a member. All but the first have the names of their settings.
const (
	byLastKnown  = "last-known"
	byMDNS       = "mdns"
	byBootstrap  = "bootstrap"
	byDNS        = "dns"
	byRendezvous = "rendezvous"
	byDHT        = "dht"
)

// Finder connects to members that are no longer at their last known addresses. It leaves the known addresses to the heartbeats.
//
// Each strategy gives hints: addresses that come from somebody else, and may be false. Hints are kept apart from the known addresses
// until the member has responded there. The sources of hints take turns, so a liar only wastes its own turns. While all members are
// connected, a Finder sends nothing.
type Finder struct {
	host     *Host
	config   Discovery
	members  func() []cluster.NodeID
	notified chan struct{}
	work     sync.WaitGroup

	mu      sync.Mutex
	dht     *dht.IpfsDHT // nil if it is off, and before Run
	sources map[source]*hints
	peerIDs map[cluster.NodeID]peer.ID // the members' ids, which each step needs
	missing map[cluster.NodeID]bool    // members without a connection
	guessed map[cluster.NodeID]bool    // missing members for which a hint was dialed without first checking who is there
	lookups map[source]*retry          // when to query each DNS name, and the DHT
	tries   map[hint]*retry            // when to try each hint
	nextTry time.Time                  // no hint is tried before this time
	turns   uint64                     // number of tries so far
	dialing map[peer.ID]int            // number of hints that libp2p is dialing now
	credits map[cluster.NodeID]credit  // the last connection that a hint has led to
}

// source is where hints come from.
type source struct {
	strategy string
	name     string         // the entry of Discovery.DNS or Discovery.Bootstrap
	member   cluster.NodeID // the member that reported them, for rendezvous and the DHT
}

// hints holds the addresses that one source has given.
type hints struct {
	addrs map[cluster.NodeID][]string
	turn  uint64 // Finder.turns at the last try
}

// anybody takes the place of the member's id in hints from DNS, which carries no ids.
const anybody cluster.NodeID = ""

// NewFinder makes a Finder. members returns the nodes to find; the own id is skipped.
func NewFinder(config Discovery, host *Host, members func() []cluster.NodeID) *Finder {
	f := &Finder{
		host:     host,
		config:   config,
		members:  members,
		notified: make(chan struct{}, 1),
		sources:  map[source]*hints{},
		peerIDs:  map[cluster.NodeID]peer.ID{},
		guessed:  map[cluster.NodeID]bool{},
		lookups:  map[source]*retry{},
		tries:    map[hint]*retry{},
		dialing:  map[peer.ID]int{},
		credits:  map[cluster.NodeID]credit{},
	}

	// An invalid address is skipped here. Report shows its error.
	for _, addr := range config.Bootstrap {
		if info, err := peer.AddrInfoFromString(addr); err == nil && info.ID != host.p2p.ID() {
			id := cluster.NodeID(info.ID.String())
			f.hintsOf(source{strategy: byBootstrap, name: addr}).addrs[id] = []string{addr}
		}
	}

	for _, name := range config.DNS {
		f.lookups[source{strategy: byDNS, name: name}] = new(retry)
	}
	if config.DHT {
		f.lookups[source{strategy: byDHT}] = new(retry)
	}
	return f
}

// Notify says that the members have changed, or that one cannot be reached. It never blocks.
func (f *Finder) Notify() { periodic.Wake(f.notified) }

// AddRendezvousHints takes the addresses at which a member reaches the others, for the rendezvous strategy. The caller must not change addrs afterwards.
func (f *Finder) AddRendezvousHints(by cluster.NodeID, addrs map[cluster.NodeID][]string) {
	if !f.config.Rendezvous {
		return
	}

	f.mu.Lock()
	defer f.mu.Unlock()
	f.hintsOf(source{strategy: byRendezvous, member: by}).addrs = addrs
	if len(f.missing) > 0 {
		f.Notify()
	}
}

// maxSeen limits the nodes that Seen remembers, except for members. Anybody can invent any number of nodes.
const maxSeen = 256

// Seen takes the addresses of a node that mDNS has found. The node may become a member later.
func (f *Finder) Seen(id cluster.NodeID, addrs []string) {
	member := f.isMember(id)
	f.mu.Lock()
	defer f.mu.Unlock()
	if seen := f.hintsOf(source{strategy: byMDNS}).addrs; member || len(seen) < maxSeen {
		seen[id] = addrs
	}

	if member {
		f.Notify()
	}
}

// Run looks for missing members until ctx ends. It may be called once.
func (f *Finder) Run(ctx context.Context) error {
	if f.config.DHT {
		// The DHT serves requests as soon as it is open. The lock makes them wait until f.dht is set.
		f.mu.Lock()
		table, err := f.openDHT()
		f.dht = table
		f.mu.Unlock()
		if err != nil {
			return fmt.Errorf("start the DHT: %w", err)
		}
		defer table.Close()
	}
	defer f.work.Wait()

	changed := func(network.Network, network.Conn) { f.Notify() }
	events := &network.NotifyBundle{ConnectedF: changed, DisconnectedF: changed}
	f.host.p2p.Network().Notify(events)
	defer f.host.p2p.Network().StopNotify(events)

	for ctx.Err() == nil {
		var due <-chan time.Time
		if next := f.step(ctx); !next.IsZero() {
			due = time.After(time.Until(next))
		}
		select {
		case <-ctx.Done():
		case <-f.notified:
		case <-due:
		}
	}
	return nil
}

// step starts the lookups and the try that are due. It returns the time of the next step, or the zero time if nothing is pending.
func (f *Finder) step(ctx context.Context) (next time.Time) {
	members := f.members()
	now := time.Now()
	f.mu.Lock()
	defer f.mu.Unlock()
	f.updateMissing(members, now)

	for s, r := range f.lookups {
		if len(f.missing) == 0 || r.running {
			continue
		}
		switch {
		case r.due.After(now):
			next = earlier(next, r.due)
		case s.strategy == byDHT:
			f.start(r, func() { f.askDHT(ctx) })
		default:
			f.start(r, func() { f.askDNS(ctx, s) })
		}
	}

	return earlier(next, f.startTry(ctx, now))
}

// updateMissing notes which members are missing, and forgets the hints of former members. The caller holds mu.
func (f *Finder) updateMissing(members []cluster.NodeID, now time.Time) {
	if len(f.peerIDs) > len(members) {
		clear(f.peerIDs)
	}

	missing := map[cluster.NodeID]bool{}
	newlyMissing := false
	for _, id := range members {
		if f.peerIDs[id] == "" {
			// An invalid id stays empty, and never counts as connected.
			f.peerIDs[id], _ = peer.Decode(string(id))
		}
		if id != f.host.id && f.host.p2p.Network().Connectedness(f.peerIDs[id]) == network.NotConnected {
			missing[id] = true
			newlyMissing = newlyMissing || !f.missing[id]
		}
	}

	// A member that has just gone missing may have moved to an address that was unused a moment ago.
	if newlyMissing {
		for _, r := range f.lookups {
			r.resetBackoff(now.Add(firstRetry))
		}
		for h, r := range f.tries {
			if h.id == anybody {
				r.resetBackoff(now.Add(firstRetry))
			}
		}
	}

	// When a member has been found, the lookups start over after a short wait, in which the present hints may find the rest.
	if len(missing) < len(f.missing) {
		wasAlone := len(f.missing) == len(members)-1
		for s, r := range f.lookups {
			r.wait = 0
			r.due = now.Add(firstRetry)

			// The DHT has just got its first peer, which can be asked as soon as it has announced its protocols.
			if s.strategy == byDHT && wasAlone {
				r.due = now.Add(tryEvery)
			}
		}
	}

	f.missing = missing
	maps.DeleteFunc(f.guessed, func(id cluster.NodeID, _ bool) bool { return !missing[id] })
	maps.DeleteFunc(f.sources, func(s source, _ *hints) bool {
		return s.member != "" && !slices.Contains(members, s.member) && !f.connected(s.member)
	})
}

// retry schedules repeated work with exponential backoff, one try at a time.
type retry struct {
	running bool
	due     time.Time
	wait    time.Duration
}

// The Finder's backoff starts at firstRetry, and doubles up to lastRetry.
const (
	firstRetry = 250 * time.Millisecond
	lastRetry  = 10 * time.Second
)

// begin reports whether a try is due. If so, end must follow.
func (r *retry) begin() bool {
	if r.running || time.Now().Before(r.due) {
		return false
	}
	r.running = true
	return true
}

// end doubles the wait for the next try, within the limits. If due is later already, it stays.
func (r *retry) end(minWait, maxWait time.Duration) {
	r.running = false
	r.wait = min(max(2*r.wait, minWait), maxWait)
	if due := time.Now().Add(r.wait); due.After(r.due) {
		r.due = due
	}
}

// resetBackoff begins again with the shortest wait, and makes the next try due no later than the given time.
func (r *retry) resetBackoff(latest time.Time) {
	r.wait = 0
	if r.due.After(latest) {
		r.due = latest
	}
}

// start runs do in a goroutine, and then sets the time of the next try. do may set a later one. The caller holds mu.
func (f *Finder) start(r *retry, do func()) {
	r.running = true
	f.work.Go(func() {
		do()
		f.mu.Lock()
		defer f.mu.Unlock()
		r.end(firstRetry, lastRetry)
		f.Notify()
	})
}

// hintsOf returns the hints of a source. The caller holds mu.
func (f *Finder) hintsOf(s source) *hints {
	if f.sources[s] == nil {
		f.sources[s] = &hints{addrs: map[cluster.NodeID][]string{}}
	}
	return f.sources[s]
}

func (f *Finder) isMember(id cluster.NodeID) bool { return slices.Contains(f.members(), id) }

func (f *Finder) connected(id cluster.NodeID) bool {
	p, err := peer.Decode(string(id))
	return err == nil && f.host.p2p.Network().Connectedness(p) != network.NotConnected
}

// earlier returns the earlier time. The zero time means never.
func earlier(a, b time.Time) time.Time {
	if a.IsZero() || (!b.IsZero() && b.Before(a)) {
		return b
	}
	return a
}

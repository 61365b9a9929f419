package mesh

import (
	"context"
	"maps"
	"math/rand/v2"
	"strings"
	"sync"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/zeroconf/v2"
	ma "github.com/multiformats/go-multiaddr"

	"github.com/ollamamax/ollamamax/internal/lib/periodic"
)

// Every node responds to a query by multicast, and every node parses each response. If each asked once a minute, the cost would grow with
// the cube of their number. But one node's query serves all listeners, so the nodes share the querying: the more there are, the more
// rarely each asks. A node that starts or moves announces itself, and asks at once.
const (
	firstQueryPause   = 4 * time.Second
	longestQueryPause = time.Minute     // for the network as a whole
	maxAskers         = 30              // the most that are counted, because anybody can invent nodes
	askerLasts        = 5 * time.Minute // without a response; then that node is off, and the others must ask more often

	// unansweredSubtype makes zeroconf only listen. It always repeats its query, but no node has this subtype.
	unansweredSubtype = ",_listening"
	queryTime         = 250 * time.Millisecond // for sending one
)

// browse reports the other nodes of the local network until ctx ends.
func browse(ctx context.Context, self peer.ID, found mdnsListener) {
	others := askers{heardAt: map[peer.ID]time.Time{}}
	var work sync.WaitGroup
	defer work.Wait()
	work.Go(func() {
		readEntries(ctx, mdnsService+unansweredSubtype, func(info peer.AddrInfo) {
			if info.ID == self {
				return
			}
			others.hear(info.ID)
			found.HandlePeerFound(info)
		})
	})
	for pause := firstQueryPause; ctx.Err() == nil; pause = min(2*pause, longestQueryPause) {
		asking, cancel := context.WithTimeout(ctx, queryTime)
		readEntries(asking, mdnsService, func(info peer.AddrInfo) {
			if info.ID != self { // the listener may not have been ready for the first responses
				found.HandlePeerFound(info)
			}
		})
		cancel()
		periodic.Sleep(ctx, queryPause(pause, others.count()))
	}
}

// askers are the other nodes that share the queries.
type askers struct {
	mu      sync.Mutex
	heardAt map[peer.ID]time.Time
}

func (a *askers) hear(id peer.ID) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if _, isKnown := a.heardAt[id]; isKnown || len(a.heardAt) < maxAskers {
		a.heardAt[id] = time.Now()
	}
}

func (a *askers) count() int {
	a.mu.Lock()
	defer a.mu.Unlock()
	maps.DeleteFunc(a.heardAt, func(_ peer.ID, at time.Time) bool { return time.Since(at) > askerLasts })
	return len(a.heardAt)
}

// queryPause returns a random time until this node's next query, so that the network as a whole sends about one in each pause.
func queryPause(pause time.Duration, otherAskers int) time.Duration {
	mean := pause * time.Duration(otherAskers+1)
	return mean/2 + rand.N(mean)
}

// readEntries asks for a service, and reports the nodes in all responses until ctx ends.
func readEntries(ctx context.Context, service string, report func(peer.AddrInfo)) {
	entries, ended := make(chan *zeroconf.ServiceEntry), make(chan struct{})
	go func() {
		defer close(ended)
		_ = zeroconf.Browse(ctx, service, mdnsDomain, entries) // it fails without a network, and a new address starts mDNS again
	}()
	for {
		select {
		case <-ended: // after some errors, entries is not closed
			return
		case entry, open := <-entries:
			if !open {
				<-ended
				return
			}
			for _, info := range peersIn(entry.Text) {
				report(info)
			}
		}
	}
}

// peersIn returns the nodes in some TXT records. It skips what it cannot read.
func peersIn(texts []string) []peer.AddrInfo {
	var addrs []ma.Multiaddr
	for _, text := range texts {
		text, isAddr := strings.CutPrefix(text, addrPrefix)
		if addr, err := ma.NewMultiaddr(text); isAddr && err == nil {
			addrs = append(addrs, addr)
		}
	}
	infos, _ := peer.AddrInfosFromP2pAddrs(addrs...)
	return infos
}

package survey

import (
	"context"
	"encoding/json"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/mesh/peercall"
)

// probeTimeout is how long a node waits for another one to accept a connection. It is less than peercall.GatherTimeout.
const probeTimeout = 2 * time.Second

// linksReply is the response of linksPath.
type linksReply struct {
	Links []api.Link `json:"links"`
	Now   time.Time  `json:"now"`

	Reachability cluster.Reachability `json:"reachability"`
	Discovery    []api.Discovery      `json:"discovery"`
	Exposed      []api.ExposedEngine  `json:"exposed_engines,omitempty"`
}

func (s *Survey) serveLinks(w http.ResponseWriter, r *http.Request) {
	// The write fails only if the peer is gone.
	_ = json.NewEncoder(w).Encode(s.ownNetwork(r.Context()))
}

// ownNetwork returns this node's part of Network, within probeTimeout.
func (s *Survey) ownNetwork(ctx context.Context) (own linksReply) {
	var checking sync.WaitGroup
	checking.Go(func() { own.Discovery = s.discovery(ctx) })
	checking.Go(func() {
		ctx, cancel := context.WithTimeout(ctx, probeTimeout)
		defer cancel()
		own.Exposed = s.deps.Exposed(ctx)
	})
	own.Links = s.probeLinks(ctx)
	checking.Wait()

	own.Reachability = s.reachability()
	own.Now = time.Now()
	return own
}

// Network asks every node to connect to all others. Missing has the names of the nodes that did not respond.
func (s *Survey) Network(ctx context.Context) api.Network {
	var mu sync.Mutex
	found := api.Network{Clocks: map[string]api.Duration{}, Reachability: []cluster.Reachability{}, Discovery: []api.Discovery{}}
	found.Links, found.Missing = peercall.Gather(ctx, s.deps.View().Nodes,
		func(ctx context.Context, node *cluster.Node) ([]api.Link, error) {
			var result linksReply
			if node.ID == s.deps.Self {
				result = s.ownNetwork(ctx)
			} else if err := s.deps.Peers.Call(ctx, node.ID, http.MethodGet, linksPath, nil, &result); err != nil {
				return nil, err
			}

			mu.Lock()
			defer mu.Unlock()
			if node.ID != s.deps.Self {
				// This is how far the peer's clock is ahead of ours.
				found.Clocks[node.Name] = api.Duration(time.Until(result.Now))
			}
			for _, d := range result.Discovery {
				d.Node = node.Name
				found.Discovery = append(found.Discovery, d)
			}
			for _, e := range result.Exposed {
				e.Node = node.Name
				found.Exposed = append(found.Exposed, e)
			}
			if result.Reachability.Node != "" {
				found.Reachability = append(found.Reachability, result.Reachability)
			}
			return result.Links, nil
		})

	slices.SortFunc(found.Links, func(a, b api.Link) int { return strings.Compare(a.From+" "+a.To, b.From+" "+b.To) })
	slices.SortFunc(found.Reachability, func(a, b cluster.Reachability) int { return strings.Compare(a.Node, b.Node) })
	slices.SortStableFunc(found.Discovery, func(a, b api.Discovery) int { return strings.Compare(a.Node, b.Node) })
	slices.SortStableFunc(found.Exposed, func(a, b api.ExposedEngine) int { return strings.Compare(a.Node, b.Node) })
	return found
}

// probeLinks connects to every other node. It opens new connections, because the other side may have opened the existing ones.
func (s *Survey) probeLinks(ctx context.Context) []api.Link {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()

	v := s.deps.View()
	links := make([]api.Link, len(v.Nodes))
	var trying sync.WaitGroup
	for i, node := range v.Nodes {
		links[i] = s.linkTo(node)
		if node.ID == s.deps.Self {
			continue
		}

		// The endpoints of the existing connection show which address is in use, and whether it belongs to a VPN.
		if ends := s.deps.Host.Ends(node.ID); ends.Remote.IsValid() {
			links[i].Address = ends.Remote.String()
			links[i].VPN = ends.Tunnel(s.deps.Network)
		}
		trying.Go(func() { probeTCP(ctx, s.deps.Network, s.withoutLoopback(node.P2PAddrs), &links[i]) })
	}
	trying.Wait()

	return slices.DeleteFunc(links, func(l api.Link) bool { return l.From == l.To })
}

// reachability returns what this node knows about its NAT traversal.
func (s *Survey) reachability() cluster.Reachability {
	v := s.deps.View()
	return s.deps.Host.Reachability(func(id cluster.NodeID) string {
		if node := v.Node(id); node != nil {
			return node.Name
		}
		return ""
	})
}

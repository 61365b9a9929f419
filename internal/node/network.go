package node

import (
	"context"
	"encoding/json"
	"errors"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/peercall"
)

// tryTimeout is how long a node waits for another one to take a connection. It is less than peercall.GatherTimeout.
const tryTimeout = 2 * time.Second

// linksReply is the answer of linksPath.
type linksReply struct {
	Links []api.Link `json:"links"`
	Now   time.Time  `json:"now"`

	// Earlier versions send neither of these.
	Reachability cluster.Reachability `json:"reachability"`
	Discovery    []api.Discovery      `json:"discovery"`
}

func (n *Node) serveLinks(w http.ResponseWriter, r *http.Request) {
	_ = json.NewEncoder(w).Encode(n.ownNetwork(r.Context())) // a peer that is gone has no use for it
}

// ownNetwork returns this node's part of network, within tryTimeout.
func (n *Node) ownNetwork(ctx context.Context) (own linksReply) {
	var checking sync.WaitGroup
	checking.Go(func() { own.Discovery = n.discovery(ctx) })
	own.Links = n.links(ctx)
	checking.Wait()
	own.Reachability, own.Now = n.reachability(), time.Now()
	return own
}

// network asks every node to connect to all others. Missing has the names of the nodes that did not answer.
func (n *Node) network(ctx context.Context) api.Network {
	var mu sync.Mutex
	found := api.Network{Clocks: map[string]api.Duration{}, Reachability: []cluster.Reachability{}, Discovery: []api.Discovery{}}
	found.Links, found.Missing = peercall.Gather(ctx, n.View().Nodes, func(ctx context.Context, node *cluster.Node) ([]api.Link, error) {
		var told linksReply
		if node.ID == n.id {
			told = n.ownNetwork(ctx)
		} else if err := n.peers.Call(ctx, node.ID, http.MethodGet, linksPath, nil, &told); err != nil {
			return nil, err
		}
		mu.Lock()
		defer mu.Unlock()
		if node.ID != n.id {
			found.Clocks[node.Name] = api.Duration(time.Until(told.Now))
		}
		for _, d := range told.Discovery {
			d.Node = node.Name
			found.Discovery = append(found.Discovery, d)
		}
		if told.Reachability.Node != "" {
			found.Reachability = append(found.Reachability, told.Reachability)
		}
		return told.Links, nil
	})
	slices.SortFunc(found.Links, func(a, b api.Link) int { return strings.Compare(a.From+" "+a.To, b.From+" "+b.To) })
	slices.SortFunc(found.Reachability, func(a, b cluster.Reachability) int { return strings.Compare(a.Node, b.Node) })
	slices.SortStableFunc(found.Discovery, func(a, b api.Discovery) int { return strings.Compare(a.Node, b.Node) })
	return found
}

// links connects to every other node. It opens new connections, because the other side may have opened the existing ones.
func (n *Node) links(ctx context.Context) []api.Link {
	ctx, cancel := context.WithTimeout(ctx, tryTimeout)
	defer cancel()
	v := n.View()
	links := make([]api.Link, len(v.Nodes))
	var trying sync.WaitGroup
	for i, node := range v.Nodes {
		links[i] = n.linkTo(node)
		if node.ID != n.id {
			trying.Go(func() { try(ctx, n.outward(node.P2PAddrs), &links[i]) })
		}
	}
	trying.Wait()
	return slices.DeleteFunc(links, func(l api.Link) bool { return l.From == l.To })
}

// outward leaves out addresses that lead back to this machine, unless all nodes run on this machine.
func (n *Node) outward(multiaddrs []string) []string {
	if cluster.OnlyLocal(n.member.Addrs()) {
		return multiaddrs
	}
	return slices.DeleteFunc(slices.Clone(multiaddrs), func(a string) bool { return cluster.OnlyLocal([]string{a}) })
}

// try connects to the TCP addresses among multiaddrs, all at the same time, and notes how the first one answered.
func try(ctx context.Context, multiaddrs []string, link *api.Link) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	type result struct {
		conn net.Conn
		err  error
	}
	addrs := cluster.ReachableAt(slices.DeleteFunc(slices.Clone(multiaddrs), func(a string) bool { return !strings.Contains(a, "/tcp/") }))
	results := make(chan result, len(addrs))
	for _, addr := range addrs {
		go func() {
			conn, err := new(net.Dialer).DialContext(ctx, "tcp", addr)
			results <- result{conn, err}
		}()
	}
	err, reached := errors.New("the node has announced no TCP address that this node can use"), false
	for range addrs {
		r := <-results
		if r.err != nil {
			err = r.err
			continue
		}
		defer r.conn.Close()
		if !reached {
			reached, link.VPN = true, tunnel(r.conn.LocalAddr())
			cancel()
		}
	}
	if !reached {
		link.Error = err.Error()
	}
}

// tunnel returns the name of the VPN interface that has this address, or "".
func tunnel(addr net.Addr) string {
	host, _, err := net.SplitHostPort(addr.String())
	if err != nil {
		return ""
	}
	interfaces, err := net.Interfaces()
	if err != nil {
		return ""
	}
	for _, i := range interfaces {
		addrs, err := i.Addrs()
		if err != nil || !slices.ContainsFunc(addrs, func(a net.Addr) bool { return strings.HasPrefix(a.String(), host+"/") }) {
			continue
		}
		if i.Flags&net.FlagPointToPoint != 0 || strings.HasPrefix(i.Name, "wg") || strings.HasPrefix(i.Name, "zt") {
			return i.Name
		}
	}
	return ""
}

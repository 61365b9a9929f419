package mesh

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	ma "github.com/multiformats/go-multiaddr"
	"golang.org/x/sync/errgroup"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/netx"
)

const (
	dnsTimeout = 15 * time.Second // of one name; a resolver may wait 5 s for each of its servers
	maxRecords = 256              // the most records that are used for one name
	maxLookups = 4                // of SRV targets at the same time; a server drops the queries of a burst
)

// askDNS resolves a name of Discovery.DNS, and stores its addresses as hints: candidates that the Finder will try.
// If the lookup fails, the old hints stay.
func (f *Finder) askDNS(ctx context.Context, s source) {
	ctx, cancel := context.WithTimeout(ctx, dnsTimeout)
	defer cancel()
	addrs, err := f.resolve(ctx, s.name)
	if err != nil {
		f.host.log.Debug("cannot resolve a name in p2p.dns", "name", s.name, "err", err)
		return
	}

	f.mu.Lock()
	defer f.mu.Unlock()
	f.hintsOf(s).addrs[anybody] = addrs
}

// Around connects to the other nodes at the addresses of Discovery.DNS, members or not, and returns them in the order of their ids. It
// needs no Run. The error names an entry that has no addresses; silent addresses are not an error.
func (f *Finder) Around(ctx context.Context) (reached []cluster.NodeID, err error) {
	var mu sync.Mutex
	var work errgroup.Group
	work.SetLimit(maxProbes)

	for _, name := range f.config.DNS {
		lookup, cancel := context.WithTimeout(ctx, dnsTimeout)
		addrs, failed := f.resolve(lookup, name)
		cancel()
		if failed != nil {
			err = fmt.Errorf("resolve %s in p2p.dns: %w", name, failed)
		}

		for _, addr := range addrs {
			work.Go(func() error {
				ids := f.host.connectAt(ctx, addr)
				mu.Lock()
				defer mu.Unlock()
				reached = append(reached, ids...)
				return nil
			})
		}
	}

	// None of the goroutines returns an error.
	_ = work.Wait()
	slices.Sort(reached)
	return slices.Compact(reached), err
}

// connectAt connects to whichever other node is at addr, which must be a valid multiaddr. It returns that node, or none.
func (h *Host) connectAt(ctx context.Context, addr string) []cluster.NodeID {
	id, err := h.probe(ctx, ma.StringCast(addr))
	if err != nil {
		return nil
	}

	// An error only means that the node has just gone.
	reached, _ := h.Connect(ctx, []string{addr + "/p2p/" + string(id)})
	return reached
}

// resolve returns the multiaddrs of an entry of Discovery.DNS, in random order. It fails only if there is none.
func (f *Finder) resolve(ctx context.Context, name string) (addrs []string, err error) {
	// Only Go's own resolver can use another DNS server or a simulated network.
	hasCustomServer := f.config.DNSServer != ""
	simulated := !netx.IsSystem(f.host.deps.Network)
	resolver := &net.Resolver{PreferGo: hasCustomServer || simulated, Dial: f.dialDNS}
	lookUp := resolver.LookupNetIP
	if simulated && !hasCustomServer {
		lookUp = f.host.deps.Network.LookupNetIP
	}

	// A plain host name is treated as a single SRV target. Discovery.Validate has checked its syntax.
	ownPort, quic := f.ownPort()
	host, port, _ := splitHost(name, ownPort)
	targets := []*net.SRV{{Target: host, Port: port}}
	if strings.HasPrefix(host, "_") {
		quic = strings.Contains(host, "._udp.")
		_, targets, err = resolver.LookupSRV(ctx, "", "", host)
	}

	var mu sync.Mutex
	var work errgroup.Group
	work.SetLimit(maxLookups)
	for _, target := range sample(targets) {
		work.Go(func() error {
			ips, err := lookUp(ctx, "ip", target.Target)
			mu.Lock()
			defer mu.Unlock()
			for _, ip := range sample(ips) {
				ip = ip.Unmap()
				if ip.IsGlobalUnicast() || ip.IsLoopback() {
					addrs = append(addrs, multiaddrAt(ip, target.Port, quic))
				}
			}
			return err
		})
	}
	targetErr := work.Wait()

	if len(addrs) == 0 {
		return nil, explainDNS(cmp.Or(ctx.Err(), err, targetErr))
	}
	slices.Sort(addrs)
	return sample(slices.Compact(addrs)), nil
}

// dialDNS connects to a DNS server. The connection ends with ctx: package net would wait for a silent server while the node stops.
func (f *Finder) dialDNS(ctx context.Context, network, server string) (net.Conn, error) {
	conn, err := f.host.deps.Network.Dial(ctx, network, cmp.Or(f.config.DNSServer, server))
	if err == nil {
		context.AfterFunc(ctx, func() { conn.SetDeadline(time.Unix(1, 0)) })
	}
	return conn, err
}

// explainDNS says why a name has no addresses. The text of a net.DNSError names this machine's server even if another one was asked.
func explainDNS(err error) error {
	cause, ok := errors.AsType[*net.DNSError](err)
	switch {
	case err == nil:
		return errors.New("the name has no address that can be dialed")
	case IsTimeout(err):
		return errors.New("the DNS server did not respond in time")
	case ok && cause.IsNotFound:
		return fmt.Errorf("the DNS server does not know %s", strings.TrimSuffix(cause.Name, "."))
	case ok:
		return fmt.Errorf("ask the DNS server: %s", cause.Err)
	}
	return err
}

// ownPort returns a TCP port that this node listens on, or else a port of QUIC.
func (f *Finder) ownPort() (port uint16, quic bool) {
	for _, code := range []int{ma.P_TCP, ma.P_UDP} {
		for _, a := range f.host.p2p.Network().ListenAddresses() {
			if text, err := a.ValueForProtocol(code); err == nil {
				// The port of a multiaddr is always a valid number.
				n, _ := strconv.ParseUint(text, 10, 16)
				return uint16(n), code == ma.P_UDP
			}
		}
	}
	return 0, false
}

func multiaddrAt(ip netip.Addr, port uint16, quic bool) string {
	family := "ip6"
	if ip.Is4() {
		family = "ip4"
	}
	if quic {
		return fmt.Sprintf("/%s/%s/udp/%d/quic-v1", family, ip, port)
	}
	return fmt.Sprintf("/%s/%s/tcp/%d", family, ip, port)
}

// sample shuffles records and returns at most maxRecords, so that a true record behind many false ones gets its turn.
func sample[T any](records []T) []T {
	rand.Shuffle(len(records), func(i, j int) { records[i], records[j] = records[j], records[i] })
	return slices.Clone(records[:min(len(records), maxRecords)])
}

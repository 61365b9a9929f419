package mesh

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"net"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/huin/goupnp"
	"github.com/huin/goupnp/dcps/internetgateway2"
	natpmp "github.com/jackpal/go-nat-pmp"
	"github.com/libp2p/go-netroute"
	ma "github.com/multiformats/go-multiaddr"
	manet "github.com/multiformats/go-multiaddr/net"

	"github.com/ollamamax/ollamamax/internal/lib/periodic"
)

// This file asks the router to forward ports, with NAT-PMP or UPnP. It does not use libp2p's port mapping, which takes a new random
// port at each start, so that members in other networks would lose the node. libp2p also leaves ports open when it stops.

const (
	mapEvery      = 30 * time.Second
	mapLease      = 600 // seconds for which a port stays open after a crash
	routerTimeout = 3 * time.Second

	// The outside port is one of outsidePorts ports, beginning at firstOutsidePort.
	firstOutsidePort = 20000
	outsidePorts     = 10000
)

// router opens ports.
type router interface {
	publicIP(context.Context) (netip.Addr, error)
	open(context.Context, forward) (outside uint16, err error)
	close(context.Context, forward) error
}

// forward is a port on the router that leads to a port of this node.
type forward struct {
	protocol        string // tcp or udp
	inside, outside uint16
}

// mapPorts keeps this node's ports open on the router until ctx ends.
func (t *traversal) mapPorts(ctx context.Context) {
	var r router
	opened := map[forward]router{}
	for ; ctx.Err() == nil; periodic.Sleep(ctx, mapEvery) {
		var mapped []ma.Multiaddr
		var err error
		if r == nil {
			r, err = findRouter(ctx)
		}
		if err == nil {
			mapped, err = t.openPorts(ctx, r, opened)
		}

		t.mu.Lock()
		t.mapped = mapped
		t.mappingError = ""
		if err != nil {
			t.mappingError = err.Error()
			// The router is looked for again, because it may have restarted, or the machine may have moved.
			r = nil
		}
		t.mu.Unlock()
		periodic.Wake(t.wake)
	}

	// ctx has ended, so closing the ports needs a context of its own.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), routerTimeout)
	defer cancel()
	for f, r := range opened {
		if err := r.close(ctx, f); err != nil {
			t.h.log.Warn("cannot close a port on the router", "port", f.outside, "err", err)
		}
	}
}

// openPorts opens one port for TCP and one for UDP, and adds them to opened. The port number is derived from the node's id, so it is the
// same at each start, and is never the 11436 that a user may have forwarded.
func (t *traversal) openPorts(ctx context.Context, r router, opened map[forward]router) (mapped []ma.Multiaddr, err error) {
	ctx, cancel := context.WithTimeout(ctx, 3*routerTimeout)
	defer cancel()

	ip, err := r.publicIP(ctx)
	if err != nil {
		return nil, fmt.Errorf("the router does not report its public address: %w", err)
	}
	if !ip.Is4() || !manet.IsPublicAddr(ma.StringCast("/ip4/"+ip.String())) {
		return nil, fmt.Errorf("the router is behind another NAT itself: its address is %s", ip)
	}

	listened := ma.FilterAddrs(t.h.p2p.Network().ListenAddresses(), func(a ma.Multiaddr) bool { return !manet.IsIPLoopback(a) })
	for _, code := range []int{ma.P_TCP, ma.P_UDP} {
		addrs := withIP(ip, code, listened)
		if len(addrs) == 0 {
			continue
		}

		// The components of the multiaddr are the IP address, the port, and perhaps a suffix such as /quic-v1.
		port := addrs[0][1]
		suffix := addrs[0][2:]
		f := forward{
			protocol: port.Protocol().Name,
			inside:   binary.BigEndian.Uint16(port.RawValue()),
			outside:  uint16(firstOutsidePort + crc32.ChecksumIEEE([]byte(t.h.id))%outsidePorts),
		}
		outside, err := r.open(ctx, f)
		if err != nil {
			return mapped, fmt.Errorf("the router refuses to open %s port %d: %w", f.protocol, f.outside, err)
		}

		opened[f] = r
		public := ma.StringCast(fmt.Sprintf("/ip4/%s/%s/%d", ip, f.protocol, outside))
		mapped = append(mapped, slices.Concat(public, suffix))
	}
	return mapped, nil
}

// findRouter asks the default gateway for NAT-PMP, and then for UPnP.
func findRouter(ctx context.Context) (router, error) {
	routes, err := netroute.New()
	if err != nil {
		return nil, fmt.Errorf("read the routes: %w", err)
	}
	anyInternetIP := net.IPv4(203, 0, 113, 1)
	_, gateway, own, err := routes.Route(anyInternetIP)
	if err != nil || gateway == nil {
		return nil, errors.New("this machine has no default gateway")
	}

	pmp := pmpRouter{natpmp.NewClientWithTimeout(gateway, routerTimeout)}
	if _, err := pmp.publicIP(ctx); err == nil {
		return pmp, nil
	}

	ctx, cancel := context.WithTimeout(ctx, mapEvery)
	defer cancel()
	kinds := []string{
		internetgateway2.URN_WANIPConnection_2,
		internetgateway2.URN_WANIPConnection_1,
		internetgateway2.URN_WANPPPConnection_1,
	}
	for _, kind := range kinds {
		// A failed search returns no services, and the next kind is tried.
		services, _, _ := goupnp.NewServiceClientsCtx(onlyFrom(ctx, gateway), kind)
		for _, s := range services {
			if s.Location.Hostname() != gateway.String() {
				continue
			}
			r := upnpRouter{newUPnP(kind, s), own}
			if _, err := r.publicIP(ctx); err == nil {
				return r, nil
			}
		}
	}
	return nil, fmt.Errorf("the router %s responds to neither NAT-PMP nor UPnP", gateway)
}

type pmpRouter struct{ *natpmp.Client }

func (r pmpRouter) publicIP(context.Context) (netip.Addr, error) {
	result, err := r.GetExternalAddress()
	if err != nil {
		return netip.Addr{}, err
	}
	return netip.AddrFrom4(result.ExternalIPAddress), nil
}

func (r pmpRouter) open(_ context.Context, f forward) (uint16, error) {
	result, err := r.AddPortMapping(f.protocol, int(f.inside), int(f.outside), mapLease)
	if err != nil {
		return 0, err
	}
	return grantedPort(result)
}

// grantedPort returns the port that a NAT-PMP router has opened. Port 0 is how it confirms a deleted mapping.
func grantedPort(result *natpmp.AddPortMappingResult) (uint16, error) {
	if result.MappedExternalPort == 0 {
		return 0, errors.New("its response names no port")
	}
	return result.MappedExternalPort, nil
}

func (r pmpRouter) close(_ context.Context, f forward) error {
	_, err := r.AddPortMapping(f.protocol, int(f.inside), 0, 0)
	return err
}

// upnpService is what the kinds of UPnP routers have in common.
type upnpService interface {
	GetExternalIPAddressCtx(context.Context) (string, error)
	AddPortMappingCtx(
		ctx context.Context, from string, outside uint16, protocol string, inside uint16, to string, on bool, name string, lease uint32,
	) error
	DeletePortMappingCtx(ctx context.Context, from string, outside uint16, protocol string) error
}

func newUPnP(kind string, s goupnp.ServiceClient) upnpService {
	s.SOAPClient.HTTPClient.Transport = upnpTransport{}
	switch kind {
	case internetgateway2.URN_WANIPConnection_2:
		return &internetgateway2.WANIPConnection2{ServiceClient: s}
	case internetgateway2.URN_WANIPConnection_1:
		return &internetgateway2.WANIPConnection1{ServiceClient: s}
	}
	return &internetgateway2.WANPPPConnection1{ServiceClient: s}
}

type upnpRouter struct {
	upnpService
	own net.IP // of this machine
}

func (r upnpRouter) publicIP(ctx context.Context) (netip.Addr, error) {
	text, err := r.GetExternalIPAddressCtx(ctx)
	if err != nil {
		return netip.Addr{}, err
	}
	return netip.ParseAddr(text)
}

func (r upnpRouter) open(ctx context.Context, f forward) (_ uint16, err error) {
	// Some routers support only permanent mappings, which a lease of 0 asks for.
	for _, lease := range []uint32{mapLease, 0} {
		err = r.AddPortMappingCtx(ctx, "", f.outside, strings.ToUpper(f.protocol), f.inside, r.own.String(), true, "OllamaMax", lease)
		if err == nil {
			break
		}
	}
	return f.outside, err
}

func (r upnpRouter) close(ctx context.Context, f forward) error {
	return r.DeletePortMappingCtx(ctx, "", f.outside, strings.ToUpper(f.protocol))
}

package mesh

import (
	"net"
	"net/netip"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/pion/stun/v3"
)

// stunRequests is a socket with one request from each address.
type stunRequests struct {
	net.PacketConn
	from, answered []string
}

func (s *stunRequests) ReadFrom(buf []byte) (int, net.Addr, error) {
	if len(s.from) == 0 {
		return 0, nil, net.ErrClosed
	}
	from := net.UDPAddrFromAddrPort(netip.MustParseAddrPort(s.from[0]))
	s.from = s.from[1:]
	return copy(buf, stun.MustBuild(stun.TransactionID, stun.BindingRequest).Raw), from, nil
}

func (s *stunRequests) WriteTo(packet []byte, to net.Addr) (int, error) {
	s.answered = append(s.answered, to.String())
	return len(packet), nil
}

func TestStrangersDoNotUseUpTheSTUNAnswersOfMembers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		stranger, member := slices.Repeat([]string{"192.0.2.1:1"}, stunPerSecond), slices.Repeat([]string{"192.0.2.2:1"}, stunPerSecond)
		socket := &stunRequests{from: slices.Concat(stranger, member, member)}
		(&stunPort{PacketConn: socket}).read(func(ip netip.Addr) bool { return ip.String() == "192.0.2.2" })
		if !slices.Equal(socket.answered, member) {
			t.Errorf("answered: %v", socket.answered)
		}
	})
}

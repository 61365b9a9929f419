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

func TestStrangersDoNotUseUpTheSTUNResponsesOfMembers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		stranger, member := slices.Repeat([]string{"192.0.2.1:1"}, stunPerSecond), slices.Repeat([]string{"192.0.2.2:1"}, stunPerSecond)
		socket := &stunRequests{from: slices.Concat(stranger, member, member)}
		(&stunPort{PacketConn: socket}).read(func(ip netip.Addr) bool { return ip.String() == "192.0.2.2" })
		if !slices.Equal(socket.answered, member) {
			t.Errorf("answered: %v", socket.answered)
		}
	})
}

// stunReplies is a socket that responds to a request once with each value of XOR-MAPPED-ADDRESS.
type stunReplies struct {
	net.PacketConn
	values    []stun.Setter
	responses chan *stun.Message
}

func (s stunReplies) WriteTo(packet []byte, _ net.Addr) (int, error) {
	request := new(stun.Message)
	err := stun.Decode(packet, request)
	for _, value := range s.values {
		s.responses <- stun.MustBuild(request, stun.BindingSuccess, value)
	}
	return len(packet), err
}

func TestASTUNReplyWithoutAUsableAddressIsIgnored(t *testing.T) {
	mapped := func(ip string, port int) stun.Setter { return &stun.XORMappedAddress{IP: net.ParseIP(ip), Port: port} }
	faulty := []stun.Setter{
		stun.NewSoftware("no address"), mapped("0.0.0.0", 1), mapped("224.0.0.1", 1), mapped("255.255.255.255", 1),
		mapped("192.0.2.9", 0), mapped("2001:db8::1", 1),
	}
	for length := range 8 {
		faulty = append(faulty, stun.RawAttribute{Type: stun.AttrXORMappedAddress, Value: []byte{0, 1, 2, 3, 4, 5, 6}[:length]})
	}
	for _, value := range faulty {
		socket := stunReplies{values: []stun.Setter{value, mapped("192.0.2.7", 7)}, responses: make(chan *stun.Message, 16)}
		got, err := (&stunPort{socket, socket.responses}).ask(t.Context(), "127.0.0.1")
		if err != nil || got.String() != "192.0.2.7:7" {
			t.Errorf("after %v: %v, %v", value, got, err)
		}
	}
}

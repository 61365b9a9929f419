package localname

import (
	"log/slog"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/miekg/dns"
)

// network simulates a local network with several nodes and a phone.
type network struct {
	now      time.Time
	living   []netip.Addr
	nodes    []*responder
	phone    map[netip.Addr]uint32 // the addresses that a phone has cached, with their TTL
	messages int                   // that were delivered
	stranger func()                // called at each probe; it may be nil
}

func newNetwork(nodes int, ours func(netip.Addr) bool) *network {
	h := &network{now: time.Unix(1e9, 0), phone: map[netip.Addr]uint32{}}
	for i := range nodes {
		h.living = append(h.living, netip.AddrFrom4([4]byte{10, 0, 0, byte(i + 1)}))
		h.nodes = append(h.nodes, newResponder(Deps{Log: slog.New(slog.DiscardHandler), Living: func() []netip.Addr { return h.living }, Ours: ours}, h.now))
	}
	return h
}

// deliver sends a message to all machines, and returns the responses.
func (h *network) deliver(m *dns.Msg) (answers []*dns.Msg) {
	h.messages++
	data, err := m.Pack()
	if err != nil {
		panic(err)
	}
	if m = new(dns.Msg); m.Unpack(data) != nil {
		panic("cannot unpack")
	}
	for _, rr := range m.Answer {
		if a := addrOf(rr); m.Response && rr.Header().Ttl == 0 {
			delete(h.phone, a)
		} else if m.Response {
			h.phone[a] = rr.Header().Ttl
		}
	}
	for _, n := range h.nodes {
		if a := n.handle(m, false, h.now); a != nil {
			answers = append(answers, a)
		}
	}
	return answers
}

func (h *network) run(d time.Duration) {
	for end := h.now.Add(d); h.now.Before(end); h.now = h.now.Add(tickEvery) {
		var sent []*dns.Msg // all nodes tick at the same moment
		for _, n := range h.nodes {
			sent = append(sent, n.tick(h.now)...)
		}
		for _, m := range sent {
			if !m.Response && h.stranger != nil {
				h.stranger()
			}
			for _, a := range h.deliver(m) {
				h.deliver(a)
			}
		}
	}
}

func members(a netip.Addr) bool { return strings.HasPrefix(a.String(), "10.0.0.") }

func ask(kind uint16) *dns.Msg {
	m := new(dns.Msg)
	return m.SetQuestion("OllamaMax.local.", kind)
}

func TestTheNameHasTheAddressesOfAllLivingNodes(t *testing.T) {
	h := newNetwork(3, members)
	if got := h.deliver(ask(dns.TypeA)); got != nil {
		t.Errorf("the name is used without a probe: %v", got)
	}
	h.run(5 * time.Second)
	if len(h.phone) != 3 {
		t.Fatalf("a phone that only listens knows %v", h.phone)
	}
	for _, a := range h.deliver(ask(dns.TypeA)) {
		if len(a.Answer) != 3 || !a.Authoritative || a.Answer[0].Header().Class != dns.ClassINET {
			t.Errorf("%v", a)
		}
	}
	if got := h.deliver(ask(dns.TypeAAAA)); got != nil {
		t.Errorf("there is no such address: %v", got)
	}
	informed := ask(dns.TypeA)
	informed.Answer = records(h.living, ttl)
	if got := h.deliver(informed); got != nil {
		t.Errorf("a response to a client that knows all addresses: %v", got)
	}
	legacy := h.nodes[0].handle(ask(dns.TypeA), true, h.now)
	if legacy == nil || len(legacy.Question) != 1 || legacy.Answer[0].Header().Ttl > legacyTTL {
		t.Errorf("an ordinary resolver gets %v", legacy)
	}

	dead := h.living[1]
	h.living, h.nodes = slices.Delete(slices.Clone(h.living), 1, 2), slices.Delete(h.nodes, 1, 2)
	h.run(time.Second)
	if _, still := h.phone[dead]; still || len(h.phone) != 2 {
		t.Errorf("after a death a phone knows %v", h.phone)
	}
	for _, n := range h.nodes {
		h.deliver(n.withdraw())
	}
	if len(h.phone) != 0 {
		t.Errorf("after the end a phone knows %v", h.phone)
	}
}

func TestInALargeClusterFewNodesAnnounceAChange(t *testing.T) {
	const size, changes = 30, 10
	h := newNetwork(size, members)
	h.run(time.Minute)
	h.messages = 0
	for range changes {
		h.living = h.living[1:]
		h.nodes = h.nodes[1:]
		h.run(5 * time.Second)
		if len(h.phone) != len(h.living) {
			t.Fatalf("%d nodes are left, and a phone knows %v", len(h.living), h.phone)
		}
	}
	if each := h.messages / changes; each > 20 {
		t.Errorf("a change takes %d messages", each)
	}
	if got := h.deliver(h.nodes[0].probe()); got != nil {
		t.Errorf("%d members respond to a member's probe", len(got))
	}
}

func TestAnAddressIsWithdrawnAlsoIfAnotherChangeFollowsAtOnce(t *testing.T) {
	h := newNetwork(30, members)
	h.run(time.Minute)
	h.nodes = h.nodes[:1] // the others are in another network
	for range 10 {
		h.living = h.living[:len(h.living)-1]
		h.run(tickEvery)
	}
	h.run(5 * time.Second)
	if len(h.phone) != 20 {
		t.Errorf("a phone knows %d addresses, want 20", len(h.phone))
	}
}

func TestOnlyPacketsWithTheNameAreParsed(t *testing.T) {
	for name, want := range map[string]bool{"OllamaMax.local.": true, "_ollamamax._udp.local.": false, "printer.local.": false} {
		query := new(dns.Msg).SetQuestion(name, dns.TypeA)
		query.Id = 0xe2f0 // no valid UTF-8
		if packet, err := query.Pack(); err != nil || mayHaveName(packet) != want {
			t.Errorf("%s: mayHaveName is not %t; %v", name, want, err)
		}
	}
}

func TestANodeGivesTheNameUpIfAStrangerUsesIt(t *testing.T) {
	h := newNetwork(2, members)
	other := netip.MustParseAddr("10.9.9.9")
	theirs := func() { h.deliver(response(records([]netip.Addr{other}, 120))) }
	h.run(tickEvery)
	theirs()
	h.stranger = theirs
	h.run(30 * time.Second)
	if len(h.phone) != 1 {
		t.Errorf("they had the name, and a phone knows %v", h.phone)
	}
	h.stranger = nil
	h.run(2 * probeAgainAfter)
	if len(h.phone) != 3 {
		t.Errorf("the name is free, and a phone knows %v", h.phone)
	}
	theirs() // once only, as a forged packet
	h.run(2 * strangerTimeout)
	if len(h.phone) != 3 {
		t.Errorf("one packet silences the name: a phone knows %v", h.phone)
	}
	theirs()
	h.stranger = theirs
	h.run(strangerTimeout + time.Second)
	if len(h.phone) != 1 {
		t.Errorf("a stranger uses the name too, and a phone knows %v", h.phone)
	}
}

func TestAMemberWithANewAddressIsNoStranger(t *testing.T) {
	known := false
	fresh := netip.MustParseAddr("10.7.7.7")
	h := newNetwork(2, func(a netip.Addr) bool { return members(a) || known && a == fresh })
	h.run(5 * time.Second)
	h.deliver(response(records([]netip.Addr{fresh}, 120)))
	h.run(3 * time.Second)
	known = true
	h.run(time.Minute)
	if len(h.phone) != 3 {
		t.Errorf("a phone knows %v", h.phone)
	}
}

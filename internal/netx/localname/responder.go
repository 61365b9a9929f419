package localname

import (
	"math/rand/v2"
	"net"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/miekg/dns"
)

// Before a node answers for Name, it sends a probe: a query that shows whether a stranger, a machine outside the cluster, uses the name.
// If none does, the node announces the addresses of the live nodes, and answers queries with them.

const (
	ttl        = 60      // seconds
	legacyTTL  = 10      // for clients with ordinary DNS, which do not learn when a record is withdrawn
	goodbyeTTL = 0       // withdraws a record
	unicastBit = 1 << 15 // in a question's class, asks for a unicast response

	// probeTime is how long to wait for responses to a probe.
	probeTime = 2 * time.Second
	// strangerTimeout is how long an unknown address must use the name before this node gives the name up. The address
	// may belong to a member that has just got it.
	strangerTimeout = 10 * time.Second
	// probeAgainAfter is the time until the next probe if a stranger uses the name.
	probeAgainAfter = time.Minute

	// nodesPerTick is about how many nodes announce a change at once. The others wait, and leave out what they hear meanwhile.
	nodesPerTick = 4
)

// phase is a step on the way to using the name.
type phase int

const (
	waiting   phase = iota // waits until it is time to send a probe
	probing                // waits for responses to the probe
	answering              // answers queries for the name
)

// responder decides which messages to send.
type responder struct {
	deps      Deps
	phase     phase
	phaseEnd  time.Time    // end of the phase waiting or probing
	announced []netip.Addr // the addresses with which queries are answered
	unsent    []dns.RR     // the records of the next announcement
	sendAt    time.Time    // when that announcement is due
	repeat    *dns.Msg     // the last announcement, which is sent twice because the first may be lost

	// stranger is an address outside the cluster for which another machine has announced the name.
	stranger       netip.Addr
	strangerSince  time.Time // when it was first heard
	strangerLast   time.Time // when a stranger was last heard
	strangerProbed bool      // a second probe was sent
	warned         bool      // the conflict has been logged
}

func newResponder(deps Deps, now time.Time) *responder { return &responder{deps: deps, phaseEnd: now} }

// tick returns the probes and announcements to send now.
func (r *responder) tick(now time.Time) (all []*dns.Msg) {
	if r.repeat != nil {
		all = append(all, r.repeat)
		r.repeat = nil
	}

	if r.stranger.IsValid() {
		return append(all, r.checkStranger(now)...)
	}

	switch {
	case now.Before(r.phaseEnd):
		return all
	case r.phase == waiting:
		r.phase = probing
		r.phaseEnd = now.Add(probeTime)
		return append(all, r.probe())
	case r.phase == probing:
		r.phase = answering
		r.warned = false
		r.deps.Log.Info("clients in this network can reach the cluster as " + Name)
	}

	r.followLiving(now)
	if len(r.unsent) == 0 || now.Before(r.sendAt) {
		return all
	}
	r.repeat = response(r.unsent)
	r.unsent = nil
	return append(all, r.repeat)
}

// followLiving prepares an announcement if the addresses have changed.
func (r *responder) followLiving(now time.Time) {
	living := r.deps.Living()
	if slices.Equal(living, r.announced) {
		return
	}

	// All nodes see the same change, so each picks a random tick for its announcement.
	if len(r.unsent) == 0 {
		turns := max((len(living)+nodesPerTick-1)/nodesPerTick, 1)
		r.sendAt = now.Add(time.Duration(rand.IntN(turns)) * tickEvery)
	}

	// The new announcement replaces an unsent one, so it takes over that one's withdrawals.
	gone := r.announced
	for _, rr := range r.unsent {
		if rr.Header().Ttl == goodbyeTTL {
			gone = append(gone, addrOf(rr))
		}
	}
	gone = slices.DeleteFunc(gone, func(a netip.Addr) bool { return slices.Contains(living, a) })

	r.announced = slices.Clone(living)
	r.unsent = append(records(living, ttl), records(gone, goodbyeTTL)...)
}

// dropDuplicates removes from the next announcement what another node has just sent (RFC 6762, section 7.4).
func (r *responder) dropDuplicates(heard []dns.RR) {
	if len(r.unsent) == 0 {
		return
	}

	ttls := ttlsOf(heard)
	r.unsent = slices.DeleteFunc(r.unsent, func(rr dns.RR) bool {
		seconds, sent := ttls[addrOf(rr)]
		return sent && seconds == rr.Header().Ttl
	})
}

// checkStranger gives the name up if the stranger still uses the name after strangerTimeout, and has answered a second probe.
func (r *responder) checkStranger(now time.Time) []*dns.Msg {
	age := now.Sub(r.strangerSince)
	timedOut := age >= strangerTimeout
	fellSilent := timedOut && now.Sub(r.strangerLast) > 2*probeTime
	if r.deps.Ours(r.stranger) || fellSilent {
		r.stranger = netip.Addr{}
		return nil
	}
	if timedOut {
		return r.giveUpName(now)
	}

	// The second probe goes out just early enough for a response to arrive before the timeout.
	if age >= strangerTimeout-probeTime && !r.strangerProbed {
		r.strangerProbed = true
		return []*dns.Msg{r.probe()}
	}
	return nil
}

// giveUpName leaves the name to the stranger until the next probe. It returns the withdrawal of the announced addresses, if any.
func (r *responder) giveUpName(now time.Time) []*dns.Msg {
	if !r.warned {
		r.deps.Log.Warn("another program already uses the mDNS name "+Name+", so this cluster does not announce it",
			"address", r.stranger)
		r.warned = true
	}

	r.phase = waiting
	r.phaseEnd = now.Add(probeAgainAfter)
	r.stranger = netip.Addr{}

	if bye := r.withdraw(); bye != nil {
		return []*dns.Msg{bye}
	}
	return nil
}

// handle returns the response to a message, or nil. A legacy message comes from another port than that of mDNS, as with ordinary DNS.
func (r *responder) handle(m *dns.Msg, legacy bool, now time.Time) *dns.Msg {
	if m.Response {
		// Only responses from the port of mDNS are valid.
		if !legacy {
			r.noteStrangers(slices.Concat(m.Answer, m.Extra), now)
			r.dropDuplicates(m.Answer)
		}
		return nil
	}
	if r.phase != answering || len(m.Question) == 0 {
		return nil
	}

	seconds := uint32(ttl)
	if legacy {
		seconds = legacyTTL
	}

	// A query lists the records that the client knows. They are left out while half of their TTL remains.
	known := ttlsOf(m.Answer)
	var answer []dns.RR
	for _, rr := range records(r.announced, seconds) {
		asked := slices.ContainsFunc(m.Question, func(q dns.Question) bool {
			return isName(q.Name) && (q.Qtype == dns.TypeANY || q.Qtype == rr.Header().Rrtype)
		})
		if asked && known[addrOf(rr)] < ttl/2 {
			answer = append(answer, rr)
		}
	}
	if len(answer) == 0 {
		return nil
	}

	reply := response(answer)
	if legacy {
		reply.SetReply(m)
		reply.Answer = answer
	}
	return reply
}

// noteStrangers looks for addresses outside the cluster in another machine's response.
func (r *responder) noteStrangers(answer []dns.RR, now time.Time) {
	for _, rr := range answer {
		a := addrOf(rr)
		claimsName := a.IsValid() && rr.Header().Ttl != goodbyeTTL
		if !claimsName || slices.Contains(r.announced, a) || r.deps.Ours(a) {
			continue
		}

		if !r.stranger.IsValid() {
			r.stranger = a
			r.strangerSince = now
			r.strangerProbed = false
		}
		r.strangerLast = now
	}
}

// probe returns a query for the name. It lists the cluster's addresses as known answers, so that members need not respond.
func (r *responder) probe() *dns.Msg {
	m := new(dns.Msg)
	m.SetQuestion(dns.Fqdn(Name), dns.TypeANY)
	m.Id = 0
	m.RecursionDesired = false
	m.Answer = records(r.deps.Living(), ttl)
	m.Compress = true
	return m
}

// withdraw returns a message that withdraws all announced addresses, or nil if there are none.
func (r *responder) withdraw() *dns.Msg {
	if len(r.announced) == 0 {
		return nil
	}

	m := response(records(r.announced, goodbyeTTL))
	r.announced = nil
	r.unsent = nil
	return m
}

func response(answer []dns.RR) *dns.Msg {
	return &dns.Msg{Response: true, Authoritative: true, Compress: true, Answer: answer}
}

// records returns an A or AAAA record of Name for each address, with a TTL of the given seconds.
func records(addrs []netip.Addr, seconds uint32) (all []dns.RR) {
	for _, a := range addrs {
		h := dns.RR_Header{Name: dns.Fqdn(Name), Class: dns.ClassINET, Ttl: seconds}
		if a.Is4() {
			h.Rrtype = dns.TypeA
			all = append(all, &dns.A{Hdr: h, A: net.IP(a.AsSlice())})
		} else {
			h.Rrtype = dns.TypeAAAA
			all = append(all, &dns.AAAA{Hdr: h, AAAA: net.IP(a.AsSlice())})
		}
	}
	return all
}

// ttlsOf returns the TTL of each address in the records for Name.
func ttlsOf(all []dns.RR) map[netip.Addr]uint32 {
	ttls := make(map[netip.Addr]uint32, len(all))
	for _, rr := range all {
		ttls[addrOf(rr)] = rr.Header().Ttl
	}
	return ttls
}

func isName(name string) bool { return strings.EqualFold(name, Name+".") }

// addrOf returns the address in a record for Name, or the zero Addr for any other record.
func addrOf(rr dns.RR) netip.Addr {
	if !isName(rr.Header().Name) {
		return netip.Addr{}
	}

	var a netip.Addr
	switch rr := rr.(type) {
	case *dns.A:
		a, _ = netip.AddrFromSlice(rr.A)
	case *dns.AAAA:
		a, _ = netip.AddrFromSlice(rr.AAAA)
	}
	return a.Unmap()
}

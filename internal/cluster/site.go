package cluster

import (
	"net"
	"net/netip"
	"slices"
	"strings"
)

// KeyChallenge is the WWW-Authenticate header of a node that requires an API key. It keeps other nodes from mistaking the node for an
// engine that requires one.
const KeyChallenge = `Bearer realm="OllamaMax"`

// Site says where an engine listens, so that nodes can notice that they have the same one. It has no secret.
type Site struct {
	Host string `json:"host"` // as in the engine's URL
	Port string `json:"port"`
	Path string `json:"path,omitempty"` // a short hash of the URL's path
	IP   string `json:"ip,omitempty"`   // of Host; "" while unknown
	// Machine identifies the machine, if the engine runs on the same one as its node. Nodes that share a localhost have the same value.
	Machine string `json:"machine,omitempty"`
}

// Address returns the host and the port, for display. It is "" for a nil Site.
func (s *Site) Address() string {
	if s == nil {
		return ""
	}
	return net.JoinHostPort(s.Host, s.Port)
}

// IsRemote reports whether the engine is known to run on another machine than its node. It is false for a nil Site.
func (s *Site) IsRemote() bool { return s != nil && s.IP != "" && s.Machine == "" }

// Plausible reports whether the texts that another node reports are as short and plain as those of an address.
func (s *Site) Plausible() bool {
	const maxBytes = 400
	all := s.Host + s.Port + s.Path + s.IP + s.Machine
	return len(all) <= maxBytes && !strings.ContainsFunc(all, func(r rune) bool { return r <= ' ' || r == '`' || r > '~' })
}

// MarkDuplicateEngines finds servers that are in the cluster twice, so that only one entry for each gets requests. It compares each added engine
// with all main engines and all earlier added engines, and sets its SameAs and Standby. It never marks a main engine.
//
// Call it when the nodes' conditions are known. It gives each node a copy of its OtherEngines before it changes them.
func MarkDuplicateEngines(nodes []*Node) {
	if !slices.ContainsFunc(nodes, func(n *Node) bool { return len(n.OtherEngines) > 0 }) {
		return
	}

	// The order by id is the same on all nodes, so they all mark the same engines.
	nodes = slices.SortedFunc(slices.Values(nodes), func(a, b *Node) int { return strings.Compare(string(a.ID), string(b.ID)) })

	earlierByPort := map[string][]Target{}
	for _, n := range nodes {
		if n.Engine != nil && n.Engine.Site != nil {
			port := n.Engine.Site.Port
			earlierByPort[port] = append(earlierByPort[port], n.Main())
		}
	}

	for _, n := range nodes {
		n.OtherEngines = slices.Clone(n.OtherEngines)
		for i := range n.OtherEngines {
			t := Target{n, &n.OtherEngines[i]}
			if site := t.Engine.Site; site != nil && t.Engine.Fallback == nil {
				t.markTwin(earlierByPort[site.Port])
				earlierByPort[site.Port] = append(earlierByPort[site.Port], t)
			}
		}
	}
}

// markTwin puts t on standby if one of the earlier engines is the same server and works. If none of those works, t gets the requests,
// and SameAs names the first of them.
func (t Target) markTwin(earlier []Target) {
	t.SameAs = ""
	t.Standby = false

	for _, other := range earlier {
		if !other.IsSameServer(t) {
			continue
		}

		onlyReachableHere := other.Engine.Condition != EngineReady && t.Engine.Condition == EngineReady
		otherWorks := other.Node.Punctual() && other.Serves() && !onlyReachableHere
		if otherWorks {
			t.SameAs = other.Name()
			t.Standby = true
			return
		}
		if t.SameAs == "" {
			t.SameAs = other.Name()
		}
	}
}

// IsSameServer reports whether two engines are known to be one server.
func (t Target) IsSameServer(other Target) bool {
	if t.Engine == nil || other.Engine == nil {
		return false
	}

	// The address is not enough, because two networks may use the same private addresses, and one proxy may front several engines.
	return sameSite(t, other) && sameModels(t.Models, other.Models)
}

// sameSite reports whether two engines have the same address.
func sameSite(a, b Target) bool {
	siteA := a.Engine.Site
	siteB := b.Engine.Site
	if siteA == nil || siteB == nil {
		return false
	}
	bothResolved := siteA.IP != "" && siteB.IP != ""
	if !bothResolved || siteA.Port != siteB.Port || siteA.Path != siteB.Path {
		return false
	}

	// An engine on its node's own machine may be reached both through loopback and at that machine's network address.
	aIsLocal := siteA.Machine != ""
	bIsLocal := siteB.Machine != ""
	switch {
	case aIsLocal && bIsLocal:
		onlyOneUsesLoopback := IsLoopback(siteA.IP) != IsLoopback(siteB.IP)
		return siteA.Machine == siteB.Machine && (siteA.IP == siteB.IP || onlyOneUsesLoopback)
	case aIsLocal:
		return a.Node.ListensAt(siteB.IP)
	case bIsLocal:
		return b.Node.ListensAt(siteA.IP)
	}
	return siteA.IP == siteB.IP
}

func sameModels(a, b []Model) bool {
	return slices.EqualFunc(a, b, func(a, b Model) bool { return a.Name == b.Name && a.IsUnchangedFrom(b) })
}

// IsLoopback reports whether ip is a loopback or wildcard address.
func IsLoopback(ip string) bool {
	addr, err := netip.ParseAddr(ip)
	return err == nil && (addr.IsLoopback() || addr.IsUnspecified())
}

// HowToRepair says what a user can do about an added engine that is not running.
func (t Target) HowToRepair() string {
	if t.Engine.Ours {
		return "check the OllamaMax log on " + t.Node.Name + ", the node that starts this engine"
	}
	return "start it, or " + t.HowToRemove()
}

// HowToRemove says how a user removes an added engine.
func (t Target) HowToRemove() string {
	return "run `ollamamax engine remove " + t.Engine.Name + "` on " + t.Node.Name
}

// ListensAt reports whether the node reports an IP address as its own.
func (n *Node) ListensAt(ip string) bool {
	return slices.ContainsFunc(n.P2PAddrs, func(addr string) bool {
		parts := strings.Split(addr, "/")
		isRelayed := slices.Contains(parts, "p2p-circuit")
		return len(parts) > hostPart && parts[hostPart] == ip && !isRelayed
	})
}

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
	// Machine is set if the engine is on its node's machine. Nodes that share a localhost have the same value.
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
	const most = 400 // bytes
	all := s.Host + s.Port + s.Path + s.IP + s.Machine
	return len(all) <= most && !strings.ContainsFunc(all, func(r rune) bool { return r <= ' ' || r == '`' || r > '~' })
}

// MarkTwins sets SameAs and Standby of each added engine that is the same server as a main engine, or as an earlier engine in the
// cluster. It never marks a main engine. Call it when the nodes' conditions are known. It replaces the OtherEngines that it changes.
func MarkTwins(nodes []*Node) {
	if !slices.ContainsFunc(nodes, func(n *Node) bool { return len(n.OtherEngines) > 0 }) {
		return
	}
	nodes = slices.SortedFunc(slices.Values(nodes), func(a, b *Node) int { return strings.Compare(string(a.ID), string(b.ID)) })
	earlier := map[string][]Target{} // by port
	for _, n := range nodes {
		if n.Engine != nil && n.Engine.Site != nil {
			earlier[n.Engine.Site.Port] = append(earlier[n.Engine.Site.Port], n.Main())
		}
	}
	for _, n := range nodes {
		n.OtherEngines = slices.Clone(n.OtherEngines)
		for i := range n.OtherEngines {
			t := Target{n, &n.OtherEngines[i]}
			if site := t.Engine.Site; site != nil && t.Engine.Fallback == nil {
				t.markTwin(earlier[site.Port])
				earlier[site.Port] = append(earlier[site.Port], t)
			}
		}
	}
}

func (t Target) markTwin(earlier []Target) {
	t.SameAs, t.Standby = "", false
	for _, first := range earlier {
		if !first.IsSameServer(t) {
			continue
		}
		cutOff := first.Engine.Condition != EngineReady && t.Engine.Condition == EngineReady // only this node reaches it
		works := first.Node.Condition == Alive && first.Serves() && !cutOff
		if t.SameAs == "" || works {
			t.SameAs, t.Standby = first.Name(), works
		}
		if works {
			return
		}
	}
}

// IsSameServer reports whether two engines are known to be one server.
func (t Target) IsSameServer(other Target) bool {
	return t.Engine != nil && other.Engine != nil && sameSite(t, other) && sameModels(t.Models, other.Models)
}

// sameSite reports whether two engines have the same address.
func sameSite(a, b Target) bool {
	x, y := a.Engine.Site, b.Engine.Site
	switch {
	case x == nil || y == nil || x.Port != y.Port || x.Path != y.Path || x.IP == "" || y.IP == "":
		return false
	case x.Machine != "" && y.Machine != "":
		return x.Machine == y.Machine && (x.IP == y.IP || isLoopback(x.IP) != isLoopback(y.IP))
	case x.Machine != "":
		return a.Node.ListensAt(y.IP)
	case y.Machine != "":
		return b.Node.ListensAt(x.IP)
	}
	return x.IP == y.IP
}

// sameModels is the second check, because two sites may use the same private addresses, and one proxy may front several engines.
func sameModels(a, b []Model) bool {
	return slices.EqualFunc(a, b, func(a, b Model) bool {
		return a.Name == b.Name && a.Digest == b.Digest && a.ModifiedAt.Equal(b.ModifiedAt)
	})
}

func isLoopback(ip string) bool {
	addr, err := netip.ParseAddr(ip)
	return err == nil && (addr.IsLoopback() || addr.IsUnspecified())
}

// HowToRepair says what a user can do about an engine beside the main one that does not run.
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
		return len(parts) > 2 && parts[2] == ip && !slices.Contains(parts, "p2p-circuit")
	})
}

package cluster

// Reach says whether machines in other networks can connect to a node.
type Reach string

// The results of a member's attempt to connect from another network, over TCP.
const (
	ReachUnknown Reach = "unknown" // no member has tried it
	ReachPublic  Reach = "public"
	ReachPrivate Reach = "private" // a NAT or a firewall is in the way
)

// Reachability is what a node knows about its NAT traversal. Nodes are given by name.
type Reachability struct {
	Node     string `json:"node"`
	State    Reach  `json:"state"`
	Relaying bool   `json:"relaying"` // it offers to relay for other members
	// Outside is the IP address and port that the internet sees of the node's UDP port, as a STUN server or a relay has said.
	Outside   string `json:"outside,omitempty"`
	STUNError string `json:"stun_error,omitempty"` // if none of p2p.stun_servers answers
	// Mapped are the multiaddrs that the router has opened for p2p.port_mapping.
	Mapped       []string `json:"mapped,omitempty"`
	MappingError string   `json:"mapping_error,omitempty"`
	// Relays are the members that have agreed to relay for the node.
	Relays []string `json:"relays,omitempty"`
	// Remote are the members in other networks with which the node has had a connection since its start.
	Remote []Remote `json:"remote,omitempty"`
}

// Remote is a member in another network, and the last path to it.
type Remote struct {
	Node  string `json:"node"`
	Path  Path   `json:"path"`
	Relay string `json:"relay,omitempty"`
	Lost  bool   `json:"lost,omitempty"` // there is no connection now
}

package cluster

import "time"

// Link is what a node has measured about its path to another node. Zero means unknown.
type Link struct {
	Path      Path
	Relay     NodeID // only for Relayed
	RoundTrip time.Duration
	Loss      *float64 // the share of the sent packets that were lost lately, 0 to 1
	Bandwidth float64  // bytes a second to the other node
	// Far says that the other node is not on this node's local network. Only such links count in the choice of nodes and of download
	// sources.
	Far bool
}

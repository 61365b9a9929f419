package clustertest

import (
	"net"
	"slices"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// networkCards returns the host's network cards for Wake-on-LAN. All are in one LAN.
func (n *Node) networkCards() []cluster.NetworkCard {
	if n.OnWakePacket == nil {
		return nil
	}
	ip := n.Host.IP()
	mac := append(net.HardwareAddr{2, 0}, ip.AsSlice()...)
	return []cluster.NetworkCard{{MAC: mac.String(), IP: ip.String(), LAN: "192.168.7.0/24"}}
}

func (n *Node) sendWake(to []cluster.NetworkCard) {
	for _, other := range n.c.Nodes() {
		if len(to) > 0 && slices.Equal(other.networkCards(), to) {
			other.OnWakePacket(n)
		}
	}
}

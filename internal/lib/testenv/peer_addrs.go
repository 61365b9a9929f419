package testenv

import "strings"

// PeerAddrs returns the multiaddrs of a node's default transports at HOST:PORT. A real node should listen on both, because a dead process
// refuses only TCP, and is silent over QUIC.
func PeerAddrs(hostPort string) (tcp, quic string) {
	host, port, _ := strings.Cut(hostPort, ":")
	return "/ip4/" + host + "/tcp/" + port, "/ip4/" + host + "/udp/" + port + "/quic-v1"
}

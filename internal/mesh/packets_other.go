//go:build !linux && !darwin

package mesh

// tcpPackets counts nothing on this system, so the loss stays unknown.
func tcpPackets(uintptr) (sent, lost uint64) { return 0, 0 }

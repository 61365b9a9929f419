package mesh

import "golang.org/x/sys/unix"

func tcpPackets(fd uintptr) (sent, lost uint64) {
	info, err := unix.GetsockoptTCPConnectionInfo(int(fd), unix.IPPROTO_TCP, unix.TCP_CONNECTION_INFO)
	if err != nil {
		return 0, 0
	}
	return info.Txpackets, info.Txretransmitpackets
}

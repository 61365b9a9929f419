package mesh

import "golang.org/x/sys/unix"

func tcpPackets(fd uintptr) (sent, lost uint64) {
	info, err := unix.GetsockoptTCPInfo(int(fd), unix.IPPROTO_TCP, unix.TCP_INFO)
	if err != nil {
		return 0, 0
	}
	// A packet that arrived twice was not lost.
	return uint64(info.Data_segs_out), uint64(info.Total_retrans - min(info.Dsack_dups, info.Total_retrans))
}

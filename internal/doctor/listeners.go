//go:build linux

package doctor

import (
	"encoding/binary"
	"net/netip"
	"strconv"

	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"
)

// listeners returns the TCP listeners on a port, from sock_diag(7). That takes microseconds; to fill /proc/net/tcp, the
// kernel also walks through its table of connections. ok is false if the kernel lacks the module tcp_diag.
func listeners(port uint16) (found []boundSocket, ok bool) {
	const tcpListen = 10
	for _, family := range []uint8{unix.AF_INET, unix.AF_INET6} {
		query := make([]byte, 56) // struct inet_diag_req_v2
		query[0], query[1] = family, unix.IPPROTO_TCP
		binary.NativeEndian.PutUint32(query[4:], 1<<tcpListen)
		request := nl.NewNetlinkRequest(unix.SOCK_DIAG_BY_FAMILY, unix.NLM_F_DUMP)
		request.AddRawData(query)
		answers, err := request.Execute(unix.NETLINK_SOCK_DIAG, unix.SOCK_DIAG_BY_FAMILY)
		if err != nil {
			return nil, false
		}
		for _, m := range answers { // struct inet_diag_msg
			if len(m) < 72 || binary.BigEndian.Uint16(m[4:]) != port {
				continue
			}
			addr := netip.AddrFrom16([16]byte(m[8:])).Unmap()
			if family == unix.AF_INET {
				addr = netip.AddrFrom4([4]byte(m[8:]))
			}
			found = append(found, boundSocket{addr, strconv.FormatUint(uint64(binary.NativeEndian.Uint32(m[68:])), 10)})
		}
	}
	return found, true
}

// Package redirected closes the sockets of the proxies to all packets that the BPF programs have not sent there.
package redirected

import (
	"fmt"

	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/bpf/abi"
)

// filter is a socket filter (classic BPF). It accepts only packets with the mark that the BPF programs set, and
// silently drops all others. A mark does not leave its network namespace, so no container can set it.
var filter = []unix.SockFilter{
	{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS, K: 0xfffff000 + 20}, // SKF_AD_OFF + SKF_AD_MARK: skb->mark
	{Code: unix.BPF_ALU | unix.BPF_AND | unix.BPF_K, K: abi.MarkMask},
	{Code: unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, K: abi.MarkToProxy, Jf: 1},
	{Code: unix.BPF_RET | unix.BPF_K, K: 1 << 18}, // accept the whole packet
	{Code: unix.BPF_RET | unix.BPF_K, K: 0},
}

// Only makes a socket receive only packets that the BPF programs redirect to a proxy. Accepted connections
// inherit that. Call it before the socket is bound.
func Only(fd int) error {
	program := unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}
	if err := unix.SetsockoptSockFprog(fd, unix.SOL_SOCKET, unix.SO_ATTACH_FILTER, &program); err != nil {
		return fmt.Errorf("filter: %w", err)
	}
	return nil
}

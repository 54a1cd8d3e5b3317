// Package sockdiag lists and closes the sockets in the network namespace of the calling thread (sock_diag(7)).
package sockdiag

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/bpf/abi"
)

// From include/uapi/linux/sock_diag.h and inet_diag.h.
const (
	sockDiagByFamily = 20
	sockDestroy      = 21
	idBytes          = 48 // struct inet_diag_sockid
	messageIDAt      = 4
	messageBytes     = 72 // struct inet_diag_msg, without the attributes
	markAttribute    = 15 // INET_DIAG_MARK
	cgroupAttribute  = 21 // INET_DIAG_CGROUP_ID
)

// Sets of states. A UDP socket with a peer is Established.
const (
	Established = 1 << 1
	Listening   = 1 << 10
	// Connected has all states except listening, closed and time-wait.
	Connected = Established | 1<<2 | 1<<3 | 1<<4 | 1<<5 | 1<<8 | 1<<9 | 1<<11
)

// Socket is a TCP or UDP socket.
type Socket struct {
	Protocol      uint8
	Local, Remote netip.AddrPort

	request    request
	attributes []byte
}

// request is struct inet_diag_req_v2.
type request struct {
	family, protocol uint8
	states           uint32
	id               [idBytes]byte
}

// Len implements nl.NetlinkRequestData.
func (r request) Len() int { return 8 + idBytes }

// Serialize implements nl.NetlinkRequestData.
func (r request) Serialize() []byte {
	b := binary.NativeEndian.AppendUint32([]byte{r.family, r.protocol, 0, 0}, r.states)
	return append(b, r.id[:]...)
}

// end reads one end of the socket from its id.
func (r request) end(portAt, addrAt int) netip.AddrPort {
	addr := netip.AddrFrom16([16]byte(r.id[addrAt:])).Unmap()
	if r.family == unix.AF_INET {
		addr = netip.AddrFrom4([4]byte(r.id[addrAt:]))
	}
	return netip.AddrPortFrom(addr, binary.BigEndian.Uint16(r.id[portAt:]))
}

// List returns the sockets in some states. If one family fails, it also returns those of the other.
func List(protocol uint8, states uint32) ([]Socket, error) { return list(protocol, states) }

func list(protocol uint8, states uint32, attributes ...nl.NetlinkRequestData) (all []Socket, err error) {
	for _, family := range []uint8{unix.AF_INET, unix.AF_INET6} {
		r := request{family: family, protocol: protocol, states: states}
		list := nl.NewNetlinkRequest(sockDiagByFamily, unix.NLM_F_DUMP)
		list.AddData(r)
		for _, a := range attributes {
			list.AddData(a)
		}
		messages, failed := list.Execute(unix.NETLINK_INET_DIAG, 0)
		if failed != nil {
			err = errors.Join(err, fmt.Errorf("list sockets of protocol %d: %w", protocol, failed))
			continue
		}
		for _, m := range messages {
			if len(m) >= messageBytes {
				r.id = [idBytes]byte(m[messageIDAt:])
				all = append(all, Socket{protocol, r.end(0, 4), r.end(2, 20), r, m[messageBytes:]})
			}
		}
	}
	return all, err
}

// Proxied returns the TCP connections that a proxy has with the given addresses, or with these addresses as its source.
func Proxied(addrs map[netip.Addr]bool) ([]Socket, error) {
	all, err := List(unix.IPPROTO_TCP, Connected)
	return slices.DeleteFunc(all, func(s Socket) bool {
		if !addrs[s.Local.Addr()] && !addrs[s.Remote.Addr()] {
			return true
		}
		return s.Mark()&abi.MarkMask != abi.MarkFromProxy
	}), err
}

// Mark returns the socket's mark.
func (s Socket) Mark() uint32 {
	mark := s.attribute(markAttribute)
	if len(mark) < 4 {
		return 0
	}
	return binary.NativeEndian.Uint32(mark)
}

func (s Socket) attribute(kind uint16) []byte {
	all, _ := nl.ParseRouteAttrAsMap(s.attributes) // the kernel has written them
	return all[kind].Value
}

// Cgroup returns the id of the socket's cgroup, if the kernel tells it.
func (s Socket) Cgroup() (id uint64, ok bool) {
	value := s.attribute(cgroupAttribute)
	if len(value) != 8 {
		return 0, false
	}
	return binary.NativeEndian.Uint64(value), true
}

// Cookie returns the number by which BPF programs know the socket.
func (s Socket) Cookie() uint64 {
	words := s.request.id[40:] // the lower one first
	return uint64(binary.NativeEndian.Uint32(words)) | uint64(binary.NativeEndian.Uint32(words[4:]))<<32
}

// Destroy closes the socket, so that its owner gets an error. If the socket is gone, that is no error.
func (s Socket) Destroy() error {
	end := nl.NewNetlinkRequest(sockDestroy, unix.NLM_F_ACK)
	end.AddData(s.request)
	_, err := end.Execute(unix.NETLINK_INET_DIAG, 0)
	if err != nil && !errors.Is(err, unix.ENOENT) && !errors.Is(err, unix.ESTALE) {
		return fmt.Errorf("end a socket of protocol %d: %w", s.Protocol, err)
	}
	return nil
}

package replay

import (
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"slices"

	"github.com/prometheus/procfs"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/policy"
)

// States of a socket in /proc/net/tcp and /proc/net/udp.
const (
	stateEstablished = 1
	stateListening   = 10
)

// Ports of DHCP servers.
const (
	dhcpServer   = 67
	dhcpV6Server = 547
)

// socket is a line of such a file.
type socket struct {
	local, remote netip.AddrPort
	protocol      uint8
	state         uint64
}

// NodeSockets returns the connections of this node's own processes that neither conntrack nor the record need have: its
// TCP connections, which may be older than its first policy, and the clients of its DHCP server.
func (s *SeenSource) NodeSockets(node string) ([]flows.Key, error) {
	view := s.Log.View()
	own, ok := view.Node(node)
	if !ok || !s.hasKernelOf(node) {
		return nil, nil
	}
	sockets, err := readSockets()
	if err != nil {
		return nil, fmt.Errorf("sockets of the node: %w", err)
	}
	return connectionsOf(view, own, sockets), nil
}

func readSockets() (all []socket, err error) {
	proc, err := procfs.NewFS("/proc/self")
	if err != nil {
		return nil, err
	}
	at := func(ip []byte, port uint64) netip.AddrPort {
		addr, _ := netip.AddrFromSlice(ip)
		return netip.AddrPortFrom(addr.Unmap(), uint16(port))
	}
	//nolint:staticcheck // netlink is faster, but this package also builds for macOS, and reads the sockets rarely
	for _, read := range []func() (procfs.NetTCP, error){proc.NetTCP, proc.NetTCP6} {
		lines, err := read()
		if err != nil && !errors.Is(err, fs.ErrNotExist) { // a kernel may lack IPv6
			return nil, err
		}
		for _, l := range lines {
			all = append(all, socket{at(l.LocalAddr, l.LocalPort), at(l.RemAddr, l.RemPort), policy.ProtoTCP, l.St})
		}
	}
	for _, read := range []func() (procfs.NetUDP, error){proc.NetUDP, proc.NetUDP6} {
		lines, err := read()
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return nil, err
		}
		for _, l := range lines {
			all = append(all, socket{at(l.LocalAddr, l.LocalPort), at(l.RemAddr, l.RemPort), policy.ProtoUDP, l.St})
		}
	}
	return all, nil
}

func connectionsOf(view fsm.View, own *fsm.Node, sockets []socket) (keys []flows.Key) {
	listens := map[uint16]bool{}
	for _, s := range sockets {
		if s.protocol == policy.ProtoTCP && s.state == stateListening {
			listens[s.local.Port()] = true
		}
	}
	nameAt := func(addr netip.Addr) string {
		e, ok := view.EndpointAt(addr)
		if !ok {
			return ""
		}
		return e.Ref.String()
	}
	addresses := slices.Concat(own.Addresses, own.LocalAddresses)
	for _, s := range sockets {
		local, remote := s.local.Addr(), s.remote.Addr()
		key := flows.Key{Src: remote, Dst: local, Protocol: s.protocol, Port: s.local.Port(), Direction: abi.Ingress}
		isConnection := s.protocol == policy.ProtoTCP && s.state == stateEstablished && slices.Contains(addresses, local)
		isServer := s.protocol == policy.ProtoUDP && (key.Port == dhcpServer || key.Port == dhcpV6Server)
		switch {
		case isServer:
			i := slices.IndexFunc(addresses, func(a netip.Addr) bool { return a.Is4() == (key.Port == dhcpServer) })
			if i < 0 {
				continue
			}
			key.Src, key.Dst = netip.PrefixFrom(addresses[i], 0).Masked().Addr(), addresses[i]
		case !isConnection:
			continue
		case !listens[key.Port]:
			key = flows.Key{Src: local, Dst: remote, Protocol: s.protocol, Port: s.remote.Port(), Direction: abi.Egress}
		}
		key.SrcName, key.DstName = nameAt(key.Src), nameAt(key.Dst)
		keys = append(keys, key)
	}
	return keys
}

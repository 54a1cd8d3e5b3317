package sockdiag

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"

	"github.com/cilium/ebpf"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/bpf/record"
)

// From include/uapi/linux/sock_diag.h and inet_diag.h.
const (
	storagesRequest   = 2  // INET_DIAG_REQ_SK_BPF_STORAGES
	mapRequest        = 1  // SK_DIAG_BPF_STORAGE_REQ_MAP_FD
	storagesAttribute = 20 // INET_DIAG_SK_BPF_STORAGES
	storageAttribute  = 1  // SK_DIAG_BPF_STORAGE
	valueAttribute    = 3  // SK_DIAG_BPF_STORAGE_MAP_VALUE
)

// socketValue is struct socket_value of bpf/include/maps/abi_socket.h.
type socketValue struct {
	Translations [8]abi.Translation
	_            uint32
	Foreign      uint32
}

// Client is a connected socket.
type Client struct {
	Socket
	// Service is what its owner has dialled. It is not valid unless the programs have replaced it with Remote.
	Service netip.AddrPort
	// Foreign says that the Remote of a TCP socket was no container and no node.
	Foreign bool
}

// TCPClients returns the connected TCP sockets, with what the programs have noted in their map `sockets`.
func TCPClients(sockets *ebpf.Map) ([]Client, error) {
	request := nl.NewRtAttr(storagesRequest|unix.NLA_F_NESTED, nil)
	request.AddRtAttr(mapRequest, nl.Uint32Attr(uint32(sockets.FD())))
	all, err := list(unix.IPPROTO_TCP, Connected, request)
	clients := make([]Client, len(all))
	for i, s := range all {
		clients[i].Socket = s
		if err := clients[i].readStorage(); err != nil {
			return nil, err
		}
	}
	return clients, err
}

// UDPClients does the same for UDP, with the map `udp_peers`. Linux lists the rows of `sockets` only for TCP.
func UDPClients(peers *ebpf.Map) ([]Client, error) {
	all, err := List(unix.IPPROTO_UDP, Established)
	clients := make([]Client, len(all))
	for i, s := range all {
		var t abi.Translation
		if err := peers.Lookup(s.Cookie(), &t); err != nil && !errors.Is(err, ebpf.ErrKeyNotExist) {
			return nil, fmt.Errorf("map udp_peers: %w", err)
		}
		clients[i].Socket = s
		if t.Used != 0 {
			clients[i].Service = record.End(t.Service, t.ServicePortBE)
		}
	}
	return clients, err
}

// readStorage finds the translation like by_backend() in bpf/socket.c.
func (c *Client) readStorage() error {
	raw := nested(c.attributes, storagesAttribute, storageAttribute, valueAttribute)
	if raw == nil {
		return nil
	}
	var v socketValue
	if _, err := binary.Decode(raw, binary.NativeEndian, &v); err != nil {
		return fmt.Errorf("map sockets: %w", err)
	}
	var newest uint32
	for _, t := range v.Translations {
		if t.Used > newest && record.End(t.Backend, t.BackendPortBE) == c.Remote {
			newest, c.Service, c.Foreign = t.Used, record.End(t.Service, t.ServicePortBE), v.Foreign != 0
		}
	}
	return nil
}

// nested returns the value of an attribute inside others, or nil.
func nested(attributes []byte, path ...uint16) []byte {
	for _, kind := range path {
		all, _ := nl.ParseRouteAttr(attributes) // the kernel has written them
		attributes = nil
		for _, a := range all {
			if a.Attr.Type&nl.NLA_TYPE_MASK == kind {
				attributes = a.Value
			}
		}
	}
	return attributes
}

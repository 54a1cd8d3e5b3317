package datapath

import "github.com/varve-net/varve/bpf/abi"

// Entry is what a node needs for packets from outside that belong to none of its connections.
type Entry struct {
	// Nodes are the other nodes at which a connection may have begun.
	Nodes Members
	// Pings has the announced addresses.
	Pings map[abi.Addr]PingAddress
	// Partial says that the addresses outside of Pings stay as they are, except NoPings.
	Partial bool
	NoPings []abi.Addr
}

// PingAddress is struct ping_address in bpf/include/nat/service_ips.h.
type PingAddress struct {
	Routed uint32       // 1: a BGP advertisement covers the address, so not only its owner answers
	Ports  [15]PingPort // one of each service with the address
}

// PingPort is a port of a service. The zero value ends a list.
type PingPort struct {
	PortBE   [2]byte
	Protocol uint8
	_        uint8
}

// Members is struct members in bpf/include/tunnel/direct.h.
type Members struct {
	Count uint64
	_     uint64
	Addrs [511]abi.Addr
}

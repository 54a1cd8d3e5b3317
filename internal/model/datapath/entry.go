package datapath

import "github.com/varve-net/varve/bpf/abi"

// Entry is what a node needs for packets from outside that belong to none of its connections.
type Entry struct {
	// Nodes are the other nodes at which a connection may have begun.
	Nodes Members
}

// Members is struct members in bpf/include/direct.h.
type Members struct {
	Count uint64
	_     uint64
	Addrs [511]abi.Addr
}

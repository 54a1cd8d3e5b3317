package datapath

import "github.com/varve-net/varve/bpf/abi"

// NATCopy is a row of the map nat_assured: struct nat_copy. Its key is an abi.NATKey.
type NATCopy struct {
	Row abi.NATValue
	// Other changes the other side, if the client's port is replaced too. Otherwise it is zero.
	Other abi.NATValue
}

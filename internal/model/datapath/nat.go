package datapath

import "github.com/varve-net/varve/bpf/abi"

// NATCopy is a row of the map nat_assured: struct nat_copy. Its key is an abi.NATKey.
type NATCopy struct {
	Row abi.NATValue
	// OtherPortBE is the new port of the side that Row does not replace; 0: it stays.
	OtherPortBE [2]byte
	_           [6]uint8
}

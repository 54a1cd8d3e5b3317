package datapath

import "github.com/varve-net/varve/bpf/abi"

// Seal is struct seal in bpf/include/peer/seals.h.
type Seal struct {
	End    abi.Addr
	Exempt [16]PingPort
	Flags  uint32
	// Until is when the row of a removed node ends, in seconds since the boot; 0: it is no such row.
	Until uint32
}

// The flags of a [Seal].
const (
	SealHere = 1 << iota
	SealSend
	SealDrop
	SealRequire
	SealSole
	SealContainers
	SealFramesOut
	SealFramesIn
)

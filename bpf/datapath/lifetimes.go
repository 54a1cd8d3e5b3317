package datapath

import (
	"cmp"

	"github.com/varve-net/varve/bpf/abi"
)

// Lifetimes say for how many seconds conntrack and NAT keep a flow without packets. 0 is the default of abi.DefaultConfig.
type Lifetimes struct {
	TCP    uint32 // an established TCP or SCTP connection
	TCPSyn uint32 // until the first reply
	TCPFin uint32 // after a RST, or a FIN from both sides
	Any    uint32 // other protocols
}

// Apply writes the lifetimes that are not 0 to c.
func (l Lifetimes) Apply(c *abi.Config) {
	c.TCPEstablishedSeconds = cmp.Or(l.TCP, c.TCPEstablishedSeconds)
	c.TCPSynSeconds = cmp.Or(l.TCPSyn, c.TCPSynSeconds)
	c.TCPClosingSeconds = cmp.Or(l.TCPFin, c.TCPClosingSeconds)
	c.OtherSeconds = cmp.Or(l.Any, c.OtherSeconds)
}

package datapath

import (
	"fmt"
	"net/netip"
	"time"

	"github.com/varve-net/varve/bpf/abi"
)

// Event is a record of the ring buffer, decoded.
type Event struct {
	Type      abi.EventType
	Reason    abi.Reason
	Direction abi.Direction // whose policy or check decided
	// SinceBoot is the time of the event on the boot clock.
	SinceBoot time.Duration
	Endpoint  uint32 // id of the endpoint that decided; 0: none was found
	Ifindex   int
	EtherType uint16
	Protocol  uint8
	DSCP      uint8 // of the IP header (RFC 2474)
	Opens     bool  // the packet can only be the first of a flow: a SYN without ACK, an INIT or an echo request
	Untracked bool  // policy has dropped a later packet of a TCP or SCTP connection that has no conntrack entry
	Forwarded bool  // a client outside has dialled a service at another node, which has chosen Dst as the backend
	Src, Dst  netip.Addr
	// SrcPort and DstPort; for ICMP the type and the code.
	SrcPort, DstPort uint16
	// Dialled is the address of the service that the client has asked for, if Dst is its backend. Otherwise it is not valid.
	Dialled          netip.AddrPort
	Length           int    // length of the packet in bytes
	SrcPeer, DstPeer uint64 // the peers that the programs found for the addresses
	// Row is the policy row that decided; 0: none did. Table is the table that was
	// searched.
	Row, Table uint64
	// Drift is set if the event does not come from the ring buffer, but reports what
	// somebody else has changed. Then only SinceBoot and Endpoint are also valid.
	Drift *Drift
	// Overuse is set if the event reports an endpoint that begins to use more than its share. Like Drift, it does not
	// come from the ring buffer.
	Overuse *Overuse
}

// Overuse reports an endpoint of this node that has used up its share of a resource that
// all endpoints have in common. It gets no more of the resource, but the others still do.
type Overuse struct {
	Endpoint string // namespace/name
	// Resource is the name of the resource, e.g. "DNS names".
	Resource string
	// Uses is how much the endpoint has, and Limit is its share. If they are 0, only Refused has a meaning.
	Uses, Limit uint64
	// Refused is how often it could not get more.
	Refused uint64
}

// String describes the overuse for people, without the endpoint.
func (o Overuse) String() string {
	if o.Limit == 0 {
		return fmt.Sprintf("has used up its share of %s: refused %d times", o.Resource, o.Refused)
	}
	return fmt.Sprintf("has used up its share of %s: %d of %d, and wanted more %d times", o.Resource, o.Uses, o.Limit, o.Refused)
}

package flows

import (
	"net/netip"
	"time"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/log"
)

// Verdict says what happened to the packets of a flow.
type Verdict uint8

// Verdicts. The numbers are stored in files, so they must never change.
const (
	Forwarded Verdict = 1 // a flow that policy allowed
	Dropped   Verdict = 2 // packets that were dropped; Key.Reason says why
	Audited   Verdict = 3 // policy denies the flow, but lets it pass in audit mode
)

// String returns the name that Hubble uses.
func (v Verdict) String() string {
	switch v {
	case Forwarded:
		return "FORWARDED"
	case Dropped:
		return "DROPPED"
	case Audited:
		return "AUDIT"
	}
	return "UNKNOWN"
}

// Key holds the fields that are the same for all flows that are counted together.
type Key struct {
	Src, Dst netip.Addr // the zero Addr: not an IP packet
	// SrcName and DstName are the endpoints, "namespace/name", that had the addresses when
	// the flow was seen. Empty: no endpoint had the address.
	SrcName, DstName         string
	SrcIdentity, DstIdentity uint32
	Protocol                 uint8
	Port                     uint16 // of the destination; the type for ICMP and ICMPv6
	Verdict                  Verdict
	Reason                   abi.Reason // why the packet was dropped
	Direction                abi.Direction
	// Untracked says that policy has dropped later packets of a TCP or SCTP connection that has no conntrack entry.
	// They may be replies, and then Dst is the client. Older records never say so.
	Untracked bool
	Row       uint64 // the policy row that decided; 0: none
	// Request is the request that a proxy saw. The zero Request means a flow of packets.
	// The connection of a request is a flow of its own.
	Request Request
	// Dialled is zero if the client has dialled Dst itself, and where a node cannot know: mostly at the server's node, and in
	// older records.
	Dialled Dialled
}

// Dialled is the Service that a client has asked for. Dst and Port are then those of the backend, or, if the node has
// chosen none, those that the client has dialled.
type Dialled struct {
	Service string // "namespace/name"
	Port    uint16 // the Service's own port, also if the client has dialled its node port
}

// Flow is a Key with the counts of a period.
type Flow struct {
	Key
	Rules           []string // the rules behind Row, such as "cnp/default/web ingress[0]"
	FirstNS, LastNS int64    // nanoseconds since the Unix epoch
	// Count is the number of opened flows, dropped packets or requests.
	Count uint64
	// LatencyNS is the sum over all requests.
	LatencyNS int64
	// FirstRevision and LastRevision are the log revisions in force at FirstNS and LastNS.
	FirstRevision, LastRevision log.Revision
	// DstNames are the DNS names by which the client knew Dst, if that is no endpoint. They are sorted.
	DstNames []string
	// Context is a hash of the state that a verdict can depend on; 0: it is not known. A summary joins the flows of a
	// workload's pods only if their contexts are equal.
	Context uint32
	// Spread is set in a row of a summary that joins different keys. Key is then that of the row's first flow.
	Spread Spread
	// Replies says what the server did with the connections. It is zero in older records.
	Replies Replies
	// Volume has what the connections have carried in the period of the row. It is zero in older records.
	Volume Volume
	// Zones is zero in older records. A summary has it only in the rows that have volume or stalls.
	Zones Zones
}

// MaxPause is how long before a period readers look for a clean stop; see [Gap.Stopped].
const MaxPause = 10 * time.Minute

// Gap is a period for which the record is incomplete.
type Gap struct {
	FromNS, ToNS int64
	// Lost events did not fit into the ring buffer, and Overflowed ones belonged to too
	// many distinct flows. If both are 0, nothing was recorded in this period.
	Lost, Overflowed uint64
	Damaged          string // describes the damage, if a file is damaged
	// Stopped says that recording had stopped cleanly, so nothing that was recorded is lost. Records of older
	// releases say so of every restart.
	Stopped bool
}

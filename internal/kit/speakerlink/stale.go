package speakerlink

import (
	"fmt"
	"net/netip"
)

// A speaker whose agent is silent or behind asks the voters which routes it must withdraw (ADR 113).
const (
	// PathStale is the call at a voter's port: a POST of a [Question], which gets an [Answer].
	PathStale = "/bgp/stale"
	// StaleProtocol is the name for ALPN with which the port needs no certificate.
	StaleProtocol = "varve-join"
)

// Beat is what an agent tells its speaker after each round, and each second.
type Beat struct {
	// Revision is that of the kernel's tables and of the routes; 0: as before.
	Revision uint64
	// Behind says that the agent may not get the log's newest events.
	Behind bool

	Node string
	// Pass is the node's signature of [PassText]. It is good only for a [Question].
	Pass []byte
	// Authority is the cluster's CA, in DER.
	Authority []byte
	Voters    []Voter
}

// Voter is another node that has the log.
type Voter struct{ ID, Address string }

// PassText returns what a node signs for its speaker.
func PassText(cluster, node string) []byte {
	return fmt.Appendf(nil, "varve BGP speaker\x00%s\x00%s", cluster, node)
}

// Query has these fields of the last [Beat].
type Query struct {
	Node     string
	Pass     []byte
	Revision uint64
	// NoSession is not of the beat: the speaker has no established session.
	NoSession bool
}

// Answer is what a voter's log says about the node.
type Answer struct {
	Revision uint64 // of that log
	// Since is the revision from which the log has said so.
	Since   uint64
	Removed bool
	Stale   []netip.Prefix `json:",omitzero"`
	Reason  string         `json:",omitzero"`
}

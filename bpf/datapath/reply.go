package datapath

import "net/netip"

// Reply says what has come back for a connection.
type Reply uint8

// Replies.
const (
	ReplyUnknown  Reply = iota // conntrack has no record of the connection, or a proxy has answered
	ReplyNone                  // nothing so far, or only an ICMP error for TCP or SCTP
	ReplyAnswered              // the server has accepted the connection, or has sent a datagram
	ReplyRefused               // a RST, an ABORT, or an ICMP error for UDP
)

// Opening is a connection as the event of its first packet describes it.
type Opening struct {
	Src, Dst netip.AddrPort
	Protocol uint8
	// MayBeForwarded says that another node may have given the packets its own address in the place of Src's.
	MayBeForwarded bool
}

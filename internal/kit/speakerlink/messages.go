// Package speakerlink has what an agent and its BGP speaker share: their messages, and their folder. Either of them may be
// of a newer version, so fields are only ever added.
package speakerlink

import (
	"cmp"
	"net/netip"
	"time"
)

// PeerID names a peer on one node.
type PeerID struct{ Instance, Peer string }

func (id PeerID) String() string { return id.Instance + "/" + id.Peer }

// Router has what the sessions of one instance have in common.
type Router struct {
	LocalASN   uint32
	RouterID   netip.Addr
	ListenPort uint32 // 0: it does not listen
}

// Session has the settings for one peer.
type Session struct {
	PeerID
	Router
	Address      netip.Addr
	ASN          uint32 // 0: any
	Port         uint32
	LocalAddress netip.Addr // zero: the kernel chooses
	LocalPort    uint32     // 0: the kernel chooses
	Multihop     uint32     // the TTL for eBGP

	HoldSeconds, KeepaliveSeconds, ConnectRetrySeconds uint32
	// RestartSeconds is the time for graceful restart; 0: off.
	RestartSeconds uint32
	// Secret names the TCP password; empty: there is none. The speaker opens no session before it has the password.
	Secret     string
	IPv4, IPv6 bool
	// NextHop4 and NextHop6 are the next hops of each family; zero: the session's local address.
	NextHop4, NextHop6 netip.Addr
	BFD                BFD
}

// BFD is off if it is zero.
type BFD struct{ TransmitMS, ReceiveMS, Multiplier uint32 }

// Key names the route to a prefix that one peer gets.
type Key struct {
	PeerID
	Prefix netip.Prefix
}

// Compare orders keys by peer, then by prefix.
func (k Key) Compare(other Key) int {
	return cmp.Or(cmp.Compare(k.Instance, other.Instance), cmp.Compare(k.Peer, other.Peer), k.Prefix.Compare(other.Prefix))
}

// Attributes are those of a route.
type Attributes struct {
	// Communities and LargeCommunities are sorted, and have spaces between them: "65000:1 65000:2".
	Communities      string `json:",omitzero"`
	LargeCommunities string `json:",omitzero"`
	// LocalPreference counts if HasPreference is set. Only peers of the same AS get it.
	LocalPreference uint32 `json:",omitzero"`
	HasPreference   bool   `json:",omitzero"`
}

// Route is a row of a [Table].
type Route struct {
	Key
	Attributes
}

// Update changes what a speaker does.
type Update struct {
	// Sessions are all sessions; the speaker closes others.
	Sessions []Session
	// Passwords are by the name of their secret. For a secret that is missing here, the speaker keeps the last one.
	Passwords map[string]string `json:",omitzero"`
	// Whole says that Announce has all routes.
	Whole    bool
	Announce []Route `json:",omitzero"`
	Withdraw []Key   `json:",omitzero"`
	// NothingNew makes the speaker ignore those in Announce that it does not have already.
	NothingNew bool
	// Linger has all routes that peers keep for a while, although they are withdrawn. It adds none that they lack.
	Linger []Linger `json:",omitzero"`
}

// Linger delays a withdrawal. The speaker keeps the time, so that the route also goes if the agent dies.
type Linger struct {
	Key
	For time.Duration
}

// Status is the state of a speaker.
type Status struct {
	PID     int
	Version string
	// Updated is false until an agent has sent a whole [Update] to this process.
	Updated bool
	// Digest is the [Table.Digest] of its routes.
	Digest   uint64
	Sessions []SessionStatus
	// Lingering counts the routes of [Update.Linger] that it still has. The digest leaves them out.
	Lingering int `json:",omitzero"`
}

// The values of [SessionStatus.State] that have a meaning for the agent.
const (
	Established = "established"
	// NoSession is the state of a session that could not be set up.
	NoSession = "none"
)

// SessionStatus is the state of a session.
type SessionStatus struct {
	Session
	// State is as in RFC 4271, in lower case, or [NoSession].
	State string
	// Error says why the session could not be set up, or why it has ended the last time.
	Error          string
	Since          time.Time // when it was established
	RemoteASN      uint32
	AgreedHold     uint32 // in seconds
	BFDState       string
	Count4, Count6 Count
}

// Count has the numbers of routes of one family.
type Count struct{ Advertised, Received uint64 }

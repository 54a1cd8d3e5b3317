package abi

// OriginKey is a key of the map origins: the addresses and ports of a client's packets, as they enter a container.
type OriginKey struct {
	Src       Addr
	Dst       Addr
	SrcPortBE [2]byte
	DstPortBE [2]byte
	Protocol  uint8
	_         [3]uint8
}

// OriginValue says who opened a flow, and by which way it came.
type OriginValue struct {
	// Addr is the client's address before another node replaced it. Zero: it is unknown.
	Addr Addr
	// Identity is that of the client; [IdentityWorld] for a client outside. 0: the source address is right.
	Identity uint32
	// Way is the index of the proxy's listeners for the flow: [WayRouted] or one of the following.
	Way uint32
}

// Ways by which the answers of the proxy for requests reach a client.
const (
	WayRouted    = 0 // by the host's routes, past its connection tracking
	WayTracked   = 1 // through its connection tracking, which may have translated the flow
	WayTunnelled = 2 // through the tunnel, although the client has the address of a node
)

// Bits that sockets of the proxy have in addition to [MarkFromProxy].
const (
	MarkCrossing  = 0x08 // to an adopted server here, or one in another network than the client's: connection tracking must not see it
	MarkTracked   = 0x20 // with [MarkAnswers]: for [WayTracked]
	MarkTunnelled = 0x40 // with [MarkAnswers]: for [WayTunnelled]; with MarkCrossing: to another node
	MarkJudged    = 0x80 // to a server, for a client whose address does not say who it is: only the proxy can judge it
)

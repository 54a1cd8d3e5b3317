package abi

// Tunnel says to which node an address belongs, and how packets get there.
type Tunnel struct {
	// Node is a hash of the node's name.
	Node uint64
	// IPv6 and IPv4 are the addresses at which the node receives packets of the tunnel;
	// zero: not in that family.
	IPv6  [16]byte
	IPv4  [4]byte
	Flags uint32 // the constants Tunnel*
}

// Flags of Tunnel.
const (
	TunnelHere = 1 << 0 // it belongs to this node
	TunnelNode = 1 << 1 // an address of the node itself, not a range of its containers
)

// Overlay describes this node's end of the tunnel. It can change with a reboot.
type Overlay struct {
	Ifindex uint32 // interface number of the VXLAN device; 0: there is none
	PortBE  [2]byte
	// EnableIPv4 says that other nodes can reach this one over IPv4, so it can also reach
	// them.
	EnableIPv4 bool
	Native     uint8 // the constants Native*
}

// Flags of Overlay.Native.
const (
	NativeTakes = 1 << 0 // accept packets from other nodes' containers without the tunnel
	NativeSends = 1 << 1 // send packets without the tunnel if the host routes them to another device
)

// Framing says what the programs may do without the host's network stack.
type Framing struct {
	IPv4 [4]byte // address at which the programs accept frames of the tunnel; zero: only the VXLAN device does
	// Encrypted is not 0 if the network stack encrypts packets to other nodes, so that the
	// programs must not send them. It is the reqid of the states that decrypt.
	Encrypted uint32
}

// KeptOpen contains the ports that no policy for nodes can close between nodes.
type KeptOpen struct {
	ClusterBE [2]byte // TCP
	TunnelBE  [2]byte // UDP
}

// HostFirewall has what the policies for the node depend on, besides the tables.
type HostFirewall struct {
	FirstEphemeral uint16 // the lowest port that the host gives to its own clients
	AdmitsAnybody  uint8  // 1: the cluster port is also open to machines that are no nodes
	_              uint8
}

// OverlayMAC is the MAC address of every node's VXLAN device.
var OverlayMAC = [6]byte{2, 't', 'u', 'n', 'n', 'l'}

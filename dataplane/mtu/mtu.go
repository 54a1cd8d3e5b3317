// Package mtu computes the MTU of each path from that of the network between the nodes. All values are the length of an
// IP packet, in bytes.
package mtu

const (
	// Ethernet is assumed while no interface is known that leads to other machines.
	Ethernet = 1500
	// Min is the smallest MTU of an interface with IPv6 (RFC 8200).
	Min = 1280
	// Max is the length of the longest IPv4 packet.
	Max = 65535
)

// Bytes that the tunnel adds to each packet.
const (
	vxlanOverIPv4 = 50 // Ethernet 14, IPv4 20, UDP 8, VXLAN 8
	vxlanOverIPv6 = 70
	// SPI and sequence number, IV, padding length and next header, and ICV. The kernel also reserves 8 bytes for IPv4
	// options.
	esp = 8 + 8 + 2 + 16 + 8
)

// Underlay describes the network between the nodes, and how a node uses it.
type Underlay struct {
	MTU       int
	IPv6      bool // the tunnel may run over IPv6
	Encrypted bool // the tunnel runs in ESP
	Tunnelled bool // containers reach some other containers through the tunnel
}

// Tunnel returns the longest packet that passes the tunnel without fragments. It may be less than [Min].
func (u Underlay) Tunnel() int {
	room := u.MTU - vxlanOverIPv4
	if u.IPv6 {
		room = u.MTU - vxlanOverIPv6
	}
	if u.Encrypted {
		room = (room - esp) &^ 3 // ESP pads to a multiple of four bytes
	}
	return room
}

// Device returns the MTU of the tunnel's device.
func (u Underlay) Device() int { return forInterface(u.Tunnel()) }

// Containers returns the largest MTU that a container may have.
func (u Underlay) Containers() int {
	if u.Tunnelled {
		return u.Device()
	}
	return forInterface(u.MTU)
}

func forInterface(mtu int) int { return min(max(mtu, Min), Max) }

package kernel

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"net"
	"net/netip"
	"path/filepath"
	"strings"

	"github.com/vishvananda/netlink"

	"github.com/varve-net/varve/bpf/datapath"
)

// NodeSlave is the name of the node's own slave, through which it reaches its containers.
// It has the same prefix as the containers' interfaces, because the firewall rules check by
// this prefix who may use a container's address.
const NodeSlave = "vv-ipvlan"

// Packets of an adopted container go to the proxy at its port of the bridge, but the host's route to the container
// leads through the bridge. The kernel accepts that only if rp_filter is off, or if it is loose and the port has an
// address. PortAddress is that address; no packet can have it.
var PortAddress = netip.AddrFrom4([4]byte{127, 86, 86, 86})

// Owner marks the interfaces that one agent makes. An interface has its marks from its
// creation on, so they are there even if a crash follows at once.
type Owner struct {
	GatewayMAC [6]byte // shows that an agent made it
	Group      uint32  // shows which agent; not 0, which is the kernel's default
}

// OwnerOf returns the owner for a directory of pins. Two agents in one network namespace
// have different directories.
func OwnerOf(pinDir string, gatewayMAC [6]byte) Owner {
	sum := sha256.Sum256([]byte(filepath.Clean(pinDir)))
	return Owner{GatewayMAC: gatewayMAC, Group: binary.BigEndian.Uint32(sum[:])>>1 | 1<<30}
}

// IsHostSide reports whether some agent made l as the host side of a veth pair.
func (o Owner) IsHostSide(l netlink.Link) bool {
	return l.Type() == "veth" && bytes.Equal(l.Attrs().HardwareAddr, o.GatewayMAC[:])
}

// MadePair reports whether this agent made the host side l.
func (o Owner) MadePair(l netlink.Link) bool {
	return o.IsHostSide(l) && l.Attrs().Group == o.Group
}

// MadeSlave reports whether this agent made the slave l.
func (o Owner) MadeSlave(l netlink.Link) bool {
	return l.Type() == "ipvlan" && l.Attrs().Group == o.Group
}

// MadeOverlay reports whether this agent made this device for packets to other nodes.
func (o Owner) MadeOverlay(l netlink.Link) bool {
	return l.Type() == "vxlan" && l.Attrs().Name == datapath.OverlayDevice && l.Attrs().Group == o.Group
}

// LeadsOutside reports whether an interface is neither the loopback nor one that varve has made.
func LeadsOutside(l netlink.Link, containerPrefix string) bool {
	return l.Attrs().Flags&net.FlagLoopback == 0 && !MadeByVarve(l.Attrs().Name, containerPrefix)
}

// MadeByVarve reports whether an interface has one of varve's names.
func MadeByVarve(name, containerPrefix string) bool {
	ofContainer := containerPrefix != "" && strings.HasPrefix(name, containerPrefix)
	return name == datapath.OverlayDevice || name == NodeSlave || ofContainer
}

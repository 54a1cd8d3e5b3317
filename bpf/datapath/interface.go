package datapath

import (
	"errors"
	"fmt"
	"io/fs"
	"net/netip"

	"golang.org/x/sys/unix"
)

var (
	// ErrNoNamespace says that the container's network namespace does not exist.
	ErrNoNamespace = errors.New("network namespace does not exist")
	// ErrNoInterface says that an expected interface does not exist.
	ErrNoInterface = errors.New("no such interface")
)

// HostIndex is the interface number under which the programs find the policy of the node
// itself. It is that of the loopback.
const HostIndex = 1

// InterfaceSpec describes an endpoint's interface as it should be. If an address is zero,
// the endpoint has none of that family.
type InterfaceSpec struct {
	HostName      string // at most 15 bytes
	ContainerName string // "eth0" if empty
	NetnsPath     string // the container's namespace
	MAC           [6]byte
	IPv4, IPv6    netip.Addr
	// Gateways are the addresses to which the container sends its packets. They are also
	// the source addresses of packets from the host to the container.
	Gateway4, Gateway6 netip.Addr
	// MTU limits what the container sends; 0: the kernel's default, or what the interface has. An interface that is up
	// keeps a larger MTU for receiving.
	MTU int
	// BigTCP4 and BigTCP6 allow packets of up to 192 KiB in both directions. This
	// helps only if the other side of a connection supports it too.
	BigTCP4, BigTCP6 bool
	// IngressRate and EgressRate limit what the container receives and sends, in bits per
	// second; 0: no limit.
	IngressRate, EgressRate uint64
	// Adopted: somebody else made the interface. Except for the programs, it stays as it
	// is. See Dataplane.FindInterface.
	Adopted bool
	// Bridge is the bridge to which the host side of an adopted interface belongs, as found
	// by Dataplane.FindInterface.
	Bridge string
}

// Bound is an interface as it should be, with the interface number of its host side.
type Bound struct {
	InterfaceSpec
	Ifindex int
}

// NetnsID identifies the current namespace at path, as "device:inode". All paths of a
// namespace give the same id. The error is ErrNoNamespace if there is none.
func NetnsID(path string) (string, error) {
	var st unix.Stat_t
	err := unix.Stat(path, &st)
	if errors.Is(err, fs.ErrNotExist) {
		return "", fmt.Errorf("network namespace %s: %w", path, ErrNoNamespace)
	}
	if err != nil {
		return "", fmt.Errorf("network namespace %s: %w", path, err)
	}
	return fmt.Sprintf("%d:%d", st.Dev, st.Ino), nil
}

// Names of varve's network devices.
const (
	// HostPrefix begins the name of the host side of each container's interface.
	HostPrefix = "vv"
	// OverlayDevice is the VXLAN device of the tunnel between nodes.
	OverlayDevice = "varve-vxlan"
)

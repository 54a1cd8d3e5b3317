package iface

import (
	"context"
	"fmt"
	"net"
	"slices"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/dataplane/internal/netspace"
	"github.com/varve-net/varve/internal/x/timing"
)

// startLimit is how long the kernel may take to start a host side.
const startLimit = 30 * time.Second

// activatePair sets the container side of a veth pair up, and waits until the host side sends.
//
// The host side gets its carrier at once, but drops all packets until the kernel's link watch has started its queue.
// Newer kernels do that when they are asked for the interface. Older ones do it only in the background.
func activatePair(ctx context.Context, node *netspace.Namespace, gatewayMAC net.HardwareAddr, s datapath.InterfaceSpec) error {
	if err := activateInterface(ctx, gatewayMAC, s); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, startLimit)
	defer cancel()
	pauses := timing.Backoff{First: 100 * time.Microsecond, Max: 10 * time.Millisecond}
	for {
		host, err := node.Link(s.HostName)
		if err != nil || !isStarting(host) {
			return err
		}
		if !pauses.Sleep(ctx) {
			return fmt.Errorf("interface %s: wait for the kernel to start it: %w", s.HostName, ctx.Err())
		}
	}
}

// isStarting reports whether a host side has a carrier that the link watch has not seen yet.
// One that somebody has renamed or set down is left to the check for drift.
func isStarting(host netlink.Link) bool {
	if host == nil || host.Attrs().RawFlags&unix.IFF_LOWER_UP == 0 {
		return false
	}
	before := []netlink.LinkOperState{netlink.OperUnknown, netlink.OperDown, netlink.OperLowerLayerDown}
	return slices.Contains(before, host.Attrs().OperState)
}

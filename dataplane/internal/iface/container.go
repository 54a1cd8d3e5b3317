package iface

import (
	"context"
	"fmt"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/dataplane/internal/netspace"
	"github.com/varve-net/varve/internal/x/netdump"
)

// checkContainer returns an error for a network namespace that would lose its connection to
// other networks if it got an endpoint's default route.
func checkContainer(ctx context.Context, node, pod *netspace.Namespace, s datapath.InterfaceSpec) error {
	same, err := node.Is(pod)
	if err != nil {
		return err
	}
	if same {
		return fmt.Errorf("network namespace %s: %w: it is that of the node; give that of the container", s.NetnsPath, ErrNotContainer)
	}
	return noOtherDefault(ctx, pod, s)
}

// noOtherDefault returns an error if the container already has a default route through
// another interface, such as that of another endpoint.
func noOtherDefault(ctx context.Context, pod *netspace.Namespace, s datapath.InterfaceSpec) error {
	for _, f := range familiesOf(s) {
		routes, err := netdump.Whole(ctx, func() ([]netlink.Route, error) {
			return pod.Handle.RouteListFiltered(f.netlink, &netlink.Route{Table: unix.RT_TABLE_MAIN}, netlink.RT_FILTER_TABLE)
		})
		if err != nil {
			return fmt.Errorf("routes of network namespace %s: %w", s.NetnsPath, err)
		}
		for _, r := range routes {
			if !isDefault(r) || r.LinkIndex == 0 {
				continue
			}
			l, err := pod.Handle.LinkByIndex(r.LinkIndex)
			if err != nil {
				return fmt.Errorf("routes of network namespace %s: interface %d: %w", s.NetnsPath, r.LinkIndex, err)
			}
			if name := l.Attrs().Name; name != s.ContainerName {
				return fmt.Errorf("network namespace %s: %w: it has a default route through %s; give the endpoint its own namespace, or remove the route",
					s.NetnsPath, ErrNotContainer, name)
			}
		}
	}
	return nil
}

func isDefault(r netlink.Route) bool {
	if r.Type != unix.RTN_UNICAST {
		return false
	}
	if r.Dst == nil {
		return true
	}
	ones, _ := r.Dst.Mask.Size()
	return ones == 0
}

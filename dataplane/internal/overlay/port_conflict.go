package overlay

// This file says who has the tunnel's UDP port. The kernel lets varve's device share its port with no other,
// and varve removes no device of another network (ADR 67).

import (
	"errors"
	"fmt"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// explainPortConflict returns the error with which the kernel has refused to make varve's device, or to set it up. If the
// port is taken, it adds who has it, and what to do.
func explainPortConflict(refused error, h *netlink.Handle, device string, port int) error {
	if !errors.Is(refused, unix.EEXIST) && !errors.Is(refused, unix.EADDRINUSE) {
		return refused
	}
	links, err := h.LinkList()
	if err != nil {
		return errors.Join(refused, fmt.Errorf("interfaces: %w", err))
	}
	const otherPort = "give all nodes another --tunnel-port (Helm: tunnelPort)"
	for _, l := range links {
		v, ok := l.(*netlink.Vxlan)
		sharesPort := ok && v.Port == port && v.Name != device
		if sharesPort && (v.FlowBased || v.RawFlags&unix.IFF_UP != 0) {
			return fmt.Errorf("%w: the VXLAN device %s has UDP port %d; %s, or if its network is gone, run `ip link delete %[2]s`",
				refused, v.Name, port, otherPort)
		}
	}
	return fmt.Errorf("%w: another program may have UDP port %d (`ss -uap sport = :%[2]d`); stop it, or %s", refused, port, otherPort)
}

package ipam

import (
	"fmt"
	"net/netip"

	"github.com/varve-net/varve/internal/endpoint"
)

// hostConflicts returns an error if the host has an address of one of its containers.
func hostConflicts(m *endpoint.Manager) error {
	for _, e := range m.Local() {
		for _, addr := range []netip.Addr{e.IPv4, e.IPv6} {
			if !addr.IsValid() {
				continue
			}
			ofHost, err := m.IsHostAddress(addr)
			if err != nil {
				return fmt.Errorf("address %s of endpoint %s: %w", addr, e.Ref, err)
			}
			if ofHost {
				return fmt.Errorf("the host has the address %s of endpoint %s, and so takes its packets; "+
					"remove the address from the host, or create the endpoint again", addr, e.Ref)
			}
		}
	}
	return nil
}

package dataplane

import (
	"context"
	"net/netip"

	"github.com/varve-net/varve/dataplane/internal/hostnet"
)

// NodeSpec describes what the node itself needs. If an address is zero, the family is not used.
type NodeSpec = hostnet.Spec

// SetupNode adds the gateway addresses to the loopback, makes the node a router, and lets
// it deliver packets to the DNS proxy. It can be repeated. If firewall rules cannot be
// added, that is no error, but FirewallStatus reports it.
func (d *Dataplane) SetupNode(ctx context.Context, s NodeSpec) error {
	if s.HostPrefix != "" { // the rules come first, so that the host is never an open router
		if err := d.setupFirewall(ctx, s); err != nil {
			return err
		}
	}
	if err := d.host.Setup(ctx, s); err != nil {
		return err
	}
	if _, err := d.interfaces.SetupNode(ctx, hostnet.Gateways(s), s.Ranges); err != nil {
		return err
	}
	if s.DNSProxy {
		return d.interfaces.RefreshDevices(ctx)
	}
	return nil
}

// Untranslated sets destination ranges that are not masqueraded, in addition to those of SetupNode. Each caller has its
// own list, under the name by.
func (d *Dataplane) Untranslated(by string, ranges []netip.Prefix) error {
	return d.firewall.Untranslated(by, ranges)
}

// Masquerading reports whether the programs masquerade. The error is always nil.
func (d *Dataplane) Masquerading() (bool, error) {
	return d.firewall.ProgramsMasquerade(), nil
}

// FirewallStatus returns the chains of other firewalls in which our rules let packets of containers pass. The error says why
// such packets may not leave the node.
func (d *Dataplane) FirewallStatus() (admitted []string, err error) { return d.firewall.Rules.Report() }

// EmptyChains is netfilter.Rules.EmptyChains in the node's namespace.
func (d *Dataplane) EmptyChains() (idle []string, others int, err error) {
	return d.firewall.Rules.EmptyChains()
}

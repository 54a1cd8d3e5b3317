package hostnet

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path"
	"reflect"
	"slices"

	"github.com/vishvananda/netlink"

	"github.com/varve-net/varve/dataplane/internal/kernel"
	"github.com/varve-net/varve/dataplane/internal/netspace"
	"github.com/varve-net/varve/dataplane/netfilter"
)

const forwarding4 = "ipv4/ip_forward"

// transitRecord says what the host would not forward without varve.
type transitRecord struct {
	// Boot identifies the boot and the network namespace. After a reboot, the host may forward by itself.
	Boot string `json:"boot"`
	netfilter.Transit
}

// OfLastRelease reports whether an agent that did not limit forwarding has written the record.
func (r Record) OfLastRelease() bool { return len(r.Gateways) > 0 && r.Transit.Boot == "" }

// IsStillSetUp reports whether the host has a gateway of an earlier agent. After a reboot it has none.
func (host *Host) IsStillSetUp(ctx context.Context) (bool, error) {
	r, err := host.loadRecord()
	if err != nil {
		return false, err
	}
	addrs, err := host.node.Addrs(ctx, nil, netlink.FAMILY_ALL)
	return slices.ContainsFunc(addrs, func(a netlink.Addr) bool { return slices.Contains(r.Gateways, netspace.AddrOf(a.IP)) }), err
}

// Transit returns what the host forwards only because of varve, after Setup or Repair has turned forwarding on. Call it
// before these, so that the firewall rules come first. It records the result. table is the name of our nftables table.
func (host *Host) Transit(ctx context.Context, s Spec, rules *netfilter.Rules, table string) (netfilter.Transit, error) {
	host.transitMu.Lock()
	defer host.transitMu.Unlock()
	t, err := host.earlierTransit(s, rules, table)
	if err != nil {
		return t.Transit, err
	}
	changed, err := host.closeTransit(ctx, s, rules, &t.Transit)
	if err != nil {
		return t.Transit, fmt.Errorf("node: forwarding: %w", err)
	}
	if changed || host.transit.Boot == "" {
		if err := host.recordTransit(t); err != nil {
			return t.Transit, fmt.Errorf("record of the changes on this host: %s: %w", host.node.HostRecord, err)
		}
	}
	host.transit = t
	return t.Transit, nil
}

// earlierTransit returns what this agent or an earlier one has turned on since the boot.
func (host *Host) earlierTransit(s Spec, rules *netfilter.Rules, table string) (t transitRecord, err error) {
	if host.transit.Boot != "" {
		return host.transit, nil
	}
	r, err := host.loadRecord()
	if err != nil {
		return t, err
	}
	t.Boot, err = bootOf(host.node.Namespace)
	if err != nil || r.Transit.Boot == t.Boot {
		return r.Transit, err
	}
	var ipv4, ipv6 bool
	switch {
	case r.OfLastRelease():
		ipv4, ipv6 = r.has(forwarding4), r.has(forwarding6) && r.Before.Boot == t.Boot
	case r.Transit.Boot == "": // the record is lost, or a cleanup has left forwarding on for others
		ipv4, ipv6, err = rules.LimitsTransit(table)
	}
	names, failed := hostInterfaces(host.node.Namespace, s.HostPrefix)
	t.IPv4, t.IPv6 = r.Transit.IPv4.Lasting(), r.Transit.IPv6.Lasting()
	if r.OfLastRelease() { // all rules had an effect with it
		t.IPv4.Interfaces, t.IPv6.Interfaces = names, names
	}
	if ipv4 && host.node.SysctlIs(forwarding4, "1") {
		t.IPv4 = netfilter.Closed{All: true, Interfaces: names, Except: r.forwardedBefore()}
	}
	if ipv6 && host.node.SysctlIs(forwarding6, "1") {
		t.IPv6 = netfilter.Closed{All: true, Interfaces: names}
	}
	return t, errors.Join(err, failed)
}

// forwardedBefore returns the interfaces that forwarded IPv4 before an agent turned that on for all.
func (r Record) forwardedBefore() (names []string) {
	for _, old := range r.Sysctls {
		for file := range old.Also {
			if old.File == forwarding4 && path.Base(file) == "forwarding" {
				names = append(names, path.Base(path.Dir(file)))
			}
		}
	}
	slices.Sort(names)
	return names
}

// closeTransit adds to t what does not forward now, and reports whether that is new.
func (host *Host) closeTransit(ctx context.Context, s Spec, rules *netfilter.Rules, t *netfilter.Transit) (changed bool, err error) {
	node := host.node.Namespace
	off4 := s.Gateway4.IsValid() && !t.IPv4.All && node.SysctlIs(forwarding4, "0")
	off6 := s.Gateway6.IsValid() && !t.IPv6.All && node.SysctlIs(forwarding6, "0")
	var uplinks []string // IPv6 has no such switch for one interface
	if s.Gateway4.IsValid() && !t.IPv4.All && !off4 {
		uplinks, err = uplinksThatDoNotForward(ctx, node, netlink.FAMILY_V4, "ipv4", s.HostPrefix)
		uplinks = slices.DeleteFunc(uplinks, func(name string) bool { return slices.Contains(t.IPv4.Only, name) })
	}
	isNew := off4 || off6 || len(uplinks) > 0
	if err != nil || !isNew {
		return false, err
	}
	names, err := hostInterfaces(node, s.HostPrefix)
	idle4, idle6, failed := rules.IdleRules()
	if err != nil || failed != nil {
		return false, errors.Join(err, failed)
	}
	with := func(dir, setting, value string) []string {
		return slices.DeleteFunc(slices.Clone(names), func(name string) bool {
			return !node.SysctlIs(path.Join(dir, "conf", name, setting), value)
		})
	}
	begin := func(c *netfilter.Closed, idle []string) {
		if c.Interfaces == nil {
			c.Interfaces, c.Rules = names, idle
		}
	}
	switch {
	case off4 && node.SysctlIs("ipv4/conf/default/forwarding", "1"): // new interfaces would forward
		t.IPv4.Only = with("ipv4", "forwarding", "0")
	case off4:
		t.IPv4.All, t.IPv4.Only, t.IPv4.Except = true, nil, with("ipv4", "forwarding", "1")
	default:
		t.IPv4.Only = slices.Concat(t.IPv4.Only, uplinks)
	}
	if t.IPv4.Any() {
		begin(&t.IPv4, idle4)
	}
	if off6 {
		t.IPv6.All, t.IPv6.Except = true, with("ipv6", "force_forwarding", "1")
		begin(&t.IPv6, idle6)
	}
	return true, nil
}

func (host *Host) recordTransit(t transitRecord) error {
	if host.node.HostRecord == "" {
		return nil
	}
	r, err := host.loadRecord()
	if err != nil || reflect.DeepEqual(r.Transit, t) {
		return err
	}
	r.Transit = t
	return host.writeRecord(r)
}

// hostInterfaces returns the names of the interfaces that varve has not made.
func hostInterfaces(n *netspace.Namespace, hostPrefix string) (names []string, err error) {
	err = n.Do(func() error {
		entries, err := os.ReadDir("/proc/sys/net/ipv4/conf")
		for _, e := range entries {
			name := e.Name()
			if name != "all" && name != "default" && !kernel.MadeByVarve(name, hostPrefix) {
				names = append(names, name)
			}
		}
		return err
	})
	return names, err
}

// LastingTransit returns what must stay closed after a cleanup, because other programs need forwarding.
func LastingTransit(node *netspace.Namespace, r Record) (netfilter.Transit, error) {
	t, err := r.transitOfBoot(node)
	if err != nil {
		return t, err
	}
	by4, by6, err := netfilter.New(node.File).NeedForwarding(t)
	if by4 == "" {
		t.IPv4 = netfilter.Closed{}
	}
	if by6 == "" {
		t.IPv6 = netfilter.Closed{}
	}
	return t, err
}

// RecordedTransit returns what an agent has turned on since the boot, as far as the record at path tells.
func RecordedTransit(node *netspace.Namespace, path string) netfilter.Transit {
	r, _ := ReadRecord(path)      // the agent's start reports it
	t, _ := r.transitOfBoot(node) // the same
	return t
}

// transitOfBoot returns the recorded Transit, unless the host has booted since.
func (r Record) transitOfBoot(node *netspace.Namespace) (netfilter.Transit, error) {
	boot, err := bootOf(node)
	if err != nil || r.Transit.Boot != boot {
		return netfilter.Transit{}, err
	}
	return r.Transit.Transit, nil
}

// needForwarding returns for each family a chain whose owner needs forwarding, or "". If varve has not limited
// forwarding, each chain for forwarded packets counts.
func needForwarding(node *netspace.Namespace, config netfilter.Config, r Record) (ipv4, ipv6 string, err error) {
	t, err := r.transitOfBoot(node)
	if err != nil {
		return "", "", err
	}
	rules := netfilter.New(node.File)
	ipv4, ipv6, err = rules.NeedForwarding(t)
	any4, any6, failed := rules.ForeignForwardChains(config)
	if !t.IPv4.Any() && len(any4) > 0 {
		ipv4 = any4[0]
	}
	if !t.IPv6.Any() && len(any6) > 0 {
		ipv6 = any6[0]
	}
	return ipv4, ipv6, errors.Join(err, failed)
}

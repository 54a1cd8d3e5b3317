package dataplane

import (
	"context"
	"maps"
	"net/netip"
	"slices"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/dataplane/netfilter"
	"github.com/varve-net/varve/projections"
)

// masquerade sets the source address for packets that leave the node, for each uplink. If on is set, the programs
// masquerade packets of containers, and the firewall rules stop doing so.
func (d *Dataplane) masquerade(on bool, at []uplink, main []netip.Addr) error {
	ranges, sources := d.services.uplinks.Masquerade()
	f := &d.firewall
	f.Lock()
	defer f.Unlock()
	want, gateways := map[uint32]abi.UplinkSource{}, f.node.gateways()
	for _, u := range at {
		var s abi.UplinkSource
		s.IPv4, s.IPv6 = sourceOf(slices.Concat(d.internetSources(u.index, gateways), u.addrs, main))
		want[uint32(u.index)] = s
	}
	if _, err := syncMap(NewKernelMap[uint32, abi.UplinkSource]("uplink_sources", sources), want); err != nil {
		return err
	}
	f.bpfRanges = NewKernelMap[abi.IPCacheLPMKey, uint32]("masquerade", ranges)
	f.bpfEnabled = on
	if f.node.HostPrefix == "" {
		return nil // SetupNode comes later and adds the rules
	}
	_, err := d.applyRules()
	return err
}

// Masquerading reports whether the programs masquerade. The error is always nil.
func (d *Dataplane) Masquerading() (bool, error) {
	d.firewall.Lock()
	defer d.firewall.Unlock()
	return d.firewall.bpfEnabled, nil
}

// applyRules sets up the programs and the firewall rules for the node, and returns what was
// missing. The caller must hold d.firewall.
func (d *Dataplane) applyRules() (changed []string, err error) {
	f := &d.firewall
	c := d.rulesOf(f.node)
	if f.bpfRanges != nil {
		want := map[abi.IPCacheLPMKey]uint32{}
		if f.bpfEnabled {
			want = masqueradeRows(c.Masquerade)
			c.ByPrograms = int(d.objs.Maps()["nat"].MaxEntries()) / 2 // each connection needs two rows
		}
		wrote, err := syncMap(f.bpfRanges, want)
		if err != nil {
			return nil, err
		}
		if wrote {
			changed = append(changed, "map masquerade")
		}
	}
	more, err := d.rules.Ensure(c)
	return append(changed, more...), err
}

// masqueradeRows returns the rows that make the programs do the same as the firewall rules.
func masqueradeRows(all []netfilter.Masquerade) map[abi.IPCacheLPMKey]uint32 {
	rows := map[abi.IPCacheLPMKey]uint32{}
	for _, m := range all {
		for _, r := range m.Except {
			// Skip an exception that is inside one of the containers' own ranges. The row of that range covers it.
			if !slices.ContainsFunc(m.From, func(own netip.Prefix) bool { return own.Bits() <= r.Bits() && own.Contains(r.Addr()) }) {
				rows[projections.PrefixFrom(r)] = abi.MasqueradeKeep
			}
		}
		for _, r := range m.From {
			rows[projections.PrefixFrom(r)] = abi.MasqueradeFrom
		}
	}
	return rows
}

// syncMap gives a small map exactly these rows, and reports whether it had to change
// something.
func syncMap[K, V comparable](m Map[K, V], want map[K]V) (wrote bool, err error) {
	have, err := m.Rows(context.Background())
	if err != nil {
		return false, err
	}
	var keys []K
	var values []V
	for k, v := range want {
		if had, ok := have[k]; !ok || had != v {
			keys, values = append(keys, k), append(values, v)
		}
		delete(have, k)
	}
	if _, err := m.Put(keys, values); err != nil {
		return true, err
	}
	return len(keys)+len(have) > 0, m.Delete(slices.Collect(maps.Keys(have)))
}

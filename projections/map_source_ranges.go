package projections

import (
	"encoding/binary"
	"net/netip"
	"slices"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/vip"
	"github.com/varve-net/varve/log"
)

// SourceRangeMap holds the ranges of clients outside the cluster that may reach a service,
// for services that are not open to all.
var SourceRangeMap = AddMap(Plain[abi.SourceRangeKey, abi.SourceRangeValue]{
	Name: "source_ranges", Title: "Which clients from outside may reach a service",
	Follows: []fsm.ChangeKind{fsm.ChangeService},
	Each: func(v fsm.View, node string, c fsm.Change) []Row[abi.SourceRangeKey, abi.SourceRangeValue] {
		x, ok := v.Service(c.Service())
		if !ok || !x.Balanced() {
			return nil
		}
		self, _ := v.Node(node)
		var rows []Row[abi.SourceRangeKey, abi.SourceRangeValue]
		admitted := slices.Compact(slices.SortedFunc(slices.Values(vip.LimitsIf(v.Corrected(fsm.CorrectionServiceLimits), x.Set).Admitted(x.SourceRanges)), netip.Prefix.Compare))
		for _, p := range x.Set.Ports {
			for _, r := range admitted {
				set := setID(x.Ref, p.Name, uint8(p.Protocol), r.Addr(), outsideKind(v, self, x, uint8(p.Protocol), x.Set.ExternalLocal))
				rows = append(rows, Row[abi.SourceRangeKey, abi.SourceRangeValue]{
					Key: abi.SourceRange(set, r), Value: abi.SourceRangeValue{Allowed: 1}, Cause: Cause{Events: []log.Revision{x.Revision}},
				})
			}
		}
		return rows
	},
	Key: []Column[abi.SourceRangeKey]{
		{"backends", func(_ fsm.View, k abi.SourceRangeKey) string { return setText(binary.LittleEndian.Uint64(k.Set[:])) }},
		{"range", func(_ fsm.View, k abi.SourceRangeKey) string {
			a, bits := k.Addr.Addr(), int(k.PrefixLen)-64
			if a.Is4() {
				bits -= 96
			}
			return netip.PrefixFrom(a, bits).String()
		}},
	},
})

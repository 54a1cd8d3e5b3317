package projections

import (
	"strconv"
	"strings"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/vip"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/policy"
)

// FrontendMap holds the addresses and ports of services, and host ports. Its rows are added after those of
// their backends, and removed before them.
var FrontendMap = AddMap(Plain[abi.FrontendKey, abi.FrontendValue]{
	Name: "frontends", Title: "Where services are reached", Order: 1,
	Follows: []fsm.ChangeKind{fsm.ChangeService, fsm.ChangeHostPort},
	Each: func(v fsm.View, node string, c fsm.Change) []Row[abi.FrontendKey, abi.FrontendValue] {
		if c.Kind == fsm.ChangeHostPort {
			return hostPortFrontendRows(v, node, c)
		}
		x, ok := v.Service(c.Service())
		if !ok {
			return nil
		}
		self, ok := v.Node(node)
		if ok && !vip.LimitsIf(v.Corrected(fsm.CorrectionServiceLimits), x.Set).ServedOn(self.PeerLabels()) {
			return nil
		}
		var rows []Row[abi.FrontendKey, abi.FrontendValue]
		for _, f := range v.Frontends(x) {
			if f.Kind != fsm.FrontendCluster {
				rows = append(rows, frontendRow(v, self, x, f, abi.ScopeOutside))
			} else if by, ok := v.AdvertisesClusterIPs(x); ok {
				row := frontendRow(v, self, x, f, abi.ScopeOutside)
				row.Cause.Events = []log.Revision{min(x.Revision, by.Revision), max(x.Revision, by.Revision)}
				rows = append(rows, row)
			}
			rows = append(rows, frontendRow(v, self, x, f, abi.ScopeInside))
		}
		return rows
	},
	Key: []Column[abi.FrontendKey]{
		{"address", func(_ fsm.View, k abi.FrontendKey) string {
			if a := k.Addr.Addr(); !a.IsUnspecified() {
				return a.String()
			} else if a.Is4() {
				return "node"
			}
			return "node6"
		}},
		{"port", func(_ fsm.View, k abi.FrontendKey) string { return portText(k.PortBE) }},
		{"protocol", func(_ fsm.View, k abi.FrontendKey) string { return strings.ToLower(policy.ProtocolName(k.Protocol)) }},
		{"from", func(_ fsm.View, k abi.FrontendKey) string {
			if k.Scope == abi.ScopeOutside {
				return "outside"
			}
			return "inside"
		}},
	},
	Value: []Column[abi.FrontendValue]{
		{"backends", func(_ fsm.View, f abi.FrontendValue) string { return setText(f.Set) }},
		{"affinity", func(_ fsm.View, f abi.FrontendValue) string {
			if f.AffinitySeconds == 0 {
				return ""
			}
			return strconv.Itoa(int(f.AffinitySeconds)) + "s"
		}},
		{"flags", func(_ fsm.View, f abi.FrontendValue) string {
			var flags []string
			for _, n := range []struct {
				flag uint32
				name string
			}{{abi.FrontendLocal, "this-node-only"}, {abi.FrontendRanges, "source-ranges"}, {abi.FrontendElsewhere, "backends-elsewhere"}, {abi.FrontendDirect, "dsr"},
				{abi.FrontendHostPort, "host-port"}} {
				if f.Flags&n.flag != 0 {
					flags = append(flags, n.name)
				}
			}
			return strings.Join(flags, ",")
		}},
	},
})

func frontendRow(v fsm.View, self *fsm.Node, x *fsm.Service, f fsm.Frontend, from abi.ServiceScope) Row[abi.FrontendKey, abi.FrontendValue] {
	// Packets from containers and from the node itself to other addresses of the service
	// never leave the cluster. So ExternalLocal, which is for clients outside, does not
	// apply to them.
	here := from == abi.ScopeOutside && x.Set.ExternalLocal
	if f.Kind == fsm.FrontendCluster {
		here = x.Set.InternalLocal
	}
	kind := setAll
	if here || from == abi.ScopeOutside {
		kind = outsideKind(v, self, x, f.Protocol, here)
	}
	row := Row[abi.FrontendKey, abi.FrontendValue]{
		Key:   abi.FrontendKey{Addr: abi.AddrFrom(f.Addr), PortBE: portBE(f.Port), Protocol: f.Protocol, Scope: from},
		Value: abi.FrontendValue{Set: setID(x.Ref, f.For.Name, f.Protocol, f.Addr, kind), AffinitySeconds: x.Set.AffinitySeconds},
		Cause: Cause{Events: []log.Revision{x.Revision}},
	}
	if from == abi.ScopeOutside && !here && returnsDirectly(v, self, x, f.Protocol) {
		row.Value.Flags = abi.FrontendDirect
	}
	if here {
		row.Value.Flags = abi.FrontendLocal
		for l := range v.BackendListsOf(x.Ref) {
			if l.Ready > 0 {
				row.Value.Flags |= abi.FrontendElsewhere
			}
		}
	}
	if from == abi.ScopeOutside && needsSourceRange(v, x, f.Kind) {
		row.Value.Flags |= abi.FrontendRanges
	}
	return row
}

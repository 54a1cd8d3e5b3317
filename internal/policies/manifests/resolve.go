package manifests

import (
	"crypto/sha256"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/policies/policydiff"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/verdict/finding"
)

// resolve replaces services and groups in the policies, as the state of a cluster does. A stand-in takes the place of
// each that has no member on either side. Without a cluster, it also stands for the objects that labels may select besides.
func (c *Change) resolve() {
	probes := map[string]*policy.Policy{} // a policy with one reference, by its key
	for _, p := range slices.Concat(c.Policies[:]...) {
		p.RefersTo(func(peer *policy.Peer) bool {
			probes[peer.Key()] = &policy.Policy{
				Ref: policy.Ref{Kind: policy.KindCiliumClusterwideNetworkPolicy, Name: peer.Key()}, Set: p.Set,
				Specs: []policy.Spec{{Rules: []policy.Rule{{Peers: []policy.Peer{*peer}}}}},
			}
			return false
		})
	}
	if len(probes) == 0 && len(c.base.APIServerAddresses()) == 0 && c.base.PolicySettings().Settings == (policy.Settings{}) {
		return
	}
	var views [2]fsm.View
	members := [2]map[string][]policy.Peer{{}, {}}
	for side := range views {
		views[side] = c.viewOf(side)
		for _, p := range views[side].PoliciesAfter(slices.Collect(maps.Values(probes))) {
			if p.CIDRGroup == nil {
				members[side][p.Ref.Name] = slices.DeleteFunc(slices.Clone(p.Specs[0].Rules[0].Peers), func(x policy.Peer) bool {
					return x.Group != nil || x.NodeRanges != nil
				})
			}
		}
	}
	c.RangeNames, c.Unknown = map[netip.Prefix]string{}, map[string]string{}
	differs := map[string]bool{}
	for key, probe := range probes {
		peer := probe.Specs[0].Rules[0].Peers[0]
		none := len(members[0][key])+len(members[1][key]) == 0
		if none {
			c.Warnings = append(c.Warnings, key+": its members are not known, so a stand-in takes their place")
		}
		servicesByLabel := peer.Service != nil && peer.Service.Labels != nil
		groupsByLabel := peer.CIDRGroups != nil && peer.CIDRGroups.Labels != nil
		byLabel := servicesByLabel || groupsByLabel
		if none || (byLabel && c.base.Revision() == 0) {
			standIn := c.standInFor(peer)
			c.Unknown[standIn[0].Key()] = key
			members[0][key], members[1][key] = append(members[0][key], standIn...), append(members[1][key], standIn...)
		}
		differs[key] = !slices.EqualFunc(members[0][key], members[1][key], func(a, b policy.Peer) bool { return a.Key() == b.Key() })
	}
	lists := map[string][]policy.Peer{} // A group may be large, so rules with the same peers share one list.
	for side, policies := range c.Policies {
		for i, p := range policies {
			specs := p.Resolve(func(*policy.Peer) ([]policy.Peer, bool) { return nil, false }).Specs // a copy, if it has references
			for _, spec := range specs {
				for j := range spec.Rules {
					resolveRule(&spec.Rules[j], side, members[side], differs, lists)
				}
			}
			policies[i] = &policy.Policy{Ref: p.Ref, Set: p.Set, Specs: specs, CIDRGroup: p.CIDRGroup}
		}
		c.Policies[side] = views[side].PoliciesAfter(policies) // adds the addresses of the API server, and what the settings add
	}
	c.dropRangesWithoutNodes()
}

// dropRangesWithoutNodes removes the peers for CIDRs that have no node. Their rules are copies, since they were resolved.
func (c *Change) dropRangesWithoutNodes() {
	hasNoNode := func(p policy.Peer) bool {
		if p.NodeRanges == nil {
			return false
		}
		has := func(a netip.Addr) bool { return p.NodeRanges.Contains(netip.PrefixFrom(a, a.BitLen())) }
		for n := range c.base.Nodes() {
			if !n.Left && slices.ContainsFunc(n.Addresses, has) {
				return false
			}
		}
		return true
	}
	for r := range c.rules() {
		if slices.ContainsFunc(r.Peers, hasNoNode) {
			r.Peers = slices.DeleteFunc(slices.Clone(r.Peers), hasNoNode)
		}
	}
}

// unusedGroups returns the groups of ranges that change, although no policy refers to them. Without a cluster, the
// policies that do so may be elsewhere.
func (c *Change) unusedGroups() (gaps []finding.Gap) {
	all := slices.Concat(c.Policies[:]...)
	var unused []string
	for _, g := range all {
		if g.CIDRGroup == nil || c.base.Revision() > 0 {
			continue
		}
		was, is := c.sides[policydiff.Old].policies[g.Ref], c.sides[policydiff.New].policies[g.Ref]
		if was != nil && is != nil && proto.Equal(was.Set.CidrGroup, is.Set.CidrGroup) {
			continue
		}
		selects := func(peer *policy.Peer) bool {
			return peer.CIDRGroups != nil && peer.CIDRGroups.Selects(g.Ref.Name, g.CIDRGroup)
		}
		if !slices.ContainsFunc(all, func(p *policy.Policy) bool { return p.RefersTo(selects) }) {
			unused = append(unused, g.Ref.String())
		}
	}
	slices.Sort(unused)
	for _, group := range slices.Compact(unused) {
		gaps = append(gaps, policydiff.CoverageGap(group, "no policy of the input refers to this group, but others may"))
	}
	return gaps
}

// resolveRule replaces the references of a rule by their members. differs has each reference, and says whether the two
// sides give it other members.
func resolveRule(r *policy.Rule, side int, members map[string][]policy.Peer, differs map[string]bool, lists map[string][]policy.Peer) {
	var name []byte
	var parts [][]policy.Peer
	refers := false
	for i := range r.Peers {
		key, part := r.Peers[i].Key(), r.Peers[i:i+1]
		different, isReference := differs[key]
		if isReference {
			part, refers = members[key], true
		}
		name, parts = fmt.Appendln(name, key, different && side == policydiff.New), append(parts, part)
	}
	if !refers {
		return
	}
	if lists[string(name)] == nil {
		lists[string(name)] = slices.Concat(parts...)
	}
	r.Peers = lists[string(name)]
}

// viewOf returns a state with the services and groups of a side, and no other policy.
func (c *Change) viewOf(side int) fsm.View {
	state := c.base.Excerpt(nil, func(policy.Ref) bool { return false })
	try := func(name string, e *eventpb.Event) {
		if err := fold(state, "", e); err != nil {
			c.Warnings = append(c.Warnings, fmt.Sprintf("service %s is left out: %v", name, err))
		}
	}
	own := c.sides[side]
	for name, set := range c.sides[1-side].services {
		if _, exists := c.base.Service(fsm.ServiceRef{Namespace: set.Ref.Namespace, Name: set.Ref.Name}); exists && own.services[name] == nil {
			try(name, &eventpb.Event{Payload: &eventpb.Event_ServiceDeleted{ServiceDeleted: &eventpb.ServiceDeleted{Ref: set.Ref}}})
		}
	}
	for name, list := range c.sides[1-side].backends {
		if _, exists := c.base.BackendList(fsm.BackendsRef{Namespace: list.Ref.Namespace, Name: list.Ref.Name}); exists {
			try(name, &eventpb.Event{Payload: &eventpb.Event_BackendsDeleted{BackendsDeleted: &eventpb.BackendsDeleted{Ref: list.Ref}}})
		}
	}
	for name, set := range own.services {
		try(name, &eventpb.Event{Payload: &eventpb.Event_ServiceSet{ServiceSet: set}})
	}
	for name, list := range own.backends {
		try(name, &eventpb.Event{Payload: &eventpb.Event_BackendsChanged{BackendsChanged: list}})
	}
	for _, p := range c.Policies[side] {
		if p.CIDRGroup != nil {
			state.SimulatePolicy(p)
		}
	}
	return state.View()
}

// standInFor returns the peer for a reference without members: pods with a made-up label for a service, and for a
// group a made-up address of the discard prefix 100::/64 (RFC 6666).
func (c *Change) standInFor(peer policy.Peer) []policy.Peer {
	sum := sha256.Sum256([]byte(peer.Key()))
	if s := peer.Service; s != nil {
		in := func(key, value string) *eventpb.Requirement {
			return &eventpb.Requirement{Key: policy.SourceK8s + ":" + key, Operator: eventpb.Requirement_IN, Values: []string{value}}
		}
		pb := &eventpb.Selector{Requirements: []*eventpb.Requirement{in("backend-of", s.Name), in(policy.KeyCluster, c.Cluster)}}
		if s.Labels != nil {
			pb.Requirements[0] = in("backend-of", fmt.Sprintf("services-%x", sum[:3]))
		}
		if s.Namespace != "" {
			pb.Requirements = append(pb.Requirements, in(policy.KeyNamespace, s.Namespace))
		}
		if selector, err := policy.CompileSelector(pb); err == nil {
			return []policy.Peer{{Selector: &selector}}
		}
	}
	addr := [16]byte{1}
	copy(addr[8:], sum[:])
	prefix := netip.PrefixFrom(netip.AddrFrom16(addr), 128)
	c.RangeNames[prefix] = "{" + strings.Join(strings.Fields(peer.Key()), " ") + "}"
	return []policy.Peer{{CIDR: prefix}}
}

package speaker

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/osrg/gobgp/v4/api"
	"github.com/osrg/gobgp/v4/pkg/apiutil"
	"github.com/osrg/gobgp/v4/pkg/packet/bgp"

	"github.com/varve-net/varve/internal/kit/speakerlink"
)

// GoBGP has one path for each prefix, but each peer gets its own routes, with its own attributes. So a path carries a
// mark for each peer that gets it, as a community. The export policy has one statement for each mark, which replaces
// the marks by the real attributes. A new route thus changes no policy, and costs the same however many there are.

// class is what a mark stands for.
type class struct {
	speakerlink.Attributes
	peer    netip.Addr
	nextHop netip.Addr // zero: the session's local address
}

// defaultPreference is the local preference that routers expect of a route without one.
const defaultPreference = 100

// Names of the policies.
const (
	importPolicy = "own"
	exportPolicy = "marks"
)

// setPolicies gives GoBGP the statements for all marks.
func (in *instance) setPolicies(ctx context.Context) error {
	accept := &api.Actions{RouteAction: api.RouteAction_ROUTE_ACTION_ACCEPT}
	own := &api.Statement{Name: importPolicy, Conditions: &api.Conditions{RouteType: api.Conditions_ROUTE_TYPE_LOCAL}, Actions: accept}
	export := &api.Policy{Name: exportPolicy}
	req := &api.SetPoliciesRequest{Policies: []*api.Policy{{Name: importPolicy, Statements: []*api.Statement{own}}, export}}
	for c, mark := range in.marks {
		name := fmt.Sprintf("%d:%d", mark>>16, mark&0xffff)
		req.DefinedSets = append(req.DefinedSets,
			&api.DefinedSet{DefinedType: api.DefinedType_DEFINED_TYPE_NEIGHBOR, Name: name, List: []string{c.peer.String()}},
			&api.DefinedSet{DefinedType: api.DefinedType_DEFINED_TYPE_COMMUNITY, Name: name, List: []string{name}})
		match := &api.MatchSet{Type: api.MatchSet_TYPE_ANY, Name: name}
		export.Statements = append(export.Statements,
			&api.Statement{Name: name, Conditions: &api.Conditions{NeighborSet: match, CommunitySet: match}, Actions: c.actions()})
	}
	return in.server.SetPolicies(ctx, req)
}

// assignPolicies makes GoBGP refuse all routes of peers, and send only marked ones.
func (in *instance) assignPolicies(ctx context.Context) error {
	for name, direction := range map[string]api.PolicyDirection{
		importPolicy: api.PolicyDirection_POLICY_DIRECTION_IMPORT,
		exportPolicy: api.PolicyDirection_POLICY_DIRECTION_EXPORT,
	} {
		err := in.server.SetPolicyAssignment(ctx, &api.SetPolicyAssignmentRequest{Assignment: &api.PolicyAssignment{
			Direction: direction, Policies: []*api.Policy{{Name: name}}, DefaultAction: api.RouteAction_ROUTE_ACTION_REJECT,
		}})
		if err != nil {
			return err
		}
	}
	return nil
}

func (c class) actions() *api.Actions {
	a := &api.Actions{
		RouteAction: api.RouteAction_ROUTE_ACTION_ACCEPT,
		LocalPref:   &api.LocalPrefAction{Value: defaultPreference},
		Community:   &api.CommunityAction{Type: api.CommunityAction_TYPE_REPLACE, Communities: strings.Fields(c.Communities)},
	}
	if c.LargeCommunities != "" {
		a.LargeCommunity = &api.CommunityAction{Type: api.CommunityAction_TYPE_ADD, Communities: strings.Fields(c.LargeCommunities)}
	}
	// GoBGP ignores an action with the value 0. So each path has that preference, and all others come from actions.
	if c.HasPreference {
		a.LocalPref.Value = c.LocalPreference
	}
	if c.nextHop.IsValid() {
		a.Nexthop = &api.NexthopAction{Address: c.nextHop.String()}
	}
	return a
}

// finder finds the route that a peer should get.
type finder func(speakerlink.Key) (speakerlink.Attributes, bool)

// announce gives GoBGP the paths for some prefixes, as find has them. If they are all prefixes, it also forgets
// the marks that are no longer used.
func (in *instance) announce(ctx context.Context, find finder, prefixes map[netip.Prefix]bool, all bool) error {
	var add, remove []*apiutil.Path
	used, known := map[class]uint32{}, len(in.marks)
	for prefix := range prefixes {
		marks := in.marksOf(find, prefix, used)
		if slices.Equal(marks, in.paths[prefix]) {
			continue
		}
		path, err := newPath(prefix, marks)
		if err != nil {
			return err
		}
		if len(marks) > 0 {
			add, in.paths[prefix] = append(add, path), marks
		} else {
			remove = append(remove, path)
			delete(in.paths, prefix)
		}
	}
	if len(remove) > 0 {
		if err := in.server.DeletePath(apiutil.DeletePathRequest{Paths: remove}); err != nil {
			return err
		}
	}
	if len(in.marks) > known {
		if err := in.setPolicies(ctx); err != nil {
			return err
		}
	}
	if len(add) > 0 {
		if _, err := in.server.AddPath(apiutil.AddPathRequest{Paths: add}); err != nil {
			return err
		}
	}
	if all && len(used) < len(in.marks) {
		in.marks = used
		return in.setPolicies(ctx)
	}
	return nil
}

// marksOf returns the marks for a prefix, sorted, and adds them to used.
func (in *instance) marksOf(find finder, prefix netip.Prefix, used map[class]uint32) (marks []uint32) {
	for _, p := range in.wanted {
		attributes, ok := find(speakerlink.Key{PeerID: p.PeerID, Prefix: prefix})
		c := class{attributes, p.Address, p.NextHop4}
		if prefix.Addr().Is6() {
			c.nextHop = p.NextHop6
			ok = ok && (c.nextHop.IsValid() || p.Address.Is6()) // an IPv4 address is no next hop for IPv6
		}
		if !ok {
			continue
		}
		if in.marks[c] == 0 {
			in.lastMark++
			in.marks[c] = in.lastMark
		}
		marks, used[c] = append(marks, in.marks[c]), in.marks[c]
	}
	slices.Sort(marks)
	return marks
}

func newPath(prefix netip.Prefix, marks []uint32) (*apiutil.Path, error) {
	nlri, err := bgp.NewIPAddrPrefix(prefix)
	if err != nil {
		return nil, err
	}
	family, self := bgp.RF_IPv4_UC, netip.IPv4Unspecified()
	if prefix.Addr().Is6() {
		family, self = bgp.RF_IPv6_UC, netip.IPv6Unspecified()
	}
	reach, err := bgp.NewPathAttributeMpReachNLRI(family, []bgp.PathNLRI{{NLRI: nlri}}, self)
	if err != nil {
		return nil, err
	}
	return &apiutil.Path{Family: family, Nlri: nlri, Attrs: []bgp.PathAttributeInterface{
		bgp.NewPathAttributeOrigin(bgp.BGP_ORIGIN_ATTR_TYPE_IGP), reach, bgp.NewPathAttributeLocalPref(0), bgp.NewPathAttributeCommunities(marks),
	}}, nil
}

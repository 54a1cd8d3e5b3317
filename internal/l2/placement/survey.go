package placement

import (
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log/eventpb"
)

const notAnnounced = "no L2 policy announces it"

// Unable says why nodes cannot announce, by node and then by the name of an L2 policy.
type Unable map[string]map[string]string

// Policies returns the L2 policies that announce an address, for any of its services.
func Policies(view fsm.View, a netip.Addr) (all []*fsm.VIPConfig) {
	for _, x := range view.ServicesWithAddress(a) {
		for _, p := range view.L2Policies(x, a) {
			if !slices.Contains(all, p) {
				all = append(all, p)
			}
		}
	}
	return all
}

// Survey has the addresses that are announced or have a row, with their candidates. The zero value has none.
type Survey struct {
	// Addresses are sorted. [Survey.Follow] replaces the slice, and does not write to it.
	Addresses []Address

	view      fsm.View
	policies  []*fsm.VIPConfig
	offers    map[string]*offer // by the names of the policies
	unable    Unable
	onlyVoter string
	outdated  bool // unable or onlyVoter has changed
}

// Know takes what the log does not say, for the next [Survey.Follow]. onlyVoter is empty if there are several.
func (s *Survey) Know(unable Unable, onlyVoter string) {
	s.unable, s.onlyVoter, s.outdated = unable, onlyVoter, true
}

// Offers reports whether the policies of some address select a node.
func (s *Survey) Offers(node string) bool {
	for _, o := range s.offers {
		if o.group.Node(node) != nil {
			return true
		}
	}
	return false
}

// Follow moves the survey to a view. changed says that Addresses may have, and regrouped that [Survey.Offers] may have also
// for nodes that have not changed.
func (s *Survey) Follow(view fsm.View) (changed, regrouped bool) {
	was, policies := s.view, slices.Collect(view.VIPConfigs(eventpb.EdgeKind_L2_POLICY))
	changes, known := view.ChangesSince(was)
	s.view = view
	var addrs []netip.Addr
	regrouped = !known || !slices.Equal(policies, s.policies)
	if regrouped {
		s.Addresses, s.policies, s.offers = nil, policies, map[string]*offer{}
		addrs = everyAddress(view)
	} else {
		addrs = append(s.followNodes(changes), touched(was, view, changes)...)
	}
	s.outdated = false
	if len(addrs) == 0 {
		return regrouped, regrouped
	}
	before := slices.Sorted(maps.Keys(s.offers))
	s.Addresses = slices.Clone(s.Addresses)
	slices.SortFunc(addrs, netip.Addr.Compare)
	for _, a := range slices.Compact(addrs) {
		changed = s.update(a) || changed
	}
	maps.DeleteFunc(s.offers, func(_ string, o *offer) bool { return o.addresses == 0 })
	return changed || regrouped, regrouped || !slices.Equal(before, slices.Sorted(maps.Keys(s.offers)))
}

func everyAddress(view fsm.View) (addrs []netip.Addr) {
	if !InUse(view) {
		return nil
	}
	for x := range view.Services() {
		addrs = append(append(addrs, x.LoadBalancerIPs...), x.ExternalIPs...)
	}
	return addrs
}

// followNodes updates the groups, and returns the addresses whose candidates may differ for that.
func (s *Survey) followNodes(changes []fsm.Change) (addrs []netip.Addr) {
	mayRelink := func(c fsm.Change) bool { return c.Kind == fsm.ChangeNode && len(s.unable[c.Name()]) > 0 } // another policy may select it
	s.outdated = s.outdated || slices.ContainsFunc(changes, mayRelink)
	stirred := s.outdated
	//purity:ordered the offers are independent
	for _, o := range s.offers {
		var changed []string
		o.group, changed = o.group.After(s.view, changes)
		if s.outdated {
			o.plain = nil
		} else if o.plain != nil {
			o.plain = o.rechoose(changed)
		}
		stirred = stirred || len(changed) > 0
	}
	if stirred {
		for i := range s.Addresses {
			addrs = append(addrs, s.Addresses[i].Addr)
		}
	}
	return addrs
}

// touched returns the addresses of the changed rows, before and after.
func touched(was, is fsm.View, changes []fsm.Change) (addrs []netip.Addr) {
	if !InUse(was) && !InUse(is) {
		return nil
	}
	for _, c := range changes {
		addrs = append(append(addrs, addressesOf(was, c)...), addressesOf(is, c)...)
	}
	return addrs
}

func addressesOf(view fsm.View, c fsm.Change) []netip.Addr {
	var x *fsm.Service
	switch c.Kind {
	case fsm.ChangeAnnouncer:
		return []netip.Addr{c.Address()}
	case fsm.ChangeNode:
		var addrs []netip.Addr
		for row := range view.AnnouncersOf(c.Name()) {
			addrs = append(addrs, row.Addr)
		}
		if n, ok := view.Node(c.Name()); ok {
			addrs = append(addrs, n.Addresses...)
		}
		return addrs
	case fsm.ChangeService:
		x, _ = view.Service(c.Service())
	case fsm.ChangeBackend:
		ref, _ := c.Backend()
		if l, ok := view.BackendList(ref); ok {
			x, _ = view.Service(l.ServiceRef())
		}
	}
	if x == nil || (c.Kind == fsm.ChangeBackend && !x.Local()) {
		return nil
	}
	return slices.Concat(x.LoadBalancerIPs, x.ExternalIPs)
}

// update surveys one address. It returns false if that is none of Addresses, before or after.
func (s *Survey) update(a netip.Addr) bool {
	i, had := slices.BinarySearchFunc(s.Addresses, a, func(x Address, a netip.Addr) int { return x.Addr.Compare(a) })
	if had && s.Addresses[i].offer != nil {
		s.Addresses[i].offer.addresses--
	}
	out, has := s.survey(a)
	switch {
	case had && has:
		s.Addresses[i] = out
	case had:
		s.Addresses = slices.Delete(s.Addresses, i, i+1)
	case has:
		s.Addresses = slices.Insert(s.Addresses, i, out)
	}
	return had || has
}

func (s *Survey) survey(a netip.Addr) (out Address, counts bool) {
	out = Address{Announcer: fsm.Announcer{Addr: a}, Dropped: notAnnounced, Lack: notAnnounced}
	row, hasRow := s.view.Announcer(a)
	if hasRow {
		out.Announcer = *row
	}
	policies := Policies(s.view, a)
	if node, ok := s.view.NodeWithAddress(a); ok { // the machine's kernel answers for it
		policies, out.Lack = nil, "it is an address of node "+node.Name
		out.Dropped = out.Lack
	}
	if len(policies) == 0 {
		return out, hasRow
	}
	key := names(policies)
	if s.offers[key] == nil {
		s.offers[key] = newOffer(s, policies)
	}
	out.offer, out.Relayed = s.offers[key], s.view.Corrected(fsm.CorrectionDirectServerReturn)
	out.offer.addresses++
	out.offer.fill(&out)
	return out, true
}

// InUse reports whether a cluster announces addresses, or has done so.
func InUse(view fsm.View) bool {
	for range view.Announcers() {
		return true
	}
	return HasPolicies(view)
}

func names(policies []*fsm.VIPConfig) string {
	all := make([]string, len(policies))
	for i, p := range policies {
		all[i] = p.Set.Ref.Name
	}
	return strings.Join(all, ", ")
}

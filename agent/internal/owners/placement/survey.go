package placement

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/model/edge"
)

const (
	// LabelExclude marks a node that owns no address, whatever its value.
	LabelExclude = "node.kubernetes.io/exclude-from-external-load-balancers"
	// labelCordoned is how the follower of Kubernetes marks an unschedulable node.
	labelCordoned = "node.kubernetes.io/unschedulable"

	notAnnounced = "no L2 policy announces it"
)

// Unable says why nodes cannot announce, by node and then by the name of an L2 policy.
type Unable map[string]map[string]string

// Exposed reports whether a service has addresses that an L2 policy could announce.
func Exposed(x *fsm.Service) bool { return len(x.LoadBalancerIPs)+len(x.ExternalIPs) > 0 }

// Policies returns the L2 policies that announce an address, for any of its services.
func Policies(view fsm.View, a netip.Addr) (all []*fsm.EdgeObject) {
	for _, x := range view.ServicesWithAddress(a) {
		for _, p := range view.L2Policies(x, a) {
			if !slices.Contains(all, p) {
				all = append(all, p)
			}
		}
	}
	return all
}

// Survey returns the addresses that are announced or have a row, sorted, and the sorted names of the nodes that their
// policies offer. services must have all of the view's services that are [Exposed].
func Survey(view fsm.View, services []*fsm.Service, unable Unable) (addresses []Address, nodes []string) {
	var addrs []netip.Addr
	for _, x := range services {
		addrs = append(append(addrs, x.LoadBalancerIPs...), x.ExternalIPs...)
	}
	slices.SortFunc(addrs, netip.Addr.Compare)
	ofNodes := map[netip.Addr]string{} // the machine's kernel answers for these
	for n := range view.Nodes() {
		for _, a := range n.Addresses {
			if !n.Left {
				ofNodes[a] = n.Name
			}
		}
	}
	offers := map[string]*offer{} // by the names of the policies
	for _, a := range slices.Compact(addrs) {
		out := Address{Announcer: fsm.Announcer{Addr: a}, Dropped: notAnnounced, Lack: notAnnounced}
		row, hasRow := view.Announcer(a)
		if hasRow {
			out.Announcer = *row
		}
		policies := Policies(view, a)
		if node := ofNodes[a]; node != "" {
			policies, out.Lack = nil, "it is an address of node "+node
			out.Dropped = out.Lack
		}
		if len(policies) > 0 {
			key := names(policies)
			if offers[key] == nil {
				offers[key] = newOffer(view, policies, unable)
				nodes = append(nodes, offers[key].selected...)
			}
			offers[key].fill(view, &out)
		}
		if hasRow || len(policies) > 0 {
			addresses = append(addresses, out)
		}
	}
	slices.Sort(nodes)
	return addresses, slices.Compact(nodes)
}

func names(policies []*fsm.EdgeObject) string {
	all := make([]string, len(policies))
	for i, p := range policies {
		all[i] = p.Set.Ref.Name
	}
	return strings.Join(all, ", ")
}

// offer has the nodes that some policies give to their addresses.
type offer struct {
	selected   []string          // by the policies, and not excluded
	candidates []Candidate       // those of them that can announce
	refused    map[string]string // why a node that the policies select is no candidate
	lack       string            // why there is no candidate
}

func newOffer(view fsm.View, policies []*fsm.EdgeObject, unable Unable) *offer {
	o := &offer{refused: map[string]string{}}
	for n := range view.Nodes() {
		selected, able, why := false, false, ""
		for _, p := range policies {
			if fsm.SelectsNode(p.Set.L2Policy.NodeSelector, n) {
				problem := unable[n.Name][p.Set.Ref.Name]
				selected, able, why = true, able || problem == "", cmp.Or(why, problem)
			}
		}
		if !selected {
			continue
		}
		if _, excluded := n.AllLabels()[LabelExclude]; excluded {
			o.refused[n.Name] = "node " + n.Name + " has the label " + LabelExclude
			continue
		}
		o.selected = append(o.selected, n.Name)
		if !able {
			o.refused[n.Name] = "node " + n.Name + " cannot announce: " + why
			continue
		}
		_, cordoned := n.OrchestratorLabels[labelCordoned]
		o.candidates = append(o.candidates, Candidate{Node: n.Name, Cordoned: cordoned})
	}
	switch {
	case len(o.candidates) > 0:
	case len(o.selected) > 0:
		o.lack = "no selected node can announce it; " + o.refused[o.selected[0]]
	case len(o.refused) > 0:
		o.lack = "all selected nodes have the label " + LabelExclude
	default:
		o.lack = fmt.Sprintf("the nodeSelector of L2 policy %.300s selects no node", names(policies))
	}
	return o
}

// fill sets the candidates of an address, and the reasons.
func (o *offer) fill(view fsm.View, a *Address) {
	a.Candidates, a.Lack, a.Dropped = o.candidates, o.lack, ""
	if _, offered := findCandidate(o.candidates, a.Node); !offered && a.Node != "" {
		a.Dropped = cmp.Or(o.refused[a.Node], "no L2 policy selects node "+a.Node+" for it")
		if n, ok := view.Node(a.Node); !ok || n.Left {
			a.Dropped = "node " + a.Node + " was removed"
		}
	}
	// A service without any backend on a node must not silence others at its address. It counts only if all are so.
	var idle *fsm.Service
	served := false
	for _, x := range view.ServicesWithAddress(a.Addr) {
		if !x.Balanced() || !slices.Contains(x.LoadBalancerIPs, a.Addr) && !slices.Contains(x.ExternalIPs, a.Addr) {
			continue
		}
		a.keepServing(view, x)
		if !x.Set.ExternalLocal {
			served = true
		} else if usable := nodesWithBackends(view, x, a.Addr); len(usable) > 0 {
			served = true
			a.narrow(x, usable)
		} else {
			idle = cmp.Or(idle, x)
		}
	}
	if !served && idle != nil {
		a.narrow(idle, nil)
	}
}

// keepServing keeps the candidates that the annotations of a service select.
func (a *Address) keepServing(view fsm.View, x *fsm.Service) {
	limits := edge.LimitsIf(view.Corrected(fsm.CorrectionServiceLimits), x.Set)
	if limits.Nodes == "" {
		return
	}
	excluded := func(node string) bool {
		n, ok := view.Node(node)
		return !ok || !limits.ServedOn(n.PeerLabels())
	}
	a.Candidates = slices.DeleteFunc(slices.Clone(a.Candidates), func(c Candidate) bool { return excluded(c.Node) })
	if a.Node != "" && excluded(a.Node) {
		a.Dropped = cmp.Or(a.Dropped, "node "+a.Node+" does not serve "+x.Ref.String())
	}
	if len(a.Candidates) == 0 {
		a.Lack = cmp.Or(a.Lack, "no node that may announce it has the labels "+limits.Nodes+", which "+x.Ref.String()+" asks for")
	}
}

// narrow keeps the candidates that have a backend of a service. usable is the result of [nodesWithBackends].
func (a *Address) narrow(x *fsm.Service, usable map[string]bool) {
	var kept []Candidate
	for _, node := range slices.Sorted(maps.Keys(usable)) {
		if c, ok := findCandidate(a.Candidates, node); ok {
			c.Draining = c.Draining || !usable[node]
			kept = append(kept, c)
		}
	}
	a.Candidates = kept
	backend := " ready backend of " + x.Ref.String() + ", whose externalTrafficPolicy is Local"
	if _, has := usable[a.Node]; !has && a.Node != "" {
		a.Dropped = cmp.Or(a.Dropped, "node "+a.Node+" has no"+backend)
	}
	if len(kept) == 0 {
		a.Lack = cmp.Or(a.Lack, "no node that may announce it has a"+backend)
	}
}

// nodesWithBackends returns the nodes that have backends of a service in the family of an address: true if one is
// usable, false if all are draining. As in the tables, a backend that names no node is where its address is.
func nodesWithBackends(view fsm.View, x *fsm.Service, a netip.Addr) map[string]bool {
	usable := map[string]bool{}
	for l, b := range view.BackendsOf(x.Ref) {
		if l.Cluster() != "" || b.Addr.Is4() != a.Is4() || !b.Usable() && !b.Draining() {
			continue
		}
		on := slices.Clone(b.AlsoOn)
		if b.Node != "" {
			on = append(on, b.Node)
		} else {
			for n := range view.Nodes() {
				if !n.Left && (slices.Contains(n.Addresses, b.Addr) || slices.ContainsFunc(n.EndpointCIDRs, func(r netip.Prefix) bool { return r.Contains(b.Addr) })) {
					on = append(on, n.Name)
				}
			}
		}
		for _, node := range on {
			usable[node] = usable[node] || b.Usable()
		}
	}
	return usable
}

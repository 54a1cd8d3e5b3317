package placement

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/view/fitness"
)

const notAnnounced = "no L2 policy announces it"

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
// policies offer. services must have all of the view's services that are [Exposed]. onlyVoter is empty if there are several.
func Survey(view fsm.View, services []*fsm.Service, unable Unable, onlyVoter string) (addresses []Address, nodes []string) {
	var addrs []netip.Addr
	for _, x := range services {
		addrs = append(append(addrs, x.LoadBalancerIPs...), x.ExternalIPs...)
	}
	slices.SortFunc(addrs, netip.Addr.Compare)
	offers := map[string]*offer{} // by the names of the policies
	for _, a := range slices.Compact(addrs) {
		out := Address{Announcer: fsm.Announcer{Addr: a}, Dropped: notAnnounced, Lack: notAnnounced}
		row, hasRow := view.Announcer(a)
		if hasRow {
			out.Announcer = *row
		}
		policies := Policies(view, a)
		if node, ok := view.NodeWithAddress(a); ok { // the machine's kernel answers for it
			policies, out.Lack = nil, "it is an address of node "+node.Name
			out.Dropped = out.Lack
		}
		if len(policies) > 0 {
			key := names(policies)
			if offers[key] == nil {
				offers[key] = newOffer(view, policies, unable, onlyVoter)
				for _, n := range offers[key].group.Nodes {
					nodes = append(nodes, n.Name)
				}
			}
			offers[key].fill(view, &out)
			out.Relayed = view.Corrected(fsm.CorrectionDirectServerReturn)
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
	policies, onlyVoter string
	group               *fitness.Group
	unlinked            map[string]string // why a node has none of the policies' interfaces
	plain               *choice           // for all plain addresses
}

// choice has the candidates for an address, or why there is none.
type choice struct {
	candidates []Candidate
	lack       string
}

func newOffer(view fsm.View, policies []*fsm.EdgeObject, unable Unable, onlyVoter string) *offer {
	o := &offer{policies: names(policies), onlyVoter: onlyVoter, unlinked: map[string]string{}}
	o.group = fitness.NewGroup(view, func(n *fsm.Node) (selected bool) {
		able, why := false, ""
		for _, p := range policies {
			if fsm.SelectsNode(p.Set.L2Policy.NodeSelector, n) {
				problem := unable[n.Name][p.Set.Ref.Name]
				selected, able, why = true, able || problem == "", cmp.Or(why, problem)
			}
		}
		if selected && !able {
			o.unlinked[n.Name] = why
		}
		return selected
	})
	return o
}

func (o *offer) judge(at fitness.Address, n *fsm.Node) fitness.Verdict {
	v := at.Judge(n)
	if why := o.unlinked[n.Name]; why != "" {
		return v.Add(fitness.Unable, "cannot announce: %s", why)
	}
	return v
}

func (o *offer) choose(at fitness.Address) *choice {
	var c choice
	var example fitness.Verdict
	for _, n := range o.group.Nodes {
		if v := o.judge(at, n); v.Flaws < fitness.Unable {
			c.candidates = append(c.candidates, Candidate{n.Name, v, n.Name == o.onlyVoter})
		} else if example.Flaws == 0 || (example.NoBackend && !v.NoBackend) {
			example = v
		}
	}
	if len(o.group.Nodes) == 0 {
		c.lack = fmt.Sprintf("the nodeSelector of L2 policy %.300s selects no node", o.policies)
	} else if len(c.candidates) == 0 {
		c.lack = "no selected node can serve it: " + example.Reason()
	}
	return &c
}

// fill sets the candidates of an address, and the reasons.
func (o *offer) fill(view fsm.View, a *Address) {
	at, c := fitness.At(view, a.Addr), o.plain
	if !at.Plain(o.group) {
		c = o.choose(at)
	} else if c == nil {
		c = o.choose(at)
		o.plain = c
	}
	a.Candidates, a.Lack, a.Dropped = c.candidates, c.lack, ""
	if _, offered := findCandidate(a.Candidates, a.Node); offered || a.Node == "" {
		return
	}
	switch n, ok := view.Node(a.Node); {
	case !ok:
		a.Dropped = "node " + a.Node + " was removed"
	case n.Left || slices.Contains(o.group.Nodes, n):
		a.Dropped = o.judge(at, n).Reason()
	default:
		a.Dropped = "no L2 policy selects node " + a.Node + " for it"
	}
}

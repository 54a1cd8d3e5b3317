// Package fitness says whether a node can serve an address of services, and why not (ADR 113). L2 announcements, BGP,
// health check ports and hand-overs all ask [Address.Judge]. It is pure.
package fitness

import (
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/vip"
)

const (
	// LabelExclude asks load balancers not to use a node, whatever its value. kubeadm and Talos put it on the control plane.
	LabelExclude = "node.kubernetes.io/exclude-from-external-load-balancers"
	// labelCordoned is how the follower of Kubernetes marks an unschedulable node.
	labelCordoned = "node.kubernetes.io/unschedulable"
)

// Flaws is a set of what speaks against a node. Of two nodes, the one with the lower number is the better one.
type Flaws uint32

// The flaws, the least first. A node with any but Unable still serves an address if no better one can.
const (
	// Reluctant is a node that is cordoned or excluded, but has backends that only it can serve. It stays beside better nodes.
	Reluctant Flaws = 1 << iota
	Cordoned
	// Excluded is a node with [LabelExclude].
	Excluded
	// Terminating is a node whose backends of a service with the policy Local all terminate.
	Terminating
	// partial is the lowest of partialBits flaws, one for each service at the address that the node cannot serve. The first
	// service counts most, so that the best nodes serve the same ones.
	partial
	Leaving     = partial << partialBits
	Stale       = Leaving << 1
	Unable      = Stale << 1
	partialBits = 16
)

// Verdict is the result of [Address.Judge].
type Verdict struct {
	Flaws Flaws
	// NoBackend says that the worst flaw is the lack of a backend, as on most nodes with the policy Local.
	NoBackend bool
	// Most verdicts are never read, so the text is joined late.
	node, what, detail string
}

// Reason names the worst flaw; "" if there is none.
func (v Verdict) Reason() string {
	if v.Flaws == 0 {
		return ""
	}
	return "node " + v.node + " " + strings.Replace(v.what, "%s", v.detail, 1)
}

// Add returns the verdict with one more flaw. In what, %s stands for detail.
func (v Verdict) Add(f Flaws, what, detail string) Verdict {
	if f > v.Flaws {
		v.what, v.detail, v.NoBackend = what, detail, false
	}
	v.Flaws |= f
	return v
}

// Address has what the services at one address need of a node.
type Address struct {
	view  fsm.View
	addr  netip.Addr // zero: all addresses of a service
	needs []need
	// Unplaced says that a backend names no node, so that any node that comes or goes may change the verdicts.
	Unplaced bool
}

// need is about one service.
type need struct {
	name   string
	limits vip.Limits
	// backends is nil unless the policy is Local. It has the nodes with backends that serve, and counts those that are ready.
	backends map[string]int
}

// At looks at all services that clients reach at an address.
func At(view fsm.View, addr netip.Addr) Address {
	a := Address{view: view, addr: addr}
	for _, x := range view.ServicesWithAddress(addr) {
		if slices.ContainsFunc(view.Frontends(x), func(f fsm.Frontend) bool { return f.Addr == addr }) {
			a.add(x)
		}
	}
	// A service without any backend must not count against the nodes that serve the others.
	idle := func(n need) bool { return n.backends != nil && len(n.backends) == 0 }
	if slices.ContainsFunc(a.needs, func(n need) bool { return !idle(n) }) {
		a.needs = slices.DeleteFunc(a.needs, idle)
	}
	return a
}

// Anywhere gives the verdicts that all addresses get which are [Address.Plain].
func Anywhere(view fsm.View) Address { return Address{view: view} }

// Of looks at the backends of one service, as a load balancer outside the cluster does that needs them on the node.
func Of(view fsm.View, x *fsm.Service) Address {
	a := Address{view: view}
	a.add(x)
	return a
}

func (a *Address) add(x *fsm.Service) {
	n := need{name: x.Ref.String(), limits: vip.LimitsIf(a.view.Corrected(fsm.CorrectionServiceLimits), x.Set)}
	if !a.addr.IsValid() || IsLocal(x, a.addr) {
		n.backends = map[string]int{}
		counted := map[string][]netip.Addr{}
		for l, b := range a.view.BackendsOf(x.Ref) {
			otherFamily := a.addr.IsValid() && b.Addr.Is4() != a.addr.Is4()
			serves := b.Usable() || b.Draining()
			if l.Cluster() != "" || otherFamily || !serves {
				continue
			}
			a.Unplaced = a.Unplaced || b.Node == ""
			for _, node := range hosts(a.view, b) {
				if b.Usable() && !slices.Contains(counted[node], b.Addr) { // two lists may have it
					counted[node] = append(counted[node], b.Addr)
				}
				n.backends[node] = len(counted[node])
			}
		}
	}
	a.needs = append(a.needs, n)
}

// IsLocal reports whether the traffic policy for an address of a service is Local.
func IsLocal(x *fsm.Service, addr netip.Addr) bool {
	if slices.Contains(x.ClusterIPs, addr) {
		return x.Set.InternalLocal
	}
	return x.Set.ExternalLocal
}

// hosts returns the nodes that have a backend. As in the tables, one that names no node is where its address is.
func hosts(view fsm.View, b *fsm.Backend) (names []string) {
	if b.Node != "" {
		return append([]string{b.Node}, b.AlsoOn...)
	}
	for n := range view.Nodes() {
		if !n.Left &&
			(slices.Contains(n.Addresses, b.Addr) || slices.ContainsFunc(n.EndpointCIDRs, func(r netip.Prefix) bool { return r.Contains(b.Addr) })) {
			names = append(names, n.Name)
		}
	}
	return names
}

// Local reports whether some service at the address needs a backend on the node.
func (a Address) Local() bool {
	return slices.ContainsFunc(a.needs, func(n need) bool { return n.backends != nil })
}

// Plain reports whether the verdicts depend only on the nodes, and so are the same for all plain addresses.
func (a Address) Plain(g *Group) bool {
	return !slices.ContainsFunc(a.needs, func(n need) bool { return n.backends != nil || n.limits.Nodes != "" }) &&
		!slices.ContainsFunc(g.stale, func(c fsm.Condition) bool { return c.StaleFor(a.addr) })
}

// Ready returns how many ready backends a node has, of the services with the policy Local that it serves.
func (a Address) Ready(n *fsm.Node) (count int) {
	for _, x := range a.needs {
		if x.limits.ServedOn(n.PeerLabels()) {
			count += x.backends[n.Name]
		}
	}
	return count
}

// Evaluate says whether a node can serve the address.
func (a Address) Evaluate(n *fsm.Node) Verdict {
	v, found := Verdict{node: n.Name}, a.view.Condition(n.Name)
	switch {
	case n.Left:
		return v.Add(Unable, "was removed", "")
	case found.Dead:
		return v.Add(Unable, "does not answer", "")
	case found.StaleFor(a.addr):
		v = v.Add(Stale, "does not follow the log, and %s", found.StaleReason)
	}
	if found.Leaving {
		v = v.Leaves()
	}
	// With the policy Local, a node that is spared would take its backends with it.
	spare := func(f Flaws) Flaws {
		if a.Local() {
			return Reluctant
		}
		return f
	}
	if isExcluded(n) {
		v = v.Add(spare(Excluded), "has the label %s", LabelExclude)
	}
	if isCordoned(n) {
		v = v.Add(spare(Cordoned), "is cordoned", "")
	}
	return a.judgeServices(n, v)
}

// Leaves returns the verdict for a node that hands its addresses over.
func (v Verdict) Leaves() Verdict { return v.Add(Leaving, "hands its addresses over", "") }

func (a Address) judgeServices(n *fsm.Node, v Verdict) Verdict {
	var lacks []need
	var flaws Flaws
	for i, x := range a.needs {
		switch ready, has := x.backends[n.Name]; {
		case (x.backends != nil && !has) || !x.limits.ServedOn(n.PeerLabels()):
			lacks, flaws = append(lacks, x), flaws|partial<<max(partialBits-1-i, 0)
		case has && ready == 0:
			v = v.Add(Terminating, "has only terminating backends of %s", x.name)
		}
	}
	if len(lacks) == 0 {
		return v
	}
	if len(lacks) == len(a.needs) {
		flaws = Unable
	}
	if x := lacks[0]; !x.limits.ServedOn(n.PeerLabels()) {
		return v.Add(flaws, "lacks the labels %s", x.limits.Nodes+", which "+x.name+" asks for")
	}
	worst := flaws > v.Flaws
	v = v.Add(flaws, "has no ready backend of %s, whose traffic policy is Local", lacks[0].name)
	v.NoBackend = worst
	return v
}

// Hosts returns the nodes of the cluster that have a backend of a service with the policy Local, sorted by name.
func (a Address) Hosts() (all []*fsm.Node) {
	var names []string
	for _, x := range a.needs {
		names = append(names, slices.Sorted(maps.Keys(x.backends))...)
	}
	slices.Sort(names)
	for _, name := range slices.Compact(names) {
		if n, ok := a.view.Node(name); ok && fsm.SelectsNode(nil, n) {
			all = append(all, n)
		}
	}
	return all
}

// Among returns the nodes of a group, without those that are [Unable] for lack of a backend. Do not change the slice.
func (a Address) Among(g *Group) []*fsm.Node {
	if len(a.needs) == 0 || slices.ContainsFunc(a.needs, func(n need) bool { return n.backends == nil }) {
		return g.Nodes
	}
	return slices.DeleteFunc(a.Hosts(), func(n *fsm.Node) bool { return g.Node(n.Name) == nil })
}

// Serves reports whether a node with a verdict should get clients, where several nodes get them at once. It should unless it
// is unable, or one of the others is better.
func (a Address) Serves(v Verdict, others []*fsm.Node) bool {
	rival, _ := a.Rival(v, others)
	return v.Flaws < Unable && rival == ""
}

// Rival returns the first of some nodes that has a session, and is better than the one with a verdict; "" if none is. matters is
// false if the others cannot change whether that one serves.
func (a Address) Rival(v Verdict, others []*fsm.Node) (name string, matters bool) {
	own := v.Flaws &^ Reluctant
	if own == 0 || own >= Unable {
		return "", false
	}
	for _, n := range others {
		if n.Name != v.node && !a.view.Condition(n.Name).NoSession && a.Evaluate(n).Flaws&^Reluctant < own {
			return n.Name, true
		}
	}
	return "", true
}

// Best returns a function that reports whether a node of a group [Address.Serves], and has a session.
func (a Address) Best(g *Group) func(*fsm.Node) bool {
	least := Unable - 1
	for _, n := range a.Among(g) {
		if !a.view.Condition(n.Name).NoSession {
			least = min(least, a.Evaluate(n).Flaws&^Reluctant)
		}
		if least == 0 {
			break
		}
	}
	return func(n *fsm.Node) bool {
		return a.Evaluate(n).Flaws&^Reluctant <= least && !a.view.Condition(n.Name).NoSession
	}
}

func isExcluded(n *fsm.Node) bool {
	_, own := n.Labels[LabelExclude]
	_, given := n.OrchestratorLabels[LabelExclude]
	return own || given
}

func isCordoned(n *fsm.Node) bool {
	_, yes := n.OrchestratorLabels[labelCordoned]
	return yes
}

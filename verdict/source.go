package verdict

import (
	"net/netip"
	"slices"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/verdict/finding"
)

// Other programs may choose the source address that a server sees. The log does not have their routes and rules.

// gapOfSource makes an answer undecided if the server's policy would treat the client otherwise as source. who may choose that.
func (r resolver) gapOfSource(a *Answer, source Party, who, what string) error {
	if !a.Egress.Allowed || a.To.Endpoint == nil {
		return nil
	}
	q := a.Question
	q.From = source
	other, err := r.ask(q)
	if err == nil && other.Ingress.Allowed != a.Ingress.Allowed {
		a.assume(finding.Gap{Kind: finding.OtherSource, Subject: who, Detail: what, Reason: other.outcome()})
	}
	return err
}

// gapOfRoute considers that a node calls the containers of another network from its own address in that network, as from flannel.1.
func (r resolver) gapOfRoute(a *Answer) error {
	node, to := a.From.Node, a.To.Endpoint
	if node == nil || to == nil || !to.Routed {
		return nil
	}
	dialled, _ := a.To.address(a.From.Addr.Is6())
	source := addressNear(node, dialled)
	if to.Node == node.Name || !source.IsValid() {
		return nil
	}
	return r.gapOfSource(a, Party{Addr: source}, "The routes of node "+node.Name, source.String())
}

// gapOfMasquerade considers that kube-proxy replaces the address of a client outside the cluster.
func (r resolver) gapOfMasquerade(a *Answer, x *fsm.Service, c client) error {
	if a.KubeProxyNode == "" || c.scope != abi.ScopeOutside || x.Set.ExternalLocal {
		return nil
	}
	return r.gapOfSource(a, Party{Identity: uint32(abi.WorldPeer(a.To.Addr.Is6()))}, "kube-proxy", "of a node")
}

// addressNear returns the address of a node that has the longest prefix in common with another address.
func addressNear(n *fsm.Node, to netip.Addr) netip.Addr {
	all := slices.Concat(n.Addresses, n.LocalAddresses)
	for bits := to.BitLen(); bits > 0; bits-- {
		i := slices.IndexFunc(all, netip.PrefixFrom(to, bits).Contains)
		if i >= 0 {
			return all[i]
		}
	}
	return netip.Addr{}
}

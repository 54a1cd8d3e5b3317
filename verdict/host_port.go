package verdict

import (
	"net/netip"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/verdict/finding"
)

// hostFrontendAt finds the host port that a node serves at an address. node may be nil.
func (r resolver) hostFrontendAt(addr netip.Addr, q Question, node *fsm.Node) (fsm.HostFrontend, bool) {
	if node == nil {
		return fsm.HostFrontend{}, false
	}
	for _, f := range r.view.HostFrontends(node.Name, q.Port, q.Protocol) {
		if f.At.Addr() == addr && f.Served() {
			return f, true
		}
	}
	return fsm.HostFrontend{}, false
}

// hostPort answers for the endpoint behind a host port of a node.
func (r resolver) hostPort(q Question, c client, node *fsm.Node, f fsm.HostFrontend) (*Answer, error) {
	claim := f.Claims[0]
	q.To, q.Port = Party{Endpoint: claim.Endpoint, Addr: claim.Backend.Addr()}, claim.ContainerPort
	a, err := r.policy(q)
	if err != nil {
		return nil, err
	}
	a.HostPort = f.At
	a.cite(claim.Endpoint.Created, "endpoint %s gets host port %s", claim.Endpoint.Ref, claim.HostPort)
	a.add(finding.HostPort{
		Port:       f.At.String(),
		TargetPort: portText(q.Port, q.Protocol),
		Subject:    claim.Endpoint.Ref.String(),
	})
	// As in the frontends of package projections.
	translated := c.node != nil && (c.node.Name == node.Name || r.view.SharesHostPorts(node, f.At.Addr()))
	fromNodeItself := q.From.Endpoint == nil && c.node != nil && c.node.Name == node.Name
	switch {
	case q.KubeProxyNode == node.Name:
		a.assume(finding.Gap{Kind: finding.NoHostPorts, Nodes: []string{node.Name}})
	case q.From.Endpoint != nil && !translated && c.scope == abi.ScopeInside:
		a.assume(finding.Untranslated{Client: q.From.String(), Port: f.At.String()})
	case c.scope == abi.ScopeOutside && a.Allowed():
		a.assume(finding.HostRules)
	case fromNodeItself && a.Allowed():
		a.assume(finding.NoSocketHostPort)
	}
	return a, nil
}

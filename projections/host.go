package projections

import (
	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/policy"
)

// HostID is the key of the node itself in the endpoint map. The row exists if policies for
// nodes select the node. Endpoint ids begin at 1.
const HostID = 0

// HostOf returns the node itself as an endpoint of policies; false if no policy selects it, or if it enforces none.
func HostOf(v fsm.View, n *fsm.Node) (*fsm.Endpoint, *fsm.Identity, bool) {
	if n.Enforcement == fsm.EnforceNever {
		return nil, nil, false
	}
	e := env{hostServesAPI: withAPIServer(n, v.APIServerAddresses()).KubeAPIServer}
	host, id := e.hostOf(n)
	for p := range v.PoliciesIn("") { // only cluster-wide policies select nodes
		if selectsAny(p.Policy, id.Labels) {
			return host, id, true
		}
	}
	return nil, nil, false
}

// hostOf returns the node itself as an endpoint of policies: the host's identity, with the
// labels of the node.
func (e env) hostOf(n *fsm.Node) (*fsm.Endpoint, *fsm.Identity) {
	labels := e.reservedLabels(baseHost)
	//purity:ordered NewLabels sorts
	for k, v := range n.AllLabels() {
		labels = append(labels[:len(labels):len(labels)], policy.Label{Source: policy.SourceK8s, Key: k, Value: v})
	}
	return &fsm.Endpoint{Ref: fsm.EndpointRef{Name: n.Name}, ID: HostID, Node: n.Name, Identity: abi.IdentityHost}, &fsm.Identity{ID: abi.IdentityHost, Labels: policy.NewLabels(labels...)}
}

// addHost gives the node itself policy tables, if a policy selects it.
func (b *builder) addHost(n *fsm.Node) {
	e, id := b.env.hostOf(n)
	if b.wanted != nil && !b.wanted(e, id) || n.Enforcement == fsm.EnforceNever || !b.env.selectsAny(id.Labels) {
		return
	}
	b.host = &endpoint{Endpoint: e, identity: id}
	b.host.subjects[policy.Egress] = b.subject(policy.Egress, id, nil)
	b.host.subjects[policy.Ingress] = b.subject(policy.Ingress, id, nil)
}

func (e env) selectsAny(labels policy.Labels) bool {
	for _, p := range e.policies {
		if selectsAny(p.Policy, labels) {
			return true
		}
	}
	return false
}

// addHost gives the node itself policy tables. It gets a row only while a policy selects
// it.
func (x *live) addHost(n *fsm.Node) {
	e, id := x.env.hostOf(n)
	l := &localEndpoint{Endpoint: e}
	l.subjects[policy.Egress] = x.subject(subjectKey{policy.Egress, uint64(id.ID)}, id, nil)
	l.subjects[policy.Ingress] = x.subject(subjectKey{policy.Ingress, uint64(id.ID)}, id, nil)
	for _, s := range l.subjects {
		s.users[l] = struct{}{}
	}
	x.locals[e.Ref] = l
	x.dirtyLocals[l] = struct{}{}
}

// isSelected reports whether any policy selects the endpoint.
func (l *localEndpoint) isSelected() bool { return len(l.subjects[policy.Ingress].revisions) > 0 }

package states

import (
	"context"
	"net/netip"
	"slices"
	"strings"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/recorded"
	"github.com/varve-net/varve/internal/kit/past"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/verdict"
	"github.com/varve-net/varve/verdict/finding"
)

// The log has what is known of a CNI as settings. This file finds the unknown facts that an answer touches (ADR 149).

// reading is one direction of an answer, as a CNI would judge it.
type reading struct {
	*recorded.CNIProfile
	view      fsm.View
	answer    *verdict.Answer
	direction policy.Direction
	side      *verdict.Side
	peer      verdict.Party
}

func readingsOf(view fsm.View, d *recorded.CNIProfile, a *verdict.Answer) []reading {
	return []reading{{d, view, a, policy.Egress, &a.Egress, a.To}, {d, view, a, policy.Ingress, &a.Ingress, a.From}}
}

// policies returns those that have decided the side.
func (r reading) policies() (all []*fsm.Policy) {
	var refs []policy.Ref
	for _, i := range r.side.Isolated {
		refs = append(refs, i.Policy)
	}
	for _, rule := range r.side.Rules {
		refs = append(refs, rule.Policy)
	}
	for _, ref := range slices.Compact(refs) {
		if p, ok := r.view.Policy(ref); ok {
			all = append(all, p)
		}
	}
	return all
}

// node returns the peer if that is a node.
func (r reading) node() *fsm.Node {
	if n, ok := r.view.NodeWithAddress(r.peer.Addr); ok && r.peer.Endpoint == nil {
		return n
	}
	return r.peer.Node
}

// gap returns a gap if the CNI may decide the side otherwise.
func (r reading) gap() []finding.Gap {
	if r.side.ByName && !r.side.Allowed {
		return []finding.Gap{{Kind: finding.UnseenDNS}}
	}
	node, server := r.node(), r.answer.To.Endpoint
	fromNode := r.direction == policy.Ingress && node != nil && server != nil
	if fromNode && r.JudgesOwnNode && server.Node == node.Name {
		return []finding.Gap{{Kind: finding.UnreadSettings, Name: r.Name, Detail: "with allow-localhost=policy, it judges a pod's own node"}}
	}
	for _, p := range r.policies() {
		if r.Minor > 0 && r.Minor < selectsNamespacesSince && r.selectsNamespaces(p.Policy) {
			return []finding.Gap{{Kind: finding.UnreadSettings, Name: r.Name, Detail: "before 1.16, it may not select by a namespace's labels"}}
		}
		if kind := r.differenceIn(p.Policy, fromNode); kind != "" {
			return []finding.Gap{{Kind: kind, Policy: p.Policy.Ref.String(), Subject: r.peer.String()}}
		}
	}
	return nil
}

// The versions of Cilium since which it reads a CiliumNetworkPolicy as varve does, and leaves out the labels of StatefulSets.
const (
	selectsNamespacesSince = 16
	leavesOutPodNameSince  = 15
)

// selectsNamespaces reports whether a CiliumNetworkPolicy selects a peer by the labels of its namespace.
func (r reading) selectsNamespaces(p *policy.Policy) bool {
	return p.Ref.Kind == policy.KindCiliumNetworkPolicy && r.hasPeer(p, func(peer policy.Peer) bool {
		return peer.Selector != nil && slices.ContainsFunc(peer.Selector.PB().GetRequirements(), func(x *eventpb.Requirement) bool {
			return strings.Contains(x.Key, "io.cilium.k8s.namespace.labels.")
		})
	})
}

// hostPod returns a finding if a rule seems to select a pod in the host's network, and the CNI does not.
func (r reading) hostPod() []finding.Finding {
	node := r.node()
	if node == nil || r.side.Allowed || r.SelectsHostPods != recorded.No {
		return nil
	}
	for _, p := range r.policies() {
		if r.hasPeer(p.Policy, func(peer policy.Peer) bool { return r.selectsHost(peer.Selector, node) }) {
			return finding.Of(finding.HostPod{Policy: p.Policy.Ref.String(), CNI: r.Name})
		}
	}
	return nil
}

// meant returns the policies that decide the side. After a denial, the others of the subject's namespace follow.
func (r reading) meant() []*fsm.Policy {
	all := r.policies()
	subject := r.subject().Endpoint
	if subject == nil || r.side.Allowed || r.Name != recorded.Cilium {
		return all
	}
	for p := range r.view.Policies() {
		if p.Policy.Ref.Namespace == subject.Ref.Namespace {
			all = append(all, p)
		}
	}
	return all
}

// differenceIn returns the kind of the gap about a NetworkPolicy, or "".
func (r reading) differenceIn(p *policy.Policy, fromNode bool) finding.Kind[finding.Gap] {
	node := r.node()
	hasPorts := slices.Contains([]uint8{policy.ProtoTCP, policy.ProtoUDP, policy.ProtoSCTP}, r.answer.Protocol)
	isNarrowBlock := func(peer policy.Peer) bool { return peer.CIDR.Bits() > 0 || len(peer.Except) > 0 }
	switch {
	case p.Ref.Kind != policy.KindNetworkPolicy:
	case fromNode && r.HidesNodes == recorded.Yes && r.hasPeer(p, isNarrowBlock):
		return finding.DifferInTunnels
	case r.side.Allowed:
	case !hasPorts && r.DeniesOtherProtocols == recorded.Unknown:
		return finding.DifferInProtocols
	case r.peer.Endpoint != nil && r.BlocksMatchPods == recorded.Unknown:
		if r.hasBlockFor(p, r.peer.Endpoint.IPv4, r.peer.Endpoint.IPv6) {
			return finding.DifferInBlocks
		}
	case node == nil:
	case r.BlocksMatchNodes == recorded.Unknown && r.hasBlockFor(p, node.Addresses...):
		return finding.DifferInBlocks
	case r.SelectsHostPods == recorded.Unknown && r.hasPeer(p, func(peer policy.Peer) bool { return r.selectsHost(peer.Selector, node) }):
		return finding.DifferInHostPods
	}
	return ""
}

// hasPeer reports whether a rule for the answer's port has such a peer.
func (r reading) hasPeer(p *policy.Policy, matches func(policy.Peer) bool) bool {
	hasPort := func(port policy.Port) bool {
		inRange := port.First <= r.answer.Port && r.answer.Port <= port.Last
		return port.Protocol == r.answer.Protocol && (port.Name != "" || inRange)
	}
	return slices.ContainsFunc(p.Specs, func(s policy.Spec) bool {
		return slices.ContainsFunc(s.Rules, func(rule policy.Rule) bool {
			forPort := rule.AllPorts || slices.ContainsFunc(rule.Ports, hasPort)
			return rule.Section.Direction() == r.direction && forPort && slices.ContainsFunc(rule.Peers, matches)
		})
	})
}

func (r reading) hasBlockFor(p *policy.Policy, addrs ...netip.Addr) bool {
	return r.hasPeer(p, func(peer policy.Peer) bool {
		return slices.ContainsFunc(addrs, func(addr netip.Addr) bool {
			return peer.CIDR.Contains(addr) && !slices.ContainsFunc(peer.Except, func(except netip.Prefix) bool { return except.Contains(addr) })
		})
	})
}

// hostNamespaces stand for all nodes, with OVN-Kubernetes and OpenShift SDN.
var hostNamespaces = []string{"openshift-host-network", "ovn-host-network"}

// selectsHost reports whether a selector, which may be nil, matches a pod in a node's network.
func (r reading) selectsHost(s *policy.Selector, node *fsm.Node) bool {
	matches := func(namespace string, labels map[string]string, account string) bool {
		ns, ok := r.view.Namespace(namespace)
		return ok && s != nil && s.Matches(policy.EndpointLabels(r.view.Cluster(), namespace, ns.Labels, labels, account))
	}
	host := recorded.HostValue(node.Name)
	for w := range r.view.Workloads() {
		if w.Labels[recorded.HostLabel] == host && matches(w.Ref.Namespace, w.Labels, w.ServiceAccount) {
			return true
		}
	}
	return slices.ContainsFunc(hostNamespaces, func(namespace string) bool { return matches(namespace, nil, "default") })
}

// ignoredLabel returns a finding if a deciding policy selects by a label that Cilium leaves out of identities.
// That is a gap unless Cilium is known to run.
func (r reading) ignoredLabel() []finding.Finding {
	filter, err := r.LabelFilter()
	isOld := r.Minor > 0 && r.Minor < leavesOutPodNameSince
	for _, p := range r.meant() {
		ofCilium := p.Policy.Ref.Kind == policy.KindCiliumNetworkPolicy || p.Policy.Ref.Kind == policy.KindCiliumClusterwideNetworkPolicy
		matters := r.Name == recorded.Cilium || (r.Name == "" && ofCilium)
		if !matters || err != nil {
			continue
		}
		for _, key := range r.selectedKeys(p) {
			switch {
			case filter.Keeps(key):
			case r.Name != recorded.Cilium || isOld:
				return finding.Of(finding.Gap{Kind: finding.DifferInLabels, Policy: p.Policy.Ref.String(), Detail: key})
			default:
				return finding.Of(finding.IgnoredLabel{Policy: p.Policy.Ref.String(), Label: key})
			}
		}
	}
	return nil
}

// selectedKeys returns the pods' labels by which a policy selects its subject, and the peers for the answer's port.
func (r reading) selectedKeys(p *fsm.Policy) (keys []string) {
	add := func(s *eventpb.Selector) {
		for _, requirement := range s.GetRequirements() {
			source, key, _ := strings.Cut(requirement.Key, ":")
			ofPod := source == policy.SourceK8s || source == policy.SourceAny
			if ofPod && !strings.HasPrefix(key, "in.varve.net/") {
				keys = append(keys, key)
			}
		}
	}
	for _, spec := range p.Set.Specs {
		if !spec.SelectsNodes {
			add(spec.Subject)
		}
	}
	r.hasPeer(p.Policy, func(peer policy.Peer) bool {
		if peer.Selector != nil {
			add(peer.Selector.PB())
		}
		return false
	})
	return keys
}

// CNIProfileOf returns what a recorder knew of its cluster's CNI in a state; nil if the log has never had a profile.
func CNIProfileOf(ctx context.Context, p *past.Past, view fsm.View) *recorded.CNIProfile {
	at := view.StreamRevision("note/" + recorded.NoteCNIProfile)
	if at == 0 {
		return nil
	}
	d := new(recorded.CNIProfile)
	noteAt(ctx, p, at, d)
	return d
}

// UnknownOfCNI names what a recorder does not know about the cluster's CNI, whichever the connection is.
func UnknownOfCNI(ctx context.Context, p *past.Past, view fsm.View) (all []string) {
	d := CNIProfileOf(ctx, p, view)
	if d == nil || d.Enforces == recorded.No {
		return nil
	}
	if d.Unread != "" {
		all = append(all, "the settings of "+d.Name+": "+d.Unread)
	}
	if d.Name == recorded.Cilium {
		all = append(all, otherReadings(view, d)...)
	}
	facts := []recorded.Fact{d.BlocksMatchPods, d.BlocksMatchNodes, d.SelectsHostPods, d.DeniesOtherProtocols, d.HidesLocalClients}
	if d.Name != recorded.Cilium || slices.Contains(facts, recorded.Unknown) {
		all = append(all, "what this CNI does with ipBlocks, nodes, clients outside and other protocols; `varve audit why` checks one connection")
	}
	return all
}

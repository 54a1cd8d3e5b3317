// Package policy is the model of network policy: what a user may write, what it
// means, and which labels a selector selects.
//
// A policy has two forms: the explicit one that the log stores (eventpb.PolicySet), and the
// immutable types below, into which Compile turns it. Parse makes both from a user's YAML or
// JSON, and refuses what it does not support, with file, line, field and remedy. When the
// policy is in the log, each node compiles it again, because an event in the log can come
// from anybody. Nothing here reads a clock, a file or a socket.
//
// This parses a manifest, and shows what its first policy selects:
//
//	policies, _, err := policy.Parse("web.yaml", manifest, policy.Options{})
//	p := policies[0]
//	fmt.Println(p.Ref, "selects", p.Specs[0].Subject)
package policy

import (
	"net/netip"

	"github.com/varve-net/varve/log/eventpb"
)

// Kind is the kind of object that the policy came from.
type Kind = eventpb.PolicyKind

// Ref names a policy. Cluster-wide kinds have no namespace.
type Ref struct {
	Kind      Kind
	Namespace string
	Name      string
}

// Policy is a compiled, immutable policy. It has either Specs or a CIDRGroup.
type Policy struct {
	Ref        Ref
	Set        *eventpb.PolicySet // the form that the log stores; read only
	Specs      []Spec
	CIDRGroup  *CIDRGroup
	unresolved *Policy // the original policy, if Resolve has made this one
}

// Spec is one selector of subjects, with its rules.
type Spec struct {
	Subject     Selector
	Nodes       bool    // Subject selects nodes, not endpoints
	DefaultDeny [2]bool // indexed by Direction
	Audit       bool    // packets that only this spec would drop pass, and are reported
	Log         string  // a tag for its verdicts; "" for none
	Rules       []Rule  // in the order ingress, egress, ingressDeny, egressDeny
	Tier        Tier
	Priority    int // within an Admin or Baseline tier; the lowest is tried first
}

// Selects reports whether the spec applies to an endpoint or node with these labels. A node
// has the label reserved:host.
func (s *Spec) Selects(labels Labels) bool {
	_, node := labels.Get(SourceReserved, string(EntityHost))
	return s.Nodes == node && s.Subject.Matches(labels)
}

// Direction says whether a rule is about packets to or from the subject. The numbers are
// those of abi.Direction.
type Direction uint8

// Directions.
const (
	Egress  Direction = 0
	Ingress Direction = 1
)

// Section is the list of a spec that a rule belongs to. It also says what the rule does.
type Section uint8

// Sections, named as users write them.
const (
	SectionIngress Section = iota + 1
	SectionEgress
	SectionIngressDeny
	SectionEgressDeny
	// A spec with a [Tier] has only the lists ingress and egress. Its rules with the action Accept have
	// SectionIngress or SectionEgress, and the others have these.
	SectionIngressActionDeny
	SectionEgressActionDeny
	SectionIngressActionPass
	SectionEgressActionPass
)

// Rule allows or denies connections with one of its peers at one of its ports.
type Rule struct {
	Section Section
	Index   int    // position in its section, as the user wrote it
	Name    string // only in a [Tier], and optional there
	// AnyPeer means every peer, known or not. Otherwise Peers counts; if it is empty, the
	// rule selects nobody.
	AnyPeer bool
	Peers   []Peer
	// Unexpanded, if not 0, says that [Policy.Resolve] has left the groups and services among Peers as they are, because the
	// policy would get at least so many peers from them. No table may be made from such a rule.
	Unexpanded int
	// AllPorts means every protocol and port. Otherwise Ports counts; if it is empty, the
	// rule matches nothing.
	AllPorts bool
	Ports    []Port
}

// Peer is one item of a rule's peers. Exactly one of Selector, CIDR, Entity, FQDN, Group,
// Service, CIDRGroups, Nodes and NodeRanges is set. Two peers that select in the same way have the same Key.
type Peer struct {
	Selector *Selector
	CIDR     netip.Prefix
	Except   []netip.Prefix // within CIDR, sorted
	Entity   Entity
	// FQDN selects the addresses that the subject itself has learned by asking for a DNS
	// name, and no others.
	FQDN FQDNSelector
	// Group selects machines that a provider knows. It selects nobody until Resolve
	// replaces it by addresses.
	Group *Group
	// Service selects the backends of services. It selects nobody until Resolve replaces
	// it.
	Service *Services
	// CIDRGroups selects groups of ranges. It selects nobody until Resolve replaces it by
	// ranges.
	CIDRGroups *CIDRGroups
	// Nodes selects the addresses of this cluster's nodes, by the result of [NodeLabels].
	Nodes *Selector
	// NodeRanges selects some addresses of this cluster's nodes. Only [Policy.With] adds such a peer.
	NodeRanges *NodeRanges
	// Inside says that CIDR also matches the addresses of workloads and nodes. Then there is no Except.
	Inside bool
}

// Entity is a reserved group of peers. The names are those of Cilium.
type Entity string

// Port is a range of ports of one protocol, or a named port.
type Port struct {
	Protocol uint8  // IP protocol number; for 1 and 58, the port is the ICMP type
	First    uint16 // 0 to 65535 means every port
	Last     uint16
	Name     string // if set, a named port of the destination, in lower case
	// DNS, if set, allows only DNS questions, and only for some names. Only a single port
	// of an egress allow rule can have it.
	DNS *DNSRules
	// L7, if set, allows only some requests, or TLS to some servers. Only TCP ports of
	// allow rules can have it.
	L7 *L7Rules
}

// DNSRules has the names that may be asked for. If it is empty, no name may.
type DNSRules struct {
	Names []FQDNSelector // sorted by their text, without duplicates
}

// Group selects machines outside of the cluster. The provider is AWS or, if File is set, a
// file.
type Group struct {
	File string // name of the group in the file; then the other fields are empty

	Labels             []GroupLabel // a machine must have all of them; sorted by key
	SecurityGroupIDs   []string     // a machine must have one of them; sorted
	SecurityGroupNames []string     // the same, by name
	Region             string
	VPCNames           []string // its VPC must have one of these names; sorted
	SubnetNames        []string // the same for its subnet
}

// GroupLabel is a label of a machine.
type GroupLabel struct{ Key, Value string }

// Label is a security label, such as k8s:app=web.
type Label struct {
	Source string
	Key    string
	Value  string
}

// Labels is a set of labels, sorted by source, key and value, without duplicates. Do not
// change it.
type Labels []Label

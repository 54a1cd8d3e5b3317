// Package cilium knows where Cilium gives a policy another meaning than varve (ADR 178). For each such difference, it rewrites the
// policy into one with which varve would pass the packets that Cilium passes. It only computes.
package cilium

import (
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/recorded"
	"github.com/varve-net/varve/policy"
)

// Cluster is an installation of Cilium.
type Cluster struct {
	*recorded.CNIProfile
	// View has its pods, Services and CIDR groups.
	View      fsm.View
	DualStack bool
	// Written has the manifests of policies as their authors wrote them. For other policies, the stored manifest counts.
	Written map[policy.Ref][]byte
}

// Difference is a row of the table in docs/reference/cilium.md.
type Difference struct {
	Name string
	// Effect says what Cilium does, as the rest of a sentence that begins with "it".
	Effect string
	// NeedsCluster says why files may not show whether it matters; "" if they do.
	NeedsCluster string

	// isRecorded says that a recorder allows for it already, by its labels of pods or by [recorded.CNIProfile.MayIgnore].
	isRecorded bool
	// isIn reports whether a known version has the difference. nil: all have it.
	isIn func(*recorded.CNIProfile) bool
	// read returns its argument if Cilium reads that as varve does, and nil if Cilium ignores it.
	read func(*Cluster, *policy.Policy) *policy.Policy
}

// The differences that no policy can express.
var (
	OpenOnNodes = Difference{Name: "open-on-nodes", Effect: "applies a policy for nodes to pings between nodes, to DHCP and to the tunnel"}
	NodePort    = Difference{Name: "node-port", Effect: "loses the address of a client outside if its backend is on another node"}
)

// Differences returns the differences that a policy can express. Those that read the manifest again come first.
func Differences() []Difference {
	return []Difference{
		{Name: "unlisted-section", Effect: "also enforces the rules of a direction that policyTypes lacks", read: withAllSections},
		{Name: "deny-services", Effect: "ignores toServices in a deny rule", read: denyWithoutServices},
		{Name: "range-from-0", Effect: "allows all ports for port 0 with an endPort", read: rangeFromZero},
		{Name: "range-from-name", Effect: "has another range for a named port with an endPort", read: rangeFromName},
		{Name: "refused", Effect: "refuses the whole policy, since a setting that it needs is off", read: refused, isRecorded: true},
		{
			Name: "ignored-labels", Effect: "ignores a label that the policy selects by",
			NeedsCluster: "controllers add such labels to pods", read: withoutIgnoredLabels, isRecorded: true,
		},
		{Name: "negative-selector", Effect: "also matches nodes or the world with a selector of endpoints", read: eachRule(matchReserved)},
		{Name: "negative-group-selector", Effect: "matches every peer with this cidrGroupSelector", read: eachRule(matchBeyondGroups)},
		{Name: "whole-range-group", Effect: "matches nothing with a /0 in a CIDR group, in dual stack", read: withoutWholeRanges},
		{Name: "icmp-type-0", Effect: "matches all ICMP types with type 0", read: eachRule(matchAllTypes)},
		{
			Name: "egress-port-name", Effect: "has one number for a named port in egress, or none if pods differ (before 1.20)",
			isIn: func(d *recorded.CNIProfile) bool { return d.Minor < namesPortsByPeerSince }, read: eachRule(numberEgressPorts),
		},
		{
			Name: "missing-service", Effect: "opens the ports to every peer if toServices finds no backend (before 1.18.18, 1.19.11 and 1.20.6)",
			NeedsCluster: "the cluster may have a Service that the files lack", isIn: opensMissingServices, read: eachRule(openForMissingService),
		},
		{
			Name: "ingress-ip-block", Effect: "also admits the pods of the namespace with an ipBlock (in some versions before 1.19.5)",
			isIn: widensBlocks, read: eachRule(admitNamespace),
		},
	}
}

// IsIn says whether an installation has the difference. It is [recorded.Unknown] if that depends on a version which is not known.
func (d Difference) IsIn(profile *recorded.CNIProfile) recorded.Fact {
	switch {
	case d.isIn == nil:
		return recorded.Yes
	case profile.Minor == 0:
		return recorded.Unknown
	case d.isIn(profile):
		return recorded.Yes
	}
	return recorded.No
}

// Read returns the policies with the difference, and those of the given ones that it changes. They must not be resolved; see
// [AsWritten].
func (d Difference) Read(c *Cluster, policies []*policy.Policy) (read, changed []*policy.Policy) {
	if d.IsIn(c.CNIProfile) == recorded.No {
		return policies, nil
	}
	for _, p := range policies {
		next := d.read(c, p)
		if next != p {
			changed = append(changed, p)
		}
		if next != nil {
			read = append(read, next)
		}
	}
	return read, changed
}

// namesPortsByPeerSince is the minor version since which Cilium looks a named port up at each peer.
const namesPortsByPeerSince = 20

// opensMissingServices is true for the versions whose source is not known to have the fix.
func opensMissingServices(d *recorded.CNIProfile) bool {
	const firstWithoutFault = 21
	fixedIn, isKnown := map[int]int{18: 18, 19: 11, 20: 6}[d.Minor]
	if isKnown {
		return d.Patch < fixedIn
	}
	return d.Minor < firstWithoutFault
}

// widensBlocks is true where policy-default-local-cluster gives an ipBlock a selector of pods.
func widensBlocks(d *recorded.CNIProfile) bool {
	const optional, byDefault, fixedIn = 18, 19, 5
	if d.Minor == optional {
		return d.PeersAreLocal
	}
	return d.Minor == byDefault && d.Patch < fixedIn
}

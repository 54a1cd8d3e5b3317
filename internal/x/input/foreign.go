package input

import (
	"slices"
	"strings"
)

// IgnoredKinds are kinds of objects that ask the network for something that varve does not do.
type IgnoredKinds struct {
	Group  string
	Kinds  []string
	Remedy string // what happens instead, and what the user can do
}

// networks is the one list of what belongs to other networks. Commands refuse each object in a domain, and the
// follower of Kubernetes reports the objects of the ignored kinds.
var networks = []struct {
	owner   string
	domain  string // an API group, with the groups below it; "" if the group also has harmless kinds
	ignored []IgnoredKinds
}{
	{"Calico", "projectcalico.org", []IgnoredKinds{
		{"crd.projectcalico.org", []string{"NetworkPolicy", "GlobalNetworkPolicy", "HostEndpoint"}, remedyPolicy},
		{"crd.projectcalico.org", []string{"IPPool"}, remedyPodPool},
		{"crd.projectcalico.org", []string{"BGPPeer", "BGPConfiguration"}, remedyAnnounce},
		{"projectcalico.org", []string{"NetworkPolicy", "GlobalNetworkPolicy"}, remedyPolicy},
	}},
	{"Antrea", "antrea.io", []IgnoredKinds{
		{"crd.antrea.io", []string{"NetworkPolicy", "ClusterNetworkPolicy"}, remedyPolicy},
		{"crd.antrea.io", []string{"Egress"}, remedyEgress},
		{"crd.antrea.io", []string{"ExternalIPPool", "BGPPolicy"}, remedyAnnounce},
	}},
	{"OVN-Kubernetes", "k8s.ovn.org", []IgnoredKinds{
		{"k8s.ovn.org", []string{"EgressFirewall"}, remedyPolicy},
		{"k8s.ovn.org", []string{"EgressIP"}, remedyEgress},
	}},
	{"Kube-OVN", "kubeovn.io", []IgnoredKinds{{"kubeovn.io", []string{"SecurityGroup"}, remedyPolicy}}},
	{"GKE", "", []IgnoredKinds{{"networking.gke.io", []string{"FQDNNetworkPolicy"}, remedyPolicy}}},
	{"Amazon's VPC CNI", "networking.k8s.aws", []IgnoredKinds{
		{"networking.k8s.aws", []string{"ApplicationNetworkPolicy", "ClusterNetworkPolicy"}, remedyPolicy},
	}},
	{"Amazon's VPC CNI", "vpcresources.k8s.aws", []IgnoredKinds{{"vpcresources.k8s.aws", []string{"SecurityGroupPolicy"}, remedyPolicy}}},
	{"Cilium", "", []IgnoredKinds{
		{"cilium.io", []string{"CiliumEgressGatewayPolicy"}, remedyEgress},
		{"cilium.io", []string{"CiliumLocalRedirectPolicy"}, "nothing is redirected; use a Service with internalTrafficPolicy: Local"},
		{"cilium.io", []string{"CiliumEnvoyConfig", "CiliumClusterwideEnvoyConfig"},
			"no traffic passes Envoy; run a proxy or a gateway as a workload"},
		{"cilium.io", []string{"CiliumPodIPPool"}, remedyPodPool},
		{"cilium.io", []string{"CiliumBGPPeeringPolicy"}, "no session is made; " + remedyPeering},
	}},
	{"OpenShift SDN", "network.openshift.io", nil},
	{"Istio", "security.istio.io", nil},
	{"Linkerd", "policy.linkerd.io", nil},
}

const (
	remedyPolicy = "none of its rules holds; " +
		"write them as a NetworkPolicy, ClusterNetworkPolicy, CiliumNetworkPolicy or CiliumClusterwideNetworkPolicy"
	remedyEgress   = "packets leave from the pod's own node; allow the addresses of all nodes at the destination, or use a NAT gateway"
	remedyPodPool  = "pods get their addresses as ipam.mode says; set the ranges there"
	remedyAnnounce = "no address is given out or announced; " +
		"write it as CiliumLoadBalancerIPPool, CiliumL2AnnouncementPolicy or CiliumBGPClusterConfig"
	remedyPeering = "write it as CiliumBGPClusterConfig, CiliumBGPPeerConfig and CiliumBGPAdvertisement"
)

// Ignored returns the kinds that varve looks for in a cluster of Kubernetes. The chart lets varve list exactly these.
func Ignored() (all []IgnoredKinds) {
	for _, n := range networks {
		all = append(all, n.ignored...)
	}
	return all
}

// ForeignPolicies returns the kinds that allow, deny or redirect traffic in a cluster with another CNI.
func ForeignPolicies() []IgnoredKinds {
	return append(slices.DeleteFunc(Ignored(), func(k IgnoredKinds) bool { return k.Remedy != remedyPolicy }),
		IgnoredKinds{Group: "k8s.ovn.org", Kinds: []string{"UserDefinedNetwork", "ClusterUserDefinedNetwork"}},
		IgnoredKinds{Group: "network.openshift.io", Kinds: []string{"EgressNetworkPolicy"}},
		IgnoredKinds{Group: "cilium.io", Kinds: []string{"CiliumLocalRedirectPolicy"}})
}

// ownerOf returns the other network to which a whole API group belongs, or "".
func ownerOf(group string) string {
	for _, n := range networks {
		if n.domain != "" && (group == n.domain || strings.HasSuffix(group, "."+n.domain)) {
			return n.owner
		}
	}
	return ""
}

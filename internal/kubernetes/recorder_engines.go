package kubernetes

import (
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/varve-net/varve/fsm/recorded"
	"github.com/varve-net/varve/policy"
)

// engine is what is known of a program that connects pods or enforces policies. docs/reference/cnis.md has a table of these.
type engine struct {
	name string
	// daemons are the names of its DaemonSets, and image is a part of its image's name. One DaemonSet may have several engines.
	daemons, image string
	// enforces says whether it enforces NetworkPolicies. The argument onlyWith must be there for that, and notWith must not.
	enforces          recorded.Fact
	onlyWith, notWith string
	// version matches the minor version in the name of its image.
	version *regexp.Regexp
	// reads has the further kinds that it is known to enforce. It ignores the others, except those of mayRead.
	reads   []kindSupport
	mayRead []policy.Kind
	source  string // of these facts
}

// kindSupport says that an engine enforces a kind in some minor versions. Without first, it does in all.
type kindSupport struct {
	kind        policy.Kind
	first, last int
}

const (
	calico  = "Calico"
	flannel = "flannel"
	amazon  = "Amazon's VPC CNI"
	k3s     = "k3s"
)

var (
	ciliumKinds = []policy.Kind{policy.KindCiliumNetworkPolicy, policy.KindCiliumClusterwideNetworkPolicy}
	tierKinds   = []policy.Kind{policy.KindAdminNetworkPolicy, policy.KindBaselineAdminNetworkPolicy, policy.KindClusterNetworkPolicy}
	// furtherKinds are all but NetworkPolicy.
	furtherKinds = slices.Concat(ciliumKinds, tierKinds)
)

func inAllVersions(kinds ...policy.Kind) (all []kindSupport) {
	for _, k := range kinds {
		all = append(all, kindSupport{kind: k})
	}
	return all
}

// noSource is the source of an engine whose sources were not read.
const noSource = "not checked"

// engines returns all that the recorder knows.
func engines() []engine {
	return []engine{
		{
			name: recorded.Cilium, daemons: "cilium anetd", image: "cilium/cilium:", enforces: recorded.Yes,
			reads:   inAllVersions(policy.KindCiliumNetworkPolicy, policy.KindCiliumClusterwideNetworkPolicy, policy.KindClusterNetworkPolicy),
			source:  "cilium/cilium `pkg/policy`; its settings change this, see below",
		},
		{
			name: calico, daemons: "calico-node canal rke2-canal", image: "calico/node", enforces: recorded.Yes,
			version: regexp.MustCompile(`calico[^ :]*:v3\.(\d+)`),
			reads: []kindSupport{
				{policy.KindAdminNetworkPolicy, 29, 31},
				{policy.KindBaselineAdminNetworkPolicy, 30, 31},
				{policy.KindClusterNetworkPolicy, 32, math.MaxInt},
			},
			source: "projectcalico/calico `libcalico-go/lib/backend`",
		},
		{
			name: amazon, daemons: "aws-node", image: "amazon-k8s-cni:", enforces: recorded.Yes, onlyWith: "--enable-network-policy=true",
			source: "aws/amazon-vpc-cni-k8s `README.md`",
		},
		{
			name: "Azure NPM", daemons: "azure-npm", image: "azure-npm", enforces: recorded.Yes,
			source: "Azure/azure-container-networking `npm`, its ClusterRole",
		},
		{
			name: "kube-router", daemons: "kube-router", image: "kube-router", enforces: recorded.Yes, notWith: "--run-firewall=false",
			source: "cloudnativelabs/kube-router `pkg/cmd`",
		},
		{name: k3s, enforces: recorded.Yes, notWith: "--disable-network-policy", source: "k3s-io/k3s `pkg/agent/netpol`"},
		{
			name: flannel, daemons: "kube-flannel kube-flannel-ds", image: "/flannel:", enforces: recorded.No,
			source: "flannel-io/flannel, its guide to network policies",
		},
		{name: "varve", daemons: "varve", image: "/varve:", enforces: recorded.Yes, reads: inAllVersions(furtherKinds...), source: "this manual"},
		// These exist to enforce NetworkPolicies, and have switches for the tiers that the recorder does not read.
		{
			name: "kube-network-policies", daemons: "kube-network-policies", image: "kube-network-policies",
			enforces: recorded.Yes, mayRead: tierKinds, source: noSource,
		},
		{name: "Antrea", daemons: "antrea-agent", image: "antrea-agent", enforces: recorded.Yes, mayRead: tierKinds, source: noSource},
		{name: "OVN-Kubernetes", daemons: "ovnkube-node", image: "ovn-kubernetes", enforces: recorded.Yes, mayRead: tierKinds, source: noSource},
		// With these, a mode or the version decides.
		{name: "OpenShift SDN", daemons: "sdn", image: "openshift-sdn", mayRead: tierKinds, source: noSource},
		{name: "Kube-OVN", daemons: "kube-ovn-cni", image: "kubeovn/kube-ovn", mayRead: tierKinds, source: noSource},
		{name: "Weave Net", daemons: "weave-net", image: "weave-npc", mayRead: tierKinds, source: noSource},
		{name: "kindnet", daemons: "kindnet", image: "kindnetd", mayRead: tierKinds, source: noSource},
	}
}

// running is an engine that a cluster's objects show.
type running struct {
	engine
	shownBy           string
	daemon            string // "namespace/name"; "" if it has no DaemonSet
	args, images, env []string
}

// enforcement says whether it enforces NetworkPolicies as it is set up.
func (r running) enforcement() recorded.Fact {
	isNotOn := r.onlyWith != "" && !slices.Contains(r.args, r.onlyWith)
	isOff := r.notWith != "" && slices.Contains(r.args, r.notWith)
	switch {
	case isNotOn || isOff || r.enforces == recorded.No:
		return recorded.No
	case r.daemon == "" && r.daemons != "": // a removed CNI leaves its other objects
		return recorded.Unknown
	}
	return r.enforces
}

func (r running) mayEnforce() bool { return r.enforcement() != recorded.No }

// minor returns 0 if no image names a version.
func (r running) minor() (minor int) {
	if r.version == nil {
		return 0
	}
	if m := r.version.FindStringSubmatch(strings.Join(r.images, " ")); m != nil {
		minor, _ = strconv.Atoi(m[1]) // it has only digits
	}
	return minor
}

// support says whether it enforces one of furtherKinds.
func (r running) support(kind policy.Kind) recorded.Fact {
	i := slices.IndexFunc(r.reads, func(s kindSupport) bool { return s.kind == kind })
	switch minor := r.minor(); {
	case slices.Contains(r.mayRead, kind):
		return recorded.Unknown
	case i < 0:
		return recorded.No
	case r.reads[i].first == 0, r.reads[i].first <= minor && minor <= r.reads[i].last:
		return recorded.Yes
	case minor == 0:
		return recorded.Unknown
	}
	return recorded.No
}

// commonFact returns what all engines agree on, and else that it is unknown.
func commonFact(all []running, fact func(running) recorded.Fact) recorded.Fact {
	if slices.ContainsFunc(all, func(r running) bool { return fact(r) != fact(all[0]) }) {
		return recorded.Unknown
	}
	return fact(all[0])
}

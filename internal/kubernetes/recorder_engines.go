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
	// offBy is a variable, as "NAME=value", that switches it off.
	offBy string
	// onlyImage, if set, matches the images that are known to enforce. imageText describes those.
	onlyImage *regexp.Regexp
	imageText string
	// needsOwner says that it may apply no policy to a pod without owner references.
	needsOwner bool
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

// engines returns all that the recorder knows.
func engines() []engine {
	return []engine{
		{
			name: recorded.Cilium, daemons: "cilium anetd", image: "cilium/cilium:", enforces: recorded.Yes,
			reads:  inAllVersions(policy.KindCiliumNetworkPolicy, policy.KindCiliumClusterwideNetworkPolicy, policy.KindClusterNetworkPolicy),
			source: "cilium/cilium `pkg/policy`; its settings change this, see below",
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
			needsOwner: true, source: "aws/amazon-vpc-cni-k8s `README.md`; the EKS user guide on network policies",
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
		// These have switches for the tiers that the recorder does not read.
		{
			name: "kube-network-policies", daemons: "kube-network-policies", image: "kube-network-policies",
			enforces: recorded.Yes, mayRead: tierKinds,
			source: "kubernetes-sigs/kube-network-policies `cmd`. The image's variant or a flag decides on further kinds",
		},
		{
			name: "Antrea", daemons: "antrea-agent", image: "antrea-agent", enforces: recorded.Yes, mayRead: tierKinds,
			source: "antrea-io/antrea `cmd`, `pkg/features`. Further kinds need feature gates, which are off by default",
		},
		{
			name: "OVN-Kubernetes", daemons: "ovnkube-node", image: "ovn-kubernetes", enforces: recorded.Yes, mayRead: tierKinds,
			source: "ovn-kubernetes/ovn-kubernetes `go-controller/pkg`. Further kinds need `enable-admin-network-policy`",
		},
		{
			name: "kindnet", daemons: "kindnet", image: "kindnetd", enforces: recorded.Yes, notWith: "--network-policy=false", mayRead: tierKinds,
			onlyImage: regexp.MustCompile(`kindnetd:v(202407(19|[23])|20240[89]|20241|202[5-9]|20[3-9])|/kindnet:v[1-9]`),
			imageText: "`kindnetd` since v20240719, or `kindnet` since v1",
			source:    "kubernetes-sigs/kind `images/kindnetd`; kubernetes-sigs/kindnet `cmd`",
		},
		{
			name: "Weave Net", daemons: "weave-net", image: "weave-npc", enforces: recorded.Yes, offBy: "EXPECT_NPC=0",
			onlyImage: regexp.MustCompile(`weave-npc`), imageText: "`weave-npc`",
			source: "weaveworks/weave `prog/weave-npc`, `prog/weave-kube`",
		},
		// With these, an object decides that the recorder does not read.
		{name: "OpenShift SDN", daemons: "sdn", image: "openshift-sdn", source: "openshift/sdn `pkg/network/node`. Its plugin mode decides"},
		{
			name: "Kube-OVN", daemons: "kube-ovn-cni", image: "kubeovn/kube-ovn", mayRead: tierKinds,
			source: "kubeovn/kube-ovn `pkg/controller`. The flags `enable-np` and `enable-anp` of its controller decide",
		},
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
	isNotOn := r.onlyWith != "" && !r.hasFlag(r.onlyWith)
	isOff := r.hasFlag(r.notWith) || r.hasVariable(r.offBy)
	switch {
	case isNotOn || isOff || r.enforces == recorded.No:
		return recorded.No
	case r.daemon == "" && r.daemons != "": // a removed CNI leaves its other objects
		return recorded.Unknown
	case r.onlyImage != nil && !slices.ContainsFunc(r.images, r.onlyImage.MatchString):
		return recorded.Unknown
	}
	return r.enforces
}

// hasFlag is false for "". Go's package flag also takes one dash.
func (r running) hasFlag(flag string) bool {
	return flag != "" && (slices.Contains(r.args, flag) || slices.Contains(r.args, flag[1:]))
}

// hasVariable takes "NAME=value".
func (r running) hasVariable(variable string) bool {
	return slices.ContainsFunc(r.env, func(v string) bool { return strings.EqualFold(v, variable) })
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

package recorded

import (
	"net/netip"
	"regexp"
	"slices"
	"strings"
	"sync"
)

// NoteCNIProfile is the stream of the notes that have a [CNIProfile].
const NoteCNIProfile = "kubernetes/dialect"

// Fact is what a CNI does in a case that Kubernetes leaves to it.
type Fact string

// Facts.
const (
	Unknown Fact = ""
	Yes     Fact = "yes"
	No      Fact = "no"
)

// Cilium is the name of the only dialect with settings.
const Cilium = "Cilium"

// CNIProfile says how a cluster's CNI reads policies (ADR 149). The zero value is that of an unknown one.
type CNIProfile struct {
	Name string `json:"name,omitempty"`
	// Source is the object that shows the CNI, and Settings are those of its settings that change a fact.
	Source   string   `json:"source,omitempty"`
	Settings []string `json:"settings,omitempty"`
	// Unread says why its settings are not known.
	Unread string `json:"unread,omitempty"`

	// Daemons are its DaemonSets, as "namespace/name". It runs on the nodes that have their pods, or without Daemons on all.
	Daemons []string `json:"daemons,omitempty"`

	Enforces             Fact `json:"enforces,omitempty"`
	BlocksMatchPods      Fact `json:"blocksMatchPods,omitempty"`
	BlocksMatchNodes     Fact `json:"blocksMatchNodes,omitempty"`
	SelectsHostPods      Fact `json:"selectsHostPods,omitempty"`
	DeniesOtherProtocols Fact `json:"deniesOtherProtocols,omitempty"`
	// HidesNodes says that a node reaches the pods of other nodes with the address of its tunnel.
	HidesNodes Fact `json:"hidesNodes,omitempty"`
	// HidesLocalClients says that a client outside gets the node's address even if its backend is on that node.
	HidesLocalClients Fact `json:"hidesLocalClients,omitempty"`

	// kube-proxy gives a node's address to all clients of Services, or to those outside some ranges.
	MasqueradesAll     bool           `json:"masqueradesAll,omitempty"`
	MasqueradesOutside []netip.Prefix `json:"masqueradesOutside,omitempty"`
	// DNSCache is the address of NodeLocal DNSCache. Only the kubelet knows whether pods ask there.
	DNSCache netip.Addr `json:"dnsCache,omitzero"`

	// IgnoredKinds are kinds of policies that it does not enforce, and UnknownKinds those that it may not.
	IgnoredKinds []string `json:"ignoredKinds,omitempty"`
	UnknownKinds []string `json:"unknownKinds,omitempty"`
	// ClosesUnselected says that it may deny the connections of a pod that no policy selects.
	ClosesUnselected bool `json:"closesUnselected,omitempty"`
	// NeedsOwner says that it may apply no policy to a pod without an owner. Such pods then have [NoOwnerLabel].
	NeedsOwner bool `json:"needsOwner,omitempty"`
	// CalicoV3 says that Calico keeps its objects in the group projectcalico.org.
	CalicoV3 bool `json:"calicoV3,omitempty"`

	// These are for Cilium. Labels are its further patterns for the labels of an identity.
	Cluster        string   `json:"cluster,omitempty"`
	AlwaysIsolates bool     `json:"alwaysIsolates,omitempty"`
	OnlyAudits     bool     `json:"onlyAudits,omitempty"`
	NoHostFirewall bool     `json:"noHostFirewall,omitempty"`
	JudgesOwnNode  bool     `json:"judgesOwnNode,omitempty"`
	Labels         []string `json:"labels,omitempty"`
	// Disabled are those of [NodeSelectors], [L7Proxy] and [ICMPRules] that are off.
	Disabled []string `json:"disabled,omitempty"`
	// RoutesNatively says that it has no tunnel. Otherwise TunnelPort is the tunnel's UDP port; 0: that of VXLAN.
	RoutesNatively bool   `json:"routesNatively,omitempty"`
	TunnelPort     uint16 `json:"tunnelPort,omitempty"`
	// PeersAreLocal says that policy-default-local-cluster is set.
	PeersAreLocal bool `json:"peersAreLocal,omitempty"`
	// Minor and Patch are those of its version; 0 if its image names none.
	Minor int `json:"minor,omitempty"`
	Patch int `json:"patch,omitempty"`
}

// String returns the line of `varve status`.
func (d *CNIProfile) String() string {
	if d.Name == "" {
		return "the CNI is not known, so no denial is certain"
	}
	text := d.Name + " (" + d.Source + ")"
	if d.Enforces == No {
		text += " enforces no policy"
	}
	return strings.Join(append([]string{text}, d.Settings...), "; ")
}

// ciliumLabels are the default patterns of Cilium's pkg/labelsfilter. A "!" leaves a label out.
var ciliumLabels = strings.Fields(`io\.kubernetes\.pod\.namespace io\.cilium\.k8s\.namespace\.labels app\.kubernetes\.io
	io\.cilium\.k8s\.policy\.(cluster|serviceaccount) !io\.kubernetes !kubernetes\.io !.*beta\.kubernetes\.io !k8s\.io
	!statefulset\.kubernetes\.io/pod-name !apps\.kubernetes\.io/pod-index !batch\.kubernetes\.io/(job-completion-index|controller-uid)
	!pod-template-(generation|hash) !controller-(revision-hash|uid) !annotation.* !etcd_node !topology\.kubernetes\.io`)

// LabelFilter tells which labels of a pod Cilium makes a part of its identity.
type LabelFilter struct {
	including, excluding []*regexp.Regexp
	onlyIncluded         bool
}

// LabelFilter returns Cilium's filter. The error is about a pattern of Labels.
func (d *CNIProfile) LabelFilter() (LabelFilter, error) {
	if len(d.Labels) == 0 {
		return defaultLabelFilter()
	}
	return newLabelFilter(d.Labels)
}

// defaultLabelFilter saves compiling Cilium's patterns for each answer.
var defaultLabelFilter = sync.OnceValues(func() (LabelFilter, error) { return newLabelFilter(nil) })

func newLabelFilter(further []string) (LabelFilter, error) {
	var f LabelFilter
	for i, pattern := range slices.Concat(ciliumLabels, further) {
		source, rest, hasSource := strings.Cut(pattern, ":")
		if hasSource {
			pattern = rest
		}
		pattern, excludes := strings.CutPrefix(pattern, "!")
		expression, err := regexp.Compile("^(?:" + pattern + ")")
		if err != nil {
			return f, err
		}
		f.onlyIncluded = f.onlyIncluded || (!excludes && i >= len(ciliumLabels))
		switch {
		case hasSource && source != "" && source != "k8s":
		case excludes:
			f.excluding = append(f.excluding, expression)
		default:
			f.including = append(f.including, expression)
		}
	}
	return f, nil
}

// Keeps reports whether a label counts. Its longest inclusion must be longer than its shortest exclusion.
func (f LabelFilter) Keeps(key string) bool {
	included, excluded := 0, 0
	for _, pattern := range f.including {
		included = max(included, len(pattern.FindString(key)))
	}
	for _, pattern := range f.excluding {
		length := len(pattern.FindString(key))
		if length > 0 && (excluded == 0 || length < excluded) {
			excluded = length
		}
	}
	return included > excluded || (excluded == 0 && !f.onlyIncluded)
}

package servicespec

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/varve-net/varve/fsm/vip"
	"github.com/varve-net/varve/internal/x/input"
	"github.com/varve-net/varve/log/eventpb"
)

// edgeSpec is the specification of a pool, an L2 policy or an object of BGP.
type edgeSpec interface {
	// fill sets its field of the event. [vip.Check] checks the values later.
	fill(set *eventpb.EdgeSet, meta *Metadata, left *omissions) error
}

// VIPConfigFromKubernetes converts a pool, an L2 policy or an object of BGP, as JSON of the API server, to an event. It
// leaves out the parts that varve does not support, unless the rest would announce more or lose a protection; see [VIPConfigWarnings].
func VIPConfigFromKubernetes(data []byte) (*eventpb.EdgeSet, error) {
	return edgeFromKubernetes(data, new(omissions))
}

func edgeFromKubernetes(data []byte, left *omissions) (*eventpb.EdgeSet, error) {
	for doc, err := range input.Documents(data) {
		if err != nil {
			return nil, err
		}
		if len(doc.Objects) != 1 {
			break
		}
		set, problems, err := readEdge(doc.Objects[0], left)
		for _, p := range problems {
			p.Line = 0
			err = errors.Join(err, p)
		}
		if err != nil {
			return nil, err
		}
		set.FromKubernetes = true
		return set, nil
	}
	return nil, errors.New("want one object")
}

// readEdge converts an object. problems are about its form, err is about its values.
func readEdge(o input.Object, left *omissions) (set *eventpb.EdgeSet, problems []*input.Error, err error) {
	kind, ok := vip.FindKind(o.Kind)
	if !ok || kind.Name != o.Kind {
		return nil, []*input.Error{o.Refusal(supportedKinds)}, nil
	}
	if version, ours := strings.CutPrefix(o.APIVersion, "cilium.io/"); !ours || !slices.Contains(kind.Versions, version) {
		return nil, nil, vip.Errorf("apiVersion", "%.80q: write cilium.io/%s", o.APIVersion, kind.Versions[0])
	}
	var meta *Metadata
	var spec edgeSpec
	switch kind.Kind {
	case eventpb.EdgeKind_ADDRESS_POOL:
		meta, spec, problems = decodeEdge[poolSpec](o, left)
	case eventpb.EdgeKind_L2_POLICY:
		meta, spec, problems = decodeEdge[l2Spec](o, left)
	case eventpb.EdgeKind_BGP_CLUSTER:
		meta, spec, problems = decodeEdge[bgpClusterSpec](o, left)
	case eventpb.EdgeKind_BGP_PEER_CONFIG:
		meta, spec, problems = decodeEdge[bgpPeerSpec](o, left)
	case eventpb.EdgeKind_BGP_ADVERTISEMENT:
		meta, spec, problems = decodeEdge[bgpAdvertisementSpec](o, left)
	default:
		meta, spec, problems = decodeEdge[bgpOverrideSpec](o, left)
	}
	if len(problems) > 0 {
		return nil, problems, nil
	}
	set = &eventpb.EdgeSet{Ref: &eventpb.EdgeRef{Kind: kind.Kind, Name: meta.Name}, Labels: meta.Labels}
	if err := spec.fill(set, meta, left); err != nil {
		return nil, nil, err
	}
	return set, nil, left.inManifest(vip.Check(set))
}

func decodeEdge[S any](o input.Object, left *omissions) (*Metadata, *S, []*input.Error) {
	var object struct {
		APIVersion string   `yaml:"apiVersion"`
		Kind       string   `yaml:"kind"`
		Metadata   Metadata `yaml:"metadata"`
		Spec       S        `yaml:"spec"`
		Status     ignored  `yaml:"status"`
	}
	problems := left.decode(o, &object)
	return &object.Metadata, &object.Spec, problems
}

type labelSelector struct {
	MatchLabels      map[string]string `yaml:"matchLabels"`
	MatchExpressions []struct {
		Key      string   `yaml:"key"`
		Operator string   `yaml:"operator"`
		Values   []string `yaml:"values"`
	} `yaml:"matchExpressions"`
}

// event returns nil for an absent selector. An unknown operator stays unspecified, for [vip.Check] to refuse.
func (s *labelSelector) event() *eventpb.Selector {
	if s == nil {
		return nil
	}
	operators := map[string]eventpb.Requirement_Operator{
		"In": eventpb.Requirement_IN, "NotIn": eventpb.Requirement_NOT_IN,
		"Exists": eventpb.Requirement_EXISTS, "DoesNotExist": eventpb.Requirement_DOES_NOT_EXIST,
	}
	out := new(eventpb.Selector)
	for _, key := range slices.Sorted(maps.Keys(s.MatchLabels)) {
		out.Requirements = append(out.Requirements,
			&eventpb.Requirement{Key: key, Operator: eventpb.Requirement_IN, Values: []string{s.MatchLabels[key]}})
	}
	for _, e := range s.MatchExpressions {
		out.Requirements = append(out.Requirements, &eventpb.Requirement{Key: e.Key, Operator: operators[e.Operator], Values: e.Values})
	}
	return out
}

type poolBlock struct {
	CIDR  string `yaml:"cidr"`
	Start string `yaml:"start"`
	Stop  string `yaml:"stop"`
}

type poolSpec struct {
	Blocks            []poolBlock    `yaml:"blocks"`
	CIDRs             []poolBlock    `yaml:"cidrs"`             // the older name of blocks
	AllowFirstLastIPs any            `yaml:"allowFirstLastIPs"` // tools with YAML 1.1 turn No into false
	ServiceSelector   *labelSelector `yaml:"serviceSelector"`
	Disabled          bool           `yaml:"disabled"`
}

func (s *poolSpec) fill(set *eventpb.EdgeSet, _ *Metadata, left *omissions) error {
	switch {
	case len(s.CIDRs) == 0:
	case len(s.Blocks) > 0:
		left.warn("spec.cidrs", "outdated, and has no effect beside blocks; move its items there")
	case s.AllowFirstLastIPs == nil: // the versions of Cilium that had only cidrs kept these addresses free
		s.Blocks, s.AllowFirstLastIPs = s.CIDRs, false
		left.warn("spec.cidrs", "outdated, and read as blocks with allowFirstLastIPs: No; write that instead")
	default:
		s.Blocks = s.CIDRs
		left.warn("spec.cidrs", "outdated, and read as blocks; rename it")
	}
	set.Pool = &eventpb.AddressPool{ServiceSelector: s.ServiceSelector.event(), Disabled: s.Disabled}
	switch text := fmt.Sprint(s.AllowFirstLastIPs); strings.ToLower(text) {
	case "<nil>", "", "yes", "true":
	case "no", "false":
		set.Pool.SkipFirstLast = true
	default:
		return vip.Errorf("spec.allowFirstLastIPs", "%.80q: want Yes or No", text)
	}
	for _, b := range s.Blocks {
		set.Pool.Blocks = append(set.Pool.Blocks, &eventpb.AddressBlock{Cidr: b.CIDR, Start: b.Start, Stop: b.Stop})
	}
	return nil
}

type l2Spec struct {
	ServiceSelector *labelSelector `yaml:"serviceSelector"`
	NodeSelector    *labelSelector `yaml:"nodeSelector"`
	Interfaces      []string       `yaml:"interfaces"`
	LoadBalancerIPs bool           `yaml:"loadBalancerIPs"`
	ExternalIPs     bool           `yaml:"externalIPs"`
}

func (s *l2Spec) fill(set *eventpb.EdgeSet, _ *Metadata, _ *omissions) error {
	set.L2Policy = &eventpb.L2Policy{
		ServiceSelector: s.ServiceSelector.event(), NodeSelector: s.NodeSelector.event(),
		Interfaces: s.Interfaces, LoadBalancerIps: s.LoadBalancerIPs, ExternalIps: s.ExternalIPs,
	}
	return nil
}

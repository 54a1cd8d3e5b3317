package service

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/varve-net/varve/internal/input"
	"github.com/varve-net/varve/internal/model/edge"
	"github.com/varve-net/varve/log/eventpb"
)

// edgeSpec is the specification of a pool, an L2 policy or an object of BGP.
type edgeSpec interface {
	// fill sets its field of the event. [edge.Check] checks the values later.
	fill(set *eventpb.EdgeSet, meta *Metadata) error
}

// EdgeFromKubernetes converts a pool, an L2 policy or an object of BGP, as JSON of the API server, to an event. It
// refuses unknown fields.
func EdgeFromKubernetes(data []byte) (*eventpb.EdgeSet, error) {
	for doc, err := range input.Documents(data) {
		if err != nil {
			return nil, err
		}
		if len(doc.Objects) != 1 {
			break
		}
		set, problems, err := readEdge(doc.Objects[0])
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
func readEdge(o input.Object) (set *eventpb.EdgeSet, problems []*input.Error, err error) {
	kind, ok := edge.FindKind(o.Kind)
	if !ok || kind.Name != o.Kind {
		return nil, []*input.Error{o.Refusal(supportedKinds)}, nil
	}
	if version, ours := strings.CutPrefix(o.APIVersion, "cilium.io/"); !ours || !slices.Contains(kind.Versions, version) {
		return nil, nil, edge.Errorf("apiVersion", "%.80q: write cilium.io/%s", o.APIVersion, kind.Versions[0])
	}
	var meta *Metadata
	var spec edgeSpec
	switch kind.Kind {
	case eventpb.EdgeKind_ADDRESS_POOL:
		meta, spec, problems = decodeEdge[poolSpec](o)
	case eventpb.EdgeKind_L2_POLICY:
		meta, spec, problems = decodeEdge[l2Spec](o)
	case eventpb.EdgeKind_BGP_CLUSTER:
		meta, spec, problems = decodeEdge[bgpClusterSpec](o)
	case eventpb.EdgeKind_BGP_PEER_CONFIG:
		meta, spec, problems = decodeEdge[bgpPeerSpec](o)
	case eventpb.EdgeKind_BGP_ADVERTISEMENT:
		meta, spec, problems = decodeEdge[bgpAdvertisementSpec](o)
	default:
		meta, spec, problems = decodeEdge[bgpOverrideSpec](o)
	}
	if len(problems) > 0 {
		return nil, problems, nil
	}
	set = &eventpb.EdgeSet{Ref: &eventpb.EdgeRef{Kind: kind.Kind, Name: meta.Name}, Labels: meta.Labels}
	if err := spec.fill(set, meta); err != nil {
		return nil, nil, err
	}
	return set, nil, edge.Check(set)
}

func decodeEdge[S any](o input.Object) (*Metadata, *S, []*input.Error) {
	var object struct {
		APIVersion string   `yaml:"apiVersion"`
		Kind       string   `yaml:"kind"`
		Metadata   Metadata `yaml:"metadata"`
		Spec       S        `yaml:"spec"`
		Status     ignored  `yaml:"status"`
	}
	problems := input.Decode(o.Node, &object)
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

// event returns nil for an absent selector. An unknown operator stays unspecified, for [edge.Check] to refuse.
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
		out.Requirements = append(out.Requirements, &eventpb.Requirement{Key: key, Operator: eventpb.Requirement_IN, Values: []string{s.MatchLabels[key]}})
	}
	for _, e := range s.MatchExpressions {
		out.Requirements = append(out.Requirements, &eventpb.Requirement{Key: e.Key, Operator: operators[e.Operator], Values: e.Values})
	}
	return out
}

type poolSpec struct {
	Blocks []struct {
		CIDR  string `yaml:"cidr"`
		Start string `yaml:"start"`
		Stop  string `yaml:"stop"`
	} `yaml:"blocks"`
	AllowFirstLastIPs any            `yaml:"allowFirstLastIPs"` // tools with YAML 1.1 turn No into false
	ServiceSelector   *labelSelector `yaml:"serviceSelector"`
	Disabled          bool           `yaml:"disabled"`
}

func (s *poolSpec) fill(set *eventpb.EdgeSet, _ *Metadata) error {
	set.Pool = &eventpb.AddressPool{ServiceSelector: s.ServiceSelector.event(), Disabled: s.Disabled}
	switch text := fmt.Sprint(s.AllowFirstLastIPs); strings.ToLower(text) {
	case "<nil>", "", "yes", "true":
	case "no", "false":
		set.Pool.SkipFirstLast = true
	default:
		return edge.Errorf("spec.allowFirstLastIPs", "%.80q: want Yes or No", text)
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

func (s *l2Spec) fill(set *eventpb.EdgeSet, _ *Metadata) error {
	set.L2Policy = &eventpb.L2Policy{
		ServiceSelector: s.ServiceSelector.event(), NodeSelector: s.NodeSelector.event(),
		Interfaces: s.Interfaces, LoadBalancerIps: s.LoadBalancerIPs, ExternalIps: s.ExternalIPs,
	}
	return nil
}

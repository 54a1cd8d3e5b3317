// Package manifests reads the two sides of a change from files, folders or git revisions, and makes the input of
// package policydiff from them.
package manifests

import (
	"cmp"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/gitops"
	"github.com/varve-net/varve/internal/policies/policydiff"
	"github.com/varve-net/varve/internal/service"
	"github.com/varve-net/varve/internal/x/input"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/policy/reduce"
	"github.com/varve-net/varve/verdict/finding"
)

// Options of [Read].
type Options struct {
	Cluster string // name of the local cluster
	gitops.Options

	found *gitops.Tree // what Read has found
}

// Side has the objects of one side of a change.
type Side struct {
	options    Options
	policies   map[policy.Ref]*policy.Policy
	workloads  map[workloadKey]*workload
	namespaces map[string]map[string]string
	nodes      map[string]map[string]string
	// relabelledNodes are nodes of the cluster with the labels that an apply gives them.
	relabelledNodes map[string]*fsm.Node
	services        map[string]*eventpb.ServiceSet
	backends        map[string]*eventpb.BackendsChanged
	// wholeServices have all fields, for assertions. One that varve cannot read is nil.
	wholeServices map[string]*eventpb.ServiceSet
	assertions    map[string]*eventpb.AssertionSet
	// opaque has the names of objects whose effect is not known in full, by their content.
	opaque     map[string]string
	stray      bool          // it is a root that is not known to be deployed
	target     gitops.Target // of a root
	unread     []policydiff.Unread
	vague      []vague
	incomplete bool               // a gap may have policies
	names      map[string]bool    // of all objects, as the files have them
	places     map[string][]place // the copies, by the name of the object
	passed     input.PassedOver
	warnings   []string
	twice      []string // warnings that only the new side needs
}

func newSide(options Options) *Side {
	return &Side{
		options: options, policies: map[policy.Ref]*policy.Policy{}, workloads: map[workloadKey]*workload{},
		namespaces: map[string]map[string]string{}, nodes: map[string]map[string]string{}, services: map[string]*eventpb.ServiceSet{},
		backends: map[string]*eventpb.BackendsChanged{}, opaque: map[string]string{}, places: map[string][]place{}, names: map[string]bool{},
		relabelledNodes: map[string]*fsm.Node{}, wholeServices: map[string]*eventpb.ServiceSet{}, assertions: map[string]*eventpb.AssertionSet{},
	}
}

func (s *Side) warnf(format string, args ...any) {
	s.warnings = append(s.warnings, fmt.Sprintf(format, args...))
}

func (s *Side) add(file string, o input.Object) (err error) {
	core := o.Class == input.Other && o.APIVersion == "v1"
	switch {
	case o.Class == input.Policy:
		return s.addPolicy(file, o)
	case o.Class == input.Service && strings.HasPrefix(o.Kind, "Cilium"): // pools and announcements change no verdict
		s.passed.Add(o, input.Policy)
	case o.Class == input.Service:
		err = s.addService(file, o)
	case o.IsWorkload():
		err = s.addWorkload(file, o)
	case core && o.Kind == "Namespace":
		err = s.addNamespace(file, o)
	case core && o.Kind == "Node":
		err = s.addNode(file, o)
	case o.Class == input.Other && hasAssertions(o):
		return s.addAssertions(file, o)
	case o.Class == input.Other:
		s.addMaker(o)
		s.passed.Add(o, input.Policy)
	case o.Class == input.Foreign, !o.IsTwo() &&
		slices.ContainsFunc(input.Ignored(), func(k input.IgnoredKinds) bool { return slices.Contains(k.Kinds, o.Kind) }):
		s.warnf("%s: varve does not enforce it, so it is left out", gitops.NameOf(o))
		s.addOpaque(o, false)
	case o.Kind == "" && o.APIVersion == "" && !hasSpec(o):
		s.passed.Add(input.Object{Kind: "without a kind", Class: input.Other}, input.Policy) // such as Helm's values
	default:
		err = o.Refusal("correct the kind, or take the object out")
	}
	if err != nil {
		return input.AsError(err).In(file)
	}
	return nil
}

func (s *Side) addNode(file string, o input.Object) error {
	labels, err := labelsOf(o.Node)
	name := o.Name
	s.claim(gitops.NameOf(o), place{file: file, digest: digestOf(o), put: func(s *Side) { s.nodes[name] = labels }})
	return err
}

// addNamespace adds each label as an object of its own, since several applications may bring one namespace.
func (s *Side) addNamespace(file string, o input.Object) error {
	labels, err := labelsOf(o.Node)
	name := o.Name
	create := func(s *Side) {
		if s.namespaces[name] == nil {
			s.namespaces[name] = map[string]string{}
		}
	}
	s.claim("Namespace "+name, place{file: file, namespace: name, class: namespacePart, put: create})
	for key, value := range labels {
		put := func(s *Side) {
			create(s)
			s.namespaces[name][key] = value
		}
		digest := sha256.Sum256([]byte(value))
		s.claim(labelPrefix+key+" of Namespace "+name, place{file: file, namespace: name, class: namespacePart, digest: digest, put: put})
	}
	return err
}

// addOpaque notes an object whose effect is not known in full. With unordered, the order of its lists has no meaning.
func (s *Side) addOpaque(o input.Object, unordered bool) {
	s.opaque[o.Kind+o.Namespace+content(o.Node, unordered)] = gitops.NameOf(o)
}

// embeddedPolicy matches a policy in the text of another object.
var embeddedPolicy = regexp.MustCompile(`kind\\?"?: *\\?["']?\w*NetworkPolicy`)

// addMaker notes an object of an unknown kind from which a controller may make policies or pods.
func (s *Side) addMaker(o input.Object) {
	if o.Kind == "CustomResourceDefinition" {
		return
	}
	for key, value := range input.Fields(gitops.At(o.Node, "data")) {
		affectsPolicies := strings.Contains(key.Value, "policy") || key.Value == "enable-host-firewall"
		if o.Kind == "ConfigMap" && o.Name == "cilium-config" && affectsPolicies {
			s.opaque[key.Value+"="+value.Value] = gitops.NameOf(o) + ": " + key.Value + " may change what policies mean"
		}
	}
	makesNoPods := o.Kind == "ApplicationSet" || o.Kind == "ExternalSecret" || o.Kind == "SealedSecret"
	if labels := gitops.At(o.Node, "spec", "template", "metadata", "labels"); labels != nil && !makesNoPods {
		s.opaque[gitops.NameOf(o)+gitops.Canonical(labels, false)] = gitops.NameOf(o) +
			": it may make pods, and varve does not know its kind"
	}
	if gitops.IsDeployer(o) || s.options.found.Covers(o) || !mentions(o.Node, "NetworkPolicy") {
		return
	}
	if text := content(o.Node, false); embeddedPolicy.MatchString(text) {
		s.opaque[o.Kind+o.Namespace+text] = gitops.NameOf(o) + ": it may make policies, and varve does not know its kind"
	}
}

func (s *Side) addPolicy(file string, o input.Object) error {
	options := policy.Options{Cluster: s.options.Cluster}
	p, _, err := policy.ParseObject(file, o, options)
	if err != nil {
		isMistake := func(e *policy.FieldError) bool {
			return e.Code == policy.CodeMisspelt || (!errors.Is(e, policy.ErrUnsupported) && e.Code != policy.CodeStricter)
		}
		text, jsonErr := jsonOf(o)
		if jsonErr != nil || slices.ContainsFunc(policy.FieldErrors(err), isMistake) {
			return err
		}
		reduced, reduceErr := reduce.Parse(text, options)
		if reduceErr != nil {
			return err
		}
		p = reduced.Policy
		for _, change := range reduced.Changes {
			s.warnf("%s uses what varve lacks, and is compared as varve would enforce it: %s", p.Ref, change)
		}
		s.addOpaque(o, true)
	}
	put := func(s *Side) { s.policies[p.Ref] = p }
	s.claim(p.Ref.String(), place{file: file, namespace: p.Ref.Namespace, digest: digestOf(o), put: put})
	return nil
}

func jsonOf(o input.Object) ([]byte, error) {
	var tree any
	if err := o.Node.Decode(&tree); err != nil {
		return nil, err
	}
	return json.Marshal(tree)
}

// addService reads what toServices needs: the labels and the selector of a service, and the addresses of backends.
func (s *Side) addService(file string, o input.Object) (err error) {
	namespace := cmp.Or(o.Namespace, policy.DefaultName)
	key := namespace + "/" + o.Name
	claim := func(put func(*Side)) {
		s.claim(o.Kind+" "+key, place{file: file, namespace: namespace, digest: digestOf(o), put: put})
	}
	if o.Kind == "Service" {
		set := &eventpb.ServiceSet{
			Ref:      &eventpb.ServiceRef{Namespace: namespace, Name: o.Name},
			Type:     eventpb.ServiceType_CLUSTER_IP,
			Headless: true,
		}
		set.Labels, err = labelsOf(o.Node)
		if err == nil {
			set.Selector, err = stringMap(input.Field(input.Field(o.Node, "spec"), "selector"))
		}
		whole := wholeService(file, o)
		claim(func(s *Side) { s.services[key], s.wholeServices[key] = set, whole })
		return err
	}
	var parsed service.Manifests
	text, err := jsonOf(o)
	if err == nil {
		parsed, err = service.Parse(gitops.NameOf(o), text)
	}
	if err != nil {
		s.warnf("%s is left out: %v", gitops.NameOf(o), err)
		s.addOpaque(o, true)
	}
	claim(func(s *Side) {
		for _, list := range parsed.Lists {
			s.backends[key] = list
		}
	})
	return nil
}

// undecided returns a gap for each of the opaque objects that are not the same on both sides.
func undecided(sides [2]*Side) (gaps []finding.Gap) {
	names := map[string]bool{}
	for i, s := range sides {
		for content, name := range s.opaque {
			if _, same := sides[1-i].opaque[content]; !same {
				names[name] = true
			}
		}
	}
	for _, name := range relabelled(sides) {
		names[name] = true
	}
	for _, text := range slices.Sorted(maps.Keys(names)) {
		name, why, _ := strings.Cut(text, ": ") // a gap has the text of its error
		gaps = append(gaps, policydiff.CoverageGap(name, why))
	}
	return gaps
}

func hasSpec(o input.Object) bool {
	return input.Field(o.Node, "spec") != nil || input.Field(o.Node, "specs") != nil
}

// Package assertion reads assertions, and checks the states of a log against them (ADR 174).
//
// Each assertion is a query of package timeline that must have no rows:
//
//	only     from anybody except the clients
//	never    from each of the clients
//	always   from each of the clients, for the ports that are closed
package assertion

import (
	"cmp"
	"errors"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/x/input"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
)

const apiVersion = "varve.net/v1alpha1"

// Manifest is an assertion as people write it.
type Manifest struct {
	APIVersion string   `json:"apiVersion" yaml:"apiVersion"`
	Kind       string   `json:"kind"       yaml:"kind"`
	Metadata   metadata `json:"metadata"   yaml:"metadata"`
	Spec       spec     `json:"spec"       yaml:"spec"`
}

type metadata struct {
	Name      string `json:"name"      yaml:"name"`
	Namespace string `json:"namespace" yaml:"namespace"`
	// Tools such as kustomize add these two. They have no meaning.
	Labels      map[string]string `json:"-" yaml:"labels"`
	Annotations map[string]string `json:"-" yaml:"annotations"`
}

type spec struct {
	Description string `json:"description,omitempty" yaml:"description"`
	Expect      string `json:"expect"                yaml:"expect"`
	From        list   `json:"from"                  yaml:"from"`
	To          string `json:"to"                    yaml:"to"`
	Ports       list   `json:"ports,omitempty"       yaml:"ports"`
}

// list also takes one item without brackets. It is nil if its field is missing.
type list []string

// UnmarshalYAML implements [yaml.Unmarshaler].
func (l *list) UnmarshalYAML(n *yaml.Node) error {
	items := n.Content
	if n.Kind != yaml.SequenceNode {
		items = []*yaml.Node{n}
	}
	*l = list{}
	for _, item := range items {
		if item.Kind != yaml.ScalarNode {
			return &yaml.TypeError{Errors: []string{"from, ports: an item must be a text; write no space after a colon, as in namespace:shop"}}
		}
		*l = append(*l, item.Value)
	}
	return nil
}

// ManifestOf returns the manifest of an assertion, for encoding/json.
func ManifestOf(set *eventpb.AssertionSet) Manifest {
	return Manifest{
		APIVersion: apiVersion,
		Kind:       "Assertion",
		Metadata:   metadata{Name: set.Ref.GetName(), Namespace: set.Ref.GetNamespace()},
		Spec:       spec{set.Description, strings.ToLower(set.Expect.String()), append(list{}, set.From...), set.To, set.Ports},
	}
}

// Parse reads an object for which [input.IsAssertion] holds. The errors are joined, and each names the source and a line.
func Parse(source string, o input.Object) (*eventpb.AssertionSet, error) {
	var m Manifest
	var errs []error
	for _, problem := range input.Decode(o.Node, &m) {
		problem.Line = cmp.Or(problem.Line, o.Line)
		errs = append(errs, problem.In(source))
	}
	if errs != nil {
		return nil, errors.Join(errs...)
	}
	set := &eventpb.AssertionSet{
		Ref:         &eventpb.AssertionRef{Namespace: cmp.Or(m.Metadata.Namespace, policy.DefaultName), Name: m.Metadata.Name},
		Expect:      eventpb.AssertionSet_Expect(eventpb.AssertionSet_Expect_value[strings.ToUpper(m.Spec.Expect)]),
		From:        m.Spec.From,
		To:          m.Spec.To,
		Ports:       m.Spec.Ports,
		Description: m.Spec.Description,
	}
	if err := m.check(set); err != nil {
		return nil, &input.Error{Source: source, Line: o.Line, Path: "Assertion " + m.Metadata.Name, Problem: err.Error()}
	}
	return set, nil
}

func (m *Manifest) check(set *eventpb.AssertionSet) error {
	if m.APIVersion != apiVersion {
		return errors.New("apiVersion: give " + apiVersion)
	}
	if _, err := fsm.NewAssertion(set); err != nil {
		return err
	}
	if m.Spec.From == nil {
		return errors.New("from: missing; name the clients, or give [] for nobody")
	}
	_, err := Queries(set)
	return err
}

// ReadFile returns the assertions of a file that may have nothing else.
func ReadFile(f input.File) (all []*eventpb.AssertionSet, _ error) {
	for o, err := range f.Objects() {
		if err != nil {
			return nil, err
		}
		if !input.IsAssertion(o) || o.IsTwo() {
			return nil, o.Refusal("give only Assertions of " + apiVersion).In(f.Name)
		}
		set, err := Parse(f.Name, o)
		if err != nil {
			return nil, err
		}
		all = append(all, set)
	}
	return all, nil
}

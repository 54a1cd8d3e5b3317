package manifests

import (
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/varve-net/varve/internal/gitops"
	"github.com/varve-net/varve/internal/x/input"
)

// vague is a label by which a policy selects with a variable without a value.
type vague struct {
	label string
	names []string
}

// addWithVariables adds an object that depends on variables without a value, and reports whether it is one. Only the
// parts with such variables are opaque: the rules of a policy, or what policies see of another object.
func (s *Side) addWithVariables(p gitops.Part, o input.Object, all map[string]bool) bool {
	if len(p.Variables) == 0 {
		return false
	}
	note := func(n *yaml.Node, context string) bool {
		names, _ := p.Variables.In(n)
		for _, name := range names {
			all[name] = true
		}
		if names != nil {
			problem, remedy := gitops.Lacking(names)
			s.opaque[o.Kind+context+gitops.Canonical(n, true)+p.Variables.Versions(names)] = gitops.NameOf(o) + ": " + problem + "; " + remedy
		}
		return names != nil
	}
	seen := seenByPolicies(o)
	if names, _ := p.Variables.In(seen); names == nil {
		return false
	}
	filled := func(n *yaml.Node) bool {
		objects, err := input.ObjectsOf(fill(n, p.Variables))
		return err == nil && len(objects) == 1 && s.add(p.Name, objects[0]) == nil
	}
	if o.Class != input.Policy {
		note(seen, "")
		filled(o.Node) // if it is not valid so, it is only opaque
		return true
	}
	s.addVague(o.Node, p.Variables)
	rest := mapRules(o.Node, func(rule *yaml.Node, context string) bool { return !note(rule, o.Namespace+context) })
	elsewhere, _ := p.Variables.In(gitops.With(rest, nil, "metadata", "name")) // all rules depend on these
	whole := filled(o.Node)
	if !whole {
		s.addUnread(o, elsewhere == nil)
	}
	if (!whole && !filled(rest)) || elsewhere != nil {
		note(gitops.With(o.Node, nil, "metadata", "annotations"), "")
	}
	return true
}

// fill replaces the variables without a value by their stand-ins.
func fill(n *yaml.Node, unknown gitops.Unknown) *yaml.Node {
	return gitops.MapScalars(n, "${", func(n *yaml.Node) *yaml.Node {
		out := *n
		out.Value = gitops.Reference.ReplaceAllStringFunc(n.Value, func(whole string) string {
			if name := gitops.Reference.FindStringSubmatch(whole)[1]; unknown.Has(name) {
				return standIn(name)
			}
			return whole
		})
		return &out
	})
}

// seenByPolicies returns the parts of an object that a comparison reads, or nil.
func seenByPolicies(o input.Object) *yaml.Node {
	at := func(keys ...string) *yaml.Node { return gitops.At(o.Node, keys...) }
	parts := []*yaml.Node{at("metadata", "name"), at("metadata", "namespace")}
	switch {
	case o.Class == input.Policy, o.Kind == "EndpointSlice", o.Kind == "Endpoints":
		return o.Node
	case o.Class == input.Service && o.Kind == "Service":
		parts = append(parts, at("metadata", "labels"), at("spec", "selector"))
	case o.APIVersion == "v1" && (o.Kind == "Namespace" || o.Kind == "Node"):
		parts = append(parts, at("metadata", "labels"))
	case o.IsWorkload():
		spec := gitops.At(o.PodTemplate(), "spec")
		parts = append(parts, gitops.At(o.PodTemplate(), "metadata", "labels"),
			gitops.At(spec, "serviceAccountName"), gitops.At(spec, "serviceAccount"), gitops.At(spec, "hostNetwork"))
		for _, container := range slices.Concat(gitops.Items(spec, "initContainers"), gitops.Items(spec, "containers")) {
			parts = append(parts, slices.DeleteFunc(slices.Clone(gitops.Items(container, "ports")), func(port *yaml.Node) bool {
				return gitops.Text(port, "name") == ""
			})...)
		}
	default:
		return nil
	}
	return &yaml.Node{Kind: yaml.SequenceNode, Content: slices.DeleteFunc(parts, func(n *yaml.Node) bool { return n == nil })}
}

var ruleLists = []string{"ingress", "egress", "ingressDeny", "egressDeny"}

// mapRules returns a policy with only the rules for which keep is true. It isolates what the policy isolates. context
// has all else on which the meaning of a rule depends.
func mapRules(policy *yaml.Node, keep func(rule *yaml.Node, context string) bool) *yaml.Node {
	kind := gitops.Text(policy, "kind")
	inSpec := func(spec *yaml.Node) *yaml.Node {
		subject := gitops.With(spec, nil, "description")
		for _, key := range ruleLists {
			subject = gitops.With(subject, nil, key)
		}
		for _, key := range ruleLists {
			rules, context := gitops.Items(spec, key), key+gitops.Canonical(subject, true)
			if !strings.HasPrefix(kind, "Cilium") && kind != "NetworkPolicy" { // in a tier, the order decides
				context += gitops.Canonical(gitops.At(spec, key), false)
			}
			kept := slices.DeleteFunc(slices.Clone(rules), func(rule *yaml.Node) bool { return !keep(rule, context) })
			impliesEgress := kind == "NetworkPolicy" && key == "egress" && gitops.At(spec, "policyTypes") == nil
			switch {
			case len(kept) == len(rules):
				continue
			case len(kept) == 0 && strings.HasPrefix(kind, "Cilium"):
				kept = []*yaml.Node{{Kind: yaml.MappingNode}}
			case len(kept) == 0 && impliesEgress:
				spec = gitops.With(spec, &yaml.Node{
					Kind:    yaml.SequenceNode,
					Content: []*yaml.Node{{Kind: yaml.ScalarNode, Value: "Ingress"}, {Kind: yaml.ScalarNode, Value: "Egress"}},
				}, "policyTypes")
			}
			spec = gitops.With(spec, &yaml.Node{Kind: yaml.SequenceNode, Content: kept}, key)
		}
		return spec
	}
	if spec := gitops.At(policy, "spec"); spec != nil {
		policy = gitops.With(policy, inSpec(spec), "spec")
	}
	if specs := slices.Clone(gitops.Items(policy, "specs")); specs != nil {
		for i := range specs {
			specs[i] = inSpec(specs[i])
		}
		policy = gitops.With(policy, &yaml.Node{Kind: yaml.SequenceNode, Content: specs}, "specs")
	}
	return policy
}

// addVague notes the labels of the selectors that have a variable. A stand-in may not match what the value would.
func (s *Side) addVague(n *yaml.Node, unknown gitops.Unknown) {
	labels, expressions := gitops.At(n, "matchLabels"), gitops.Items(n, "matchExpressions")
	if labels == nil && expressions == nil {
		for _, child := range n.Content {
			s.addVague(child, unknown)
		}
		return
	}
	if names, _ := unknown.In(n); names != nil {
		for key := range input.Fields(labels) {
			s.vague = append(s.vague, vague{key.Value, names})
		}
		for _, expression := range expressions {
			s.vague = append(s.vague, vague{gitops.Text(expression, "key"), names})
		}
	}
}

// relabelled returns the workloads and namespaces that change a label by which a policy selects with a variable.
func relabelled(sides [2]*Side) (out []string) {
	check := func(name string, before, after map[string]string) {
		for _, v := range slices.Concat(sides[0].vague, sides[1].vague) {
			for _, labels := range []map[string]string{before, after} {
				for key := range labels {
					if before[key] != after[key] && strings.HasSuffix(v.label, key) {
						problem, remedy := gitops.Lacking(v.names)
						out = append(out, name+": a policy selects by its label "+key+", and "+problem+"; "+remedy)
						return
					}
				}
			}
		}
	}
	labelsOf := func(w *workload) map[string]string {
		if w == nil {
			return nil
		}
		return w.labels
	}
	for _, s := range sides {
		for key := range s.workloads {
			check(key.kind+" "+key.namespace+"/"+key.name, labelsOf(sides[0].workloads[key]), labelsOf(sides[1].workloads[key]))
		}
		for name := range s.namespaces {
			check("Namespace "+name, sides[0].namespaces[name], sides[1].namespaces[name])
		}
	}
	return out
}

// Package reduce turns a policy that uses something varve lacks into one that varve enforces, and that is
// never wider. What it writes has only fields that every release with that kind of policy reads.
//
// Each rule keeps its position, and each spec isolates what it isolated. An allow rule loses the parts that
// varve lacks (allow.go). A deny rule gets wider parts in their place (deny.go). A rule with a tier
// fails closed as a whole (tier.go).
package reduce

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/varve-net/varve/policy"
)

// annotation has the changes in the manifest of a reduced policy, so that `varve policy get` shows them.
const annotation = "varve.net/reduced"

// maxChanges is how many changes are described.
const maxChanges = 20

// object is a JSON object.
type object = map[string]any

// Result is a policy as varve enforces it.
type Result struct {
	Policy   *policy.Policy
	Warnings []policy.Warning
	// Changes says for each unsupported part what varve does in its place. It is empty if the policy is whole.
	Changes []string
}

// Parse reads one policy in JSON, and reduces it if necessary. It returns the error of [policy.Parse] if the
// policy is invalid, which means that Cilium would refuse it too. Warnings are set in both cases.
func Parse(manifest []byte, options policy.Options) (Result, error) {
	policies, warnings, err := policy.Parse("", manifest, options)
	r := reducer{options: options}
	for _, w := range warnings {
		if failsClosed(w) {
			r.changes = append(r.changes, fmt.Sprintf("%s: %s; %s", w.Path, w.Text, w.Remedy))
		}
	}
	warnings = slices.DeleteFunc(warnings, failsClosed)
	if err == nil {
		if len(policies) != 1 {
			return Result{}, fmt.Errorf("the object has %d policies", len(policies))
		}
		return Result{Policy: policies[0], Warnings: warnings, Changes: r.described()}, nil
	}
	if json.Unmarshal(manifest, &r.manifest) != nil {
		return Result{Warnings: warnings}, err
	}
	specs := map[string]object{"spec": child(r.manifest, "spec")}
	for i, spec := range list(r.manifest, "specs") {
		specs[fmt.Sprintf("specs[%d]", i)], _ = spec.(object)
	}
	for _, path := range slices.Sorted(maps.Keys(specs)) {
		if specs[path] != nil && !r.spec(path, specs[path]) {
			return Result{Warnings: warnings}, err
		}
	}
	changes := r.described()
	if metadata := child(r.manifest, "metadata"); metadata != nil {
		annotations := object{}
		maps.Copy(annotations, child(metadata, "annotations"))
		annotations[annotation] = strings.Join(changes, "\n")
		metadata["annotations"] = annotations
	}
	reduced, problems := r.parse(r.manifest)
	if len(problems) > 0 || len(reduced) != 1 {
		return Result{Warnings: warnings}, err
	}
	return Result{Policy: reduced[0], Warnings: warnings, Changes: changes}, nil
}

// reducer changes a manifest in place.
type reducer struct {
	options  policy.Options
	manifest object
	changes  []string
}

// described returns the first changes, and how many more there are.
func (r *reducer) described() []string {
	if n := len(r.changes) - maxChanges; n > 0 {
		return append(r.changes[:maxChanges:maxChanges], fmt.Sprintf("and %d more", n))
	}
	return r.changes
}

func (r *reducer) parse(manifest object) ([]*policy.Policy, []*policy.FieldError) {
	text, _ := json.Marshal(manifest) //nolint:errchkjson // it was read from JSON
	policies, _, err := policy.Parse("", text, r.options)
	return policies, policy.FieldErrors(err)
}

// problems returns the problems of a spec. Their paths begin after prefix.
func (r *reducer) problems(spec object, prefix string) []*policy.FieldError {
	metadata := child(r.manifest, "metadata")
	_, problems := r.parse(object{
		"apiVersion": r.manifest["apiVersion"], "kind": r.manifest["kind"], "spec": spec,
		"metadata": object{"name": metadata["name"], "namespace": metadata["namespace"]},
	})
	for _, p := range problems {
		rest, ok := strings.CutPrefix(p.Path, prefix)
		if !ok {
			rest = ""
		}
		p.Path = strings.TrimPrefix(rest, ".")
	}
	return problems
}

// note describes a change. path is the place at which the problem's own path begins.
func (r *reducer) note(path string, p *policy.FieldError, effect string) {
	text := fmt.Sprintf("%s: %s, so %s", strings.TrimSuffix(path+"."+p.Path, "."), p.Problem, effect)
	if p.Remedy != "" {
		text += "; " + p.Remedy
	}
	r.changes = append(r.changes, text)
}

// lacks reports whether a problem of a rule is varve's, and not the user's. The API server has already checked
// the rules of a NetworkPolicy.
func (r *reducer) lacks(p *policy.FieldError) bool {
	return errors.Is(p, policy.ErrUnsupported) || r.isKubernetes() || p.Code == policy.CodeStricter
}

func (r *reducer) isKubernetes() bool { return r.manifest["kind"] == "NetworkPolicy" }

var sections = []string{"ingress", "egress", "ingressDeny", "egressDeny"}

// spec reduces a spec. It returns false if the spec is invalid.
func (r *reducer) spec(path string, spec object) bool {
	if kind, _ := r.manifest["kind"].(string); acceptWords[kind] != "" {
		return r.tierSpec(spec, acceptWords[kind])
	}
	head := maps.Clone(spec)
	for _, section := range sections {
		delete(head, section)
	}
	unknown, ok := r.head(path, head)
	if !ok {
		return false
	}
	for _, field := range unknown {
		delete(spec, field)
		delete(head, field)
	}
	for _, section := range sections {
		rules := list(spec, section)
		for i := range rules {
			rule, ok := rules[i].(object)
			if !ok {
				return false
			}
			at := place{path: fmt.Sprintf("%s.%s[%d]", path, section, i), spec: spec, head: head, section: section}
			if !r.rule(at, rule) {
				return false
			}
			if len(unknown) > 0 && !at.denies() {
				r.allowNothing(at, rule)
			}
		}
	}
	return true
}

// head reduces the fields of a spec that are no rules. It returns those that varve does not know: each of them
// might narrow the allow rules. A misspelt field is invalid, since it may hold deny rules.
func (r *reducer) head(path string, head object) (unknown []string, ok bool) {
	spec := maps.Clone(head)
	spec["ingress"] = []any{object{}}
	for _, p := range r.problems(spec, "spec") {
		_, isField := head[p.Path]
		field, _, _ := strings.Cut(p.Path, ".")
		switch {
		case field == "log" && errors.Is(p, policy.ErrUnsupported) && !isField:
			delete(child(head, field), strings.TrimPrefix(p.Path, "log."))
			r.note(path, p, "the rules hold without it")
		case !errors.Is(p, policy.ErrUnsupported), p.Code == policy.CodeMisspelt:
			return nil, false
		case isField:
			unknown = append(unknown, p.Path)
			r.note(path, p, "no rule of this spec allows anything")
		case p.Code == policy.CodeCiliumSource:
			r.note(path, p, renameSources(child(head, field), field == "nodeSelector"))
		default:
			return nil, false
		}
	}
	return unknown, true
}

// otherSource matches the sources of labels that Cilium gives only to peers.
var otherSource = regexp.MustCompile(`^(cidr|cidrgroup|fqdn|node|group):`)

// renameSources makes the selector of subjects readable. In Cilium, too, no pod has labels of these sources.
func renameSources(selector object, ofNodes bool) (effect string) {
	effect = "the selector takes the label for missing"
	rename := func(key string) string {
		if rest, ok := strings.CutPrefix(key, "node:"); ok && ofNodes {
			effect = "the selector looks at the labels of the Node"
			return policy.SourceK8s + ":" + rest
		}
		return otherSource.ReplaceAllString(key, "missing$1:")
	}
	labels := object{}
	for key, value := range child(selector, "matchLabels") {
		labels[rename(key)] = value
	}
	selector["matchLabels"] = labels
	for _, e := range objects(selector, "matchExpressions") {
		if key, ok := e["key"].(string); ok {
			e["key"] = rename(key)
		}
	}
	return effect
}

// place says where a rule is.
type place struct {
	path       string
	spec, head object // head is spec without its rules
	section    string
}

func (p place) denies() bool { return strings.HasSuffix(p.section, "Deny") }

// prefix is the first word of the rule's fields for peers.
func (p place) prefix() string {
	if strings.HasPrefix(p.section, "ingress") {
		return "from"
	}
	return "to"
}

// rule reduces a rule. It returns false if the rule is invalid. One problem can hide another, so it goes on
// until none is left. The last round gives up the whole rule.
func (r *reducer) rule(at place, rule object) bool {
	const rounds = 4
	for round := range rounds {
		spec := maps.Clone(at.head)
		spec[at.section] = []any{rule}
		problems := r.problems(spec, "spec."+at.section+"[0]")
		if len(problems) == 0 {
			break
		}
		if slices.ContainsFunc(problems, func(p *policy.FieldError) bool { return !r.lacks(p) }) {
			return false
		}
		if i := slices.IndexFunc(problems, func(p *policy.FieldError) bool { return p.Path == at.prefix()+"Requires" }); i >= 0 {
			r.note(at.path, problems[i], require(at, rule))
			continue
		}
		if round == rounds-1 {
			problems = []*policy.FieldError{{Problem: "too many parts are not supported"}}
		}
		if at.denies() {
			r.denyMore(at, rule, problems)
		} else {
			r.allowLess(at, rule, problems)
		}
	}
	return true
}

// child returns a field that is an object, or nil.
func child(o object, field string) object {
	c, _ := o[field].(object)
	return c
}

// list returns a field that is a list, or nil.
func list(o object, field string) []any {
	l, _ := o[field].([]any)
	return l
}

// objects returns the objects in a field that is a list.
func objects(o object, field string) (out []object) {
	for _, item := range list(o, field) {
		if item, ok := item.(object); ok {
			out = append(out, item)
		}
	}
	return out
}

// peerKinds are the fields for peers, after "from" or "to". A rule has only one of them.
var peerKinds = []string{"Endpoints", "Entities", "CIDR", "CIDRSet", "Groups", "FQDNs", "Services", "Nodes"}

// peerKind returns how a rule names its peers, or "" if it names none.
func peerKind(at place, rule object) string {
	for _, kind := range peerKinds {
		if len(list(rule, at.prefix()+kind)) > 0 {
			return kind
		}
	}
	return ""
}

package reduce

import (
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/varve-net/varve/policy"
)

// acceptWords has the kinds with a tier, and the action with which their rules accept.
var acceptWords = map[string]string{"ClusterNetworkPolicy": "Accept", "AdminNetworkPolicy": "Allow", "BaselineAdminNetworkPolicy": "Allow"}

func failsClosed(w policy.Warning) bool { return w.Code == policy.CodeFailsClosed }

// tierSpec reduces the spec of a kind with a tier. It returns false if the spec is invalid.
//
// A rule with any problem fails closed, as Kubernetes specifies for a peer of unknown kind: if it accepts, it matches
// nothing, and otherwise it denies everything. The API server has accepted the rule, so its author relies on it.
func (r *reducer) tierSpec(spec object, accept string) bool {
	head := maps.Clone(spec)
	delete(head, "ingress")
	delete(head, "egress")
	unknown := r.problems(head, "spec")
	for _, p := range unknown {
		if _, isField := head[p.Path]; !isField || !errors.Is(p, policy.ErrUnsupported) || p.Code == policy.CodeMisspelt {
			return false
		}
		delete(head, p.Path)
		delete(spec, p.Path)
		r.note("spec", p, "no rule of this policy accepts anything")
	}
	for _, section := range []string{"ingress", "egress"} {
		rules := list(spec, section)
		for i := range rules {
			alone := maps.Clone(head)
			alone[section] = rules[i : i+1]
			problems := r.problems(alone, "spec."+section+"[0]")
			rule, _ := rules[i].(object)
			closed, effect := object{"action": "Deny", place{section: section}.prefix(): []any{object{}}}, "this rule denies everything"
			if rule["action"] == accept {
				closed["action"], effect = accept, "this rule accepts nothing"
			}
			if rule["name"] != nil && !slices.ContainsFunc(problems, func(p *policy.FieldError) bool { return p.Path == "name" }) {
				closed["name"] = rule["name"]
			}
			for _, p := range problems {
				r.note(fmt.Sprintf("spec.%s[%d]", section, i), p, effect)
			}
			if len(problems) > 0 || (len(unknown) > 0 && rule["action"] == accept) {
				rules[i] = closed
			}
		}
	}
	return true
}

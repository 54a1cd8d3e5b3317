package reduce

import (
	"encoding/json"
	"maps"
	"slices"
	"strings"

	"github.com/varve-net/varve/internal/x/phrase"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
)

// isolationNote is the description by which [IsIsolation] knows the specs of [Isolate]. The log stores it, so it must not change.
const isolationNote = "varve: this stands in for an invalid policy, and allows nothing"

// IsIsolation reports whether [Isolate] has made a spec.
func IsIsolation(spec *eventpb.PolicySpec) bool { return spec.GetDescription() == isolationNote }

// Isolate returns the policy that stands in for an invalid one in JSON. It isolates the pods of each spec with a readable
// selector, has the deny rules that are valid, and allows nothing. It returns nil if there is no such spec. It never
// isolates nodes, which a typing error must not lock.
func Isolate(manifest []byte, options policy.Options) *eventpb.PolicySet {
	r := reducer{options: options}
	if json.Unmarshal(manifest, &r.manifest) != nil {
		return nil
	}
	metadata := child(r.manifest, "metadata")
	annotations := object{annotation: isolationNote}
	if mode, _ := child(metadata, "annotations")[policy.AnnotationAuditMode].(string); strings.EqualFold(mode, "enabled") {
		annotations[policy.AnnotationAuditMode] = mode
	}
	out := object{
		"apiVersion": r.manifest["apiVersion"], "kind": r.manifest["kind"],
		"metadata": object{"name": metadata["name"], "namespace": metadata["namespace"], "annotations": annotations},
	}
	if spec := child(r.manifest, "spec"); r.isKubernetes() {
		if spec["podSelector"] == nil {
			return nil
		}
		out["spec"] = object{"podSelector": spec["podSelector"], "policyTypes": spec["policyTypes"]} // the API server sets the types
	} else {
		out["specs"] = r.isolatingSpecs(append([]object{spec}, objects(r.manifest, "specs")...))
	}
	policies, problems := r.parse(out)
	if len(problems) > 0 || len(policies) != 1 {
		return nil
	}
	for _, spec := range policies[0].Set.Specs {
		spec.Description = isolationNote
	}
	return policies[0].Set
}

// isolatingSpecs leaves out the specs that have no readable endpointSelector, or that would drop nothing.
func (r *reducer) isolatingSpecs(specs []object) (out []object) {
	for _, spec := range specs {
		head := object{"endpointSelector": spec["endpointSelector"]}
		if !r.isValidRule(head, "ingress", object{}) {
			continue
		}
		next, isolates := maps.Clone(head), object{}
		meant := meantToIsolate(spec)
		for _, direction := range []string{"ingress", "egress"} {
			isolates[direction] = meant[direction]
			if meant[direction] {
				next[direction] = []any{object{}}
			}
		}
		for _, section := range []string{"ingressDeny", "egressDeny"} {
			rules := slices.DeleteFunc(objects(spec, section), func(rule object) bool { return !r.isValidRule(head, section, rule) })
			if len(rules) > 0 {
				next[section] = rules
			}
		}
		if len(next) > len(head) {
			next["enableDefaultDeny"] = isolates
			out = append(out, next)
		}
	}
	return out
}

func (r *reducer) isValidRule(head object, section string, rule object) bool {
	spec := maps.Clone(head)
	spec[section] = []any{rule}
	return len(r.problems(spec, "spec")) == 0
}

// meantToIsolate says for ingress and egress whether a spec was meant to isolate it. A misspelt field counts as the field
// that it resembles. A spec without any list of rules isolates both.
func meantToIsolate(spec object) map[string]bool {
	const typos = 2
	resembles := func(key, field string) bool {
		return phrase.Distance(strings.ToLower(key), strings.ToLower(field)) <= typos
	}
	meant, exempt := map[string]bool{"ingress": false, "egress": false}, object{}
	for _, key := range slices.Sorted(maps.Keys(spec)) {
		// The two directions resemble each other, too.
		section := slices.MinFunc(sections, func(a, b string) int { return phrase.Distance(key, a) - phrase.Distance(key, b) })
		if resembles(key, section) {
			meant[strings.TrimSuffix(section, "Deny")] = true
		}
		if resembles(key, "enableDefaultDeny") {
			maps.Copy(exempt, child(spec, key))
		}
	}
	unknown := !meant["ingress"] && !meant["egress"]
	return map[string]bool{
		"ingress": (meant["ingress"] || unknown) && exempt["ingress"] != false,
		"egress":  (meant["egress"] || unknown) && exempt["egress"] != false,
	}
}

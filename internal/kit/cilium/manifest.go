package cilium

import (
	"bytes"
	"encoding/json"
	"fmt"
	"iter"
	"strconv"
	"strings"

	"sigs.k8s.io/yaml"

	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/policy/reduce"
)

// This file has the differences in fields that a compiled policy no longer shows.

type object = map[string]any

// reread edits the manifest of a policy, if that has a field, and compiles the result.
func reread(c *Cluster, p *policy.Policy, field string, edit func(manifest object) bool) *policy.Policy {
	text, isGiven := c.Written[p.Ref]
	if !isGiven {
		text = []byte(p.Set.Manifest)
	}
	var manifest object
	if !bytes.Contains(text, []byte(field)) || yaml.Unmarshal(text, &manifest) != nil || !edit(manifest) {
		return p
	}
	text, _ = json.Marshal(manifest) // it was JSON before
	parsed, err := reduce.Parse(text, policy.Options{Cluster: c.View.Cluster()})
	if err != nil {
		return nil
	}
	return parsed.Policy
}

// rereadRules is reread for each rule of a policy of Cilium's kinds.
func rereadRules(c *Cluster, p *policy.Policy, field string, edit func(section string, rule object) bool) *policy.Policy {
	if p.Ref.Kind != policy.KindCiliumNetworkPolicy && p.Ref.Kind != policy.KindCiliumClusterwideNetworkPolicy {
		return p
	}
	return reread(c, p, field, func(manifest object) (isChanged bool) {
		for section, rule := range rulesOf(manifest) {
			isChanged = edit(section, rule) || isChanged
		}
		return isChanged
	})
}

func rulesOf(manifest object) iter.Seq2[string, object] {
	return func(yield func(string, object) bool) {
		first, _ := manifest["spec"].(object)
		for _, spec := range append(objects(manifest, "specs"), first) {
			for _, section := range []string{"ingress", "egress", "ingressDeny", "egressDeny"} {
				for _, rule := range objects(spec, section) {
					if !yield(section, rule) {
						return
					}
				}
			}
		}
	}
}

// objects returns the items of a list that are mappings.
func objects(parent object, key string) (all []object) {
	items, _ := parent[key].([]any)
	for _, item := range items {
		if o, ok := item.(object); ok {
			all = append(all, o)
		}
	}
	return all
}

// withAllSections adds to the policyTypes of a NetworkPolicy each direction that has rules.
func withAllSections(c *Cluster, p *policy.Policy) *policy.Policy {
	if p.Ref.Kind != policy.KindNetworkPolicy || p.Specs[0].DefaultDeny == [2]bool{true, true} {
		return p
	}
	missing := "Ingress"
	if p.Specs[0].DefaultDeny[policy.Ingress] {
		missing = "Egress"
	}
	section := strings.ToLower(missing)
	return reread(c, p, section, func(manifest object) bool {
		spec, _ := manifest["spec"].(object)
		if len(objects(spec, section)) == 0 {
			return false
		}
		spec["policyTypes"] = []any{"Ingress", "Egress"}
		return true
	})
}

// denyWithoutServices leaves a deny rule that denies nobody, or with ports everybody.
func denyWithoutServices(c *Cluster, p *policy.Policy) *policy.Policy {
	return rereadRules(c, p, "egressDeny", func(section string, rule object) bool {
		if section != "egressDeny" || rule["toServices"] == nil {
			return false
		}
		delete(rule, "toServices")
		return true
	})
}

// eachRange edits the ports that have an endPort. first is the text of their field port.
func eachRange(c *Cluster, p *policy.Policy, edit func(section, first string, port object) bool) *policy.Policy {
	return rereadRules(c, p, "endPort", func(section string, rule object) (isChanged bool) {
		for _, entry := range objects(rule, "toPorts") {
			for _, port := range objects(entry, "ports") {
				if last, _ := port["endPort"].(float64); last > 0 {
					isChanged = edit(section, fmt.Sprint(port["port"]), port) || isChanged
				}
			}
		}
		return isChanged
	})
}

func rangeFromZero(c *Cluster, p *policy.Policy) *policy.Policy {
	return eachRange(c, p, func(section, first string, port object) bool {
		if first != "0" || strings.HasSuffix(section, "Deny") {
			return false
		}
		delete(port, "endPort")
		return true
	})
}

// rangeFromName errs towards a difference, since each pod may have its own number: an allow rule begins at the lowest one,
// and a deny rule has only the name.
func rangeFromName(c *Cluster, p *policy.Policy) *policy.Policy {
	return eachRange(c, p, func(section, first string, port object) bool {
		if _, err := strconv.Atoi(first); err == nil {
			return false
		}
		if strings.HasSuffix(section, "Deny") {
			delete(port, "endPort")
			return true
		}
		numbers := c.numbersOf(strings.ToLower(first), 0)
		if len(numbers) == 0 || (section == "egress" && c.Minor >= namesPortsByPeerSince) {
			return false
		}
		port["port"] = fmt.Sprint(numbers[0])
		return true
	})
}

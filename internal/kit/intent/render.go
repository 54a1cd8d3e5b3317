package intent

import (
	"fmt"
	"strings"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/varve-net/varve/internal/x/phrase"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/policy/suggest"
)

// sections has the rules of one policy, by [policy.Direction]. Each is a list with one item, below its comment.
type sections [2][]string

func (s sections) count() int { return len(s[policy.Ingress]) + len(s[policy.Egress]) }

// bothDirections has the order of a manifest.
var bothDirections = []policy.Direction{policy.Ingress, policy.Egress}

// encode returns the YAML of a value that has only strings, numbers, maps, lists and structs.
func encode(value any) string {
	var text strings.Builder
	enc := yaml.NewEncoder(&text)
	enc.SetIndent(2)
	if err := enc.Encode(value); err != nil {
		panic(err) // only other types cannot be encoded
	}
	return text.String()
}

func indent(text string, spaces int) string {
	var out strings.Builder
	for line := range strings.Lines(text) {
		out.WriteString(strings.Repeat(" ", spaces) + line)
	}
	return out.String()
}

func day(ns int64) string { return time.Unix(0, ns).UTC().Format(time.DateOnly) }

// commentOf returns a line with the evidence of a rule.
func commentOf(e suggest.Evidence) string {
	var seen string
	switch {
	case e.Count == 0 && e.Reason != "":
		return "# " + e.Reason + "\n"
	case e.Count == 0:
		return "# the next stage of a rollout or a move needs it, or it was open\n"
	case e.LastNS == 0:
	case e.FirstNS == 0 || day(e.FirstNS) == day(e.LastNS):
		seen = ", last on " + day(e.LastNS)
	default:
		seen = fmt.Sprintf(", from %s to %s", day(e.FirstNS), day(e.LastNS))
	}
	if e.Reason != "" {
		seen += "; " + e.Reason
	}
	return "# seen " + phrase.Count(int(e.Count), "time") + seen + "\n"
}

// split divides the rules of a policy into those for a NetworkPolicy, and those that need Cilium's kind.
func split(p suggest.Policy) (plain, cilium sections) {
	for d, rules := range [][]suggest.Rule{policy.Egress: p.Spec.Egress, policy.Ingress: p.Spec.Ingress} {
		for _, r := range rules {
			if converted, fits := r.Plain(p.Metadata.Namespace); fits {
				plain[d] = append(plain[d], commentOf(r.Evidence)+encode([]any{converted}))
			} else if !r.IsEmpty() {
				cilium[d] = append(cilium[d], commentOf(r.Evidence)+encode([]any{r}))
			}
		}
	}
	return plain, cilium
}

// document is a policy before it is written.
type document struct {
	kind     policy.Kind
	metadata suggest.Metadata
	subject  suggest.Selector
	// isolates are the directions that a NetworkPolicy isolates, also without a rule.
	isolates []policy.Direction
	rules    sections
}

var policyTypes = []string{policy.Egress: "Egress", policy.Ingress: "Ingress"}

func (d document) String() string {
	var head struct {
		APIVersion string           `yaml:"apiVersion"`
		Kind       string           `yaml:"kind"`
		Metadata   suggest.Metadata `yaml:"metadata"`
		Spec       struct {
			Pods      *suggest.Selector `yaml:"podSelector,omitempty,flow"`
			Endpoints *suggest.Selector `yaml:"endpointSelector,omitempty,flow"`
			Types     []string          `yaml:"policyTypes,omitempty,flow"`
		} `yaml:"spec"`
	}
	head.Kind, head.Metadata = policy.KindName(d.kind), d.metadata
	if d.kind == policy.KindNetworkPolicy {
		head.APIVersion, head.Spec.Pods = "networking.k8s.io/v1", &d.subject
		for _, direction := range d.isolates {
			head.Spec.Types = append(head.Spec.Types, policyTypes[direction])
		}
	} else {
		head.APIVersion, head.Spec.Endpoints = "cilium.io/v2", &d.subject
	}
	var text strings.Builder
	text.WriteString(encode(head))
	for _, direction := range bothDirections {
		if rules := d.rules[direction]; rules != nil {
			fmt.Fprintf(&text, "  %s:\n%s", direction, indent(strings.Join(rules, ""), 4))
		}
	}
	return text.String()
}

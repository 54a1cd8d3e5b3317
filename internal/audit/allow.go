package audit

import (
	"bytes"
	"fmt"
	"net/netip"
	"path"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/workload"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/policy/suggest"
	"github.com/varve-net/varve/verdict"
)

// The code in allow*.go writes the narrowest policies that allow one connection.

// AllowKind is that of the policies.
type AllowKind string

// Kinds.
const (
	NetworkPolicy       AllowKind = "NetworkPolicy"
	CiliumNetworkPolicy AllowKind = "CiliumNetworkPolicy"
)

// AllowRules collects what the policies must allow.
type AllowRules struct {
	// View is the whole state.
	View fsm.View
	Kind AllowKind

	egress, ingress []suggest.Flow
	namespaces      []string
}

// Len grows with each rule.
func (r *AllowRules) Len() int { return len(r.egress) + len(r.ingress) }

// Add adds a rule for each direction that denies the answer for one server. name is the DNS name by which the client
// knows a server outside, or "". It skips a direction whose subject is a node.
func (r *AllowRules) Add(a *verdict.Answer, name string) {
	if !a.Egress.Allowed {
		r.AddEgress(a, name, contentFor(a, &a.Egress))
	}
	if !a.Ingress.Allowed && a.To.Endpoint != nil {
		f := r.flow(a)
		f.To.Only = contentFor(a, &a.Ingress)
		r.ingress = append(r.ingress, f)
	}
}

// AddEgress adds a rule for the client of an answer, whatever its verdict is.
func (r *AllowRules) AddEgress(a *verdict.Answer, name string, only *suggest.Content) {
	if a.From.Endpoint == nil {
		return
	}
	f := r.flow(a)
	f.From.Only = only
	if name != "" {
		f.To = suggest.Party{DNSName: strings.TrimSuffix(name, ".")}
	}
	r.egress = append(r.egress, f)
}

// contentFor returns the request of a question, if a direction refuses only that.
func contentFor(a *verdict.Answer, side *verdict.Side) *suggest.Content {
	switch {
	case side.Reason == verdict.ByDNSName:
		return &suggest.Content{DNS: []suggest.Name{{Name: strings.TrimSuffix(a.DNSName, ".")}}}
	case side.Reason != verdict.ByRequest:
		return nil
	case a.Request != nil:
		return &suggest.Content{HTTP: []suggest.HTTPRule{{Method: a.Request.Method, Path: regexp.QuoteMeta(a.Request.Path)}}}
	}
	return &suggest.Content{ServerNames: []string{a.ServerName}}
}

func (r *AllowRules) flow(a *verdict.Answer) suggest.Flow {
	return suggest.Flow{
		From:     r.party(a.From, a.To.Endpoint),
		To:       r.party(a.To, a.From.Endpoint),
		Protocol: strings.ToUpper(policy.ProtocolName(a.Protocol)),
		Port:     uint32(a.Port),
	}
}

// party returns how the rules of the other end name a party.
func (r *AllowRules) party(p verdict.Party, other *fsm.Endpoint) suggest.Party {
	node, isNode := r.View.NodeWithAddress(p.Addr)
	if p.Node != nil {
		node, isNode = p.Node, true
	}
	switch {
	case p.Endpoint != nil:
		r.namespaces = append(r.namespaces, path.Base(p.Endpoint.Ref.Namespace))
		return suggest.Party{Workload: r.workloadOf(p.Endpoint)}
	case slices.Contains(r.View.APIServerAddresses(), p.Addr):
		return suggest.Party{Entity: "kube-apiserver"}
	case isNode && other != nil && other.Node == node.Name:
		return suggest.Party{Entity: "host"}
	case isNode:
		return suggest.Party{Entity: "remote-node"}
	case p.Addr.IsValid():
		return suggest.Party{CIDR: netip.PrefixFrom(p.Addr, p.Addr.BitLen()).String()}
	case Entity(p.Identity) != "":
		return suggest.Party{Entity: Entity(p.Identity)}
	}
	return suggest.Party{Entity: "world"}
}

func (r *AllowRules) workloadOf(e *fsm.Endpoint) *suggest.Workload {
	var labels policy.Labels
	current, _ := r.View.Endpoint(e.Ref) // an excerpt may have other numbers for identities
	if id, ok := r.View.Identity(current.Identity); ok {
		labels = id.Labels
	}
	return new(workload.OfLabels(labels, r.View.Cluster()))
}

// document is a policy for one direction. It isolates nobody.
type document struct {
	APIVersion string           `yaml:"apiVersion"`
	Kind       string           `yaml:"kind"`
	Metadata   suggest.Metadata `yaml:"metadata,flow"`
	Spec       struct {
		Subject     suggest.Selector `yaml:"endpointSelector,flow"`
		DefaultDeny map[string]bool  `yaml:"enableDefaultDeny,flow"`
		Ingress     []suggest.Rule   `yaml:"ingress,omitempty,flow"`
		Egress      []suggest.Rule   `yaml:"egress,omitempty,flow"`
	} `yaml:"spec"`
}

// Manifest returns the policies in YAML. Their names are free, and say which answer they are for. It returns ""
// if policies of that kind cannot have the rules.
func (r *AllowRules) Manifest(a *verdict.Answer) (string, error) {
	var known []suggest.Workload
	for id := range r.View.Identities() {
		w := workload.OfLabels(id.Labels, r.View.Cluster())
		if id.Refs > 0 && slices.Contains(r.namespaces, w.Namespace) {
			known = append(known, w)
		}
	}
	var text bytes.Buffer
	enc := yaml.NewEncoder(&text)
	enc.SetIndent(2)
	taken := map[suggest.Metadata]bool{}
	for _, direction := range []policy.Direction{policy.Egress, policy.Ingress} {
		for _, d := range r.documents(direction, known) {
			d.Metadata.Name = r.freeName(fmt.Sprint(nameFor(a), "-", direction), d.Metadata.Namespace, taken)
			var object any = d
			if r.Kind == NetworkPolicy {
				plain, fits := networkPolicyOf(d)
				if !fits {
					return "", nil
				}
				object = plain
			}
			if err := enc.Encode(object); err != nil {
				return "", fmt.Errorf("policy %s: %w", d.Metadata.Name, err)
			}
		}
	}
	return text.String(), nil
}

func (r *AllowRules) documents(direction policy.Direction, known []suggest.Workload) (all []document) {
	needed := r.egress
	if direction == policy.Ingress {
		needed = r.ingress
	}
	for _, p := range suggest.Policies(needed, known) {
		d := document{APIVersion: p.APIVersion, Kind: p.Kind, Metadata: p.Metadata}
		d.Spec.Subject = p.Spec.Subject
		d.Spec.DefaultDeny = map[string]bool{direction.String(): false}
		rules := p.Spec.Egress
		if direction == policy.Ingress {
			rules = p.Spec.Ingress
			d.Spec.Ingress = rules
		} else {
			d.Spec.Egress = rules
		}
		if !rules[0].IsEmpty() { // else it is the policy of the other end
			all = append(all, d)
		}
	}
	return all
}

var notInNames = regexp.MustCompile(`[^a-z0-9]+`)

func nameFor(a *verdict.Answer) string {
	const maxPart = 40
	short := func(text string) string {
		text = notInNames.ReplaceAllString(strings.ToLower(path.Base(workload.NameOf(text))), "-")
		return strings.Trim(text[:min(len(text), maxPart)], "-")
	}
	to := a.To.String()
	if a.Service != nil {
		to = a.Service.Ref.Name
	}
	return fmt.Sprintf("allow-%s-to-%s", short(a.From.String()), short(to))
}

func (r *AllowRules) freeName(base, namespace string, taken map[suggest.Metadata]bool) string {
	kind := policy.KindCiliumNetworkPolicy
	if r.Kind == NetworkPolicy {
		kind = policy.KindNetworkPolicy
	}
	at := suggest.Metadata{Name: base, Namespace: namespace}
	for n := 2; ; n++ {
		_, exists := r.View.Policy(policy.Ref{Kind: kind, Namespace: namespace, Name: at.Name})
		if !exists && !taken[at] {
			taken[at] = true
			return at.Name
		}
		at.Name = fmt.Sprint(base, "-", n)
	}
}

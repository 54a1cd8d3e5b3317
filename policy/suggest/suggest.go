// Package suggest writes policies that allow exactly the flows that were seen.
package suggest

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
)

// Workload stands for all containers with the same labels.
type Workload struct {
	Namespace string
	Labels    map[string]string
}

func (w Workload) key() string {
	text := w.Namespace
	for _, k := range slices.Sorted(maps.Keys(w.Labels)) {
		text += "\x00" + k + "\x00" + w.Labels[k]
	}
	return text
}

// Party is one end of a flow. Exactly one field is set.
type Party struct {
	Workload *Workload
	Entity   string // a value for toEntities
	CIDR     string
}

// Flow is a flow that was allowed.
type Flow struct {
	From, To Party
	Protocol string // "TCP", "UDP", "SCTP", "ICMP", "ICMPV6"
	Port     uint32 // of the destination; the type for ICMP
}

// Policy is a CiliumNetworkPolicy with the fields that suggestions need.
type Policy struct {
	APIVersion string   `yaml:"apiVersion"`
	Kind       string   `yaml:"kind"`
	Metadata   Metadata `yaml:"metadata"`
	Spec       Spec     `yaml:"spec"`
}

// Metadata names a policy.
type Metadata struct {
	Name      string `yaml:"name"`
	Namespace string `yaml:"namespace"`
}

// Spec isolates its endpoints in both directions. A direction without flows has one empty
// rule.
type Spec struct {
	Description string   `yaml:"description"`
	Subject     Selector `yaml:"endpointSelector"`
	Ingress     []Rule   `yaml:"ingress"`
	Egress      []Rule   `yaml:"egress"`
}

// Selector is a label selector.
type Selector struct {
	Labels map[string]string `yaml:"matchLabels,omitempty"`
	None   []Requirement     `yaml:"matchExpressions,omitempty"`
}

// Requirement requires that a label does not exist.
type Requirement struct {
	Key      string `yaml:"key"`
	Operator string `yaml:"operator"`
}

// Rule allows some peers at some ports.
type Rule struct {
	FromEndpoints []Selector `yaml:"fromEndpoints,omitempty"`
	FromEntities  []string   `yaml:"fromEntities,omitempty"`
	FromCIDR      []string   `yaml:"fromCIDR,omitempty"`
	ToEndpoints   []Selector `yaml:"toEndpoints,omitempty"`
	ToEntities    []string   `yaml:"toEntities,omitempty"`
	ToCIDR        []string   `yaml:"toCIDR,omitempty"`
	ToPorts       []Ports    `yaml:"toPorts,omitempty"`
	ICMPs         []ICMP     `yaml:"icmps,omitempty"`
}

// Ports is a list of ports.
type Ports struct {
	Ports []Port `yaml:"ports"`
}

// Port is an item of Ports.
type Port struct {
	Port     string `yaml:"port"`
	Protocol string `yaml:"protocol"`
}

// ICMP is a list of ICMP types.
type ICMP struct {
	Fields []Field `yaml:"fields"`
}

// Field is an item of ICMP.
type Field struct {
	Type   uint32 `yaml:"type"`
	Family string `yaml:"family"`
}

const namespaceLabel = "io.kubernetes.pod.namespace"

// Policies returns a policy for each workload that is an end of a flow, sorted by name.
// known has all workloads: a selector must not match other workloads, even if they only
// have additional labels.
func Policies(flows []Flow, known []Workload) []Policy {
	s := suggester{known: known, subjects: map[string]*subject{}}
	for _, f := range flows {
		if f.From.Workload != nil {
			s.subjectFor(*f.From.Workload).add(&f.To, f, false)
		}
		if f.To.Workload != nil {
			s.subjectFor(*f.To.Workload).add(&f.From, f, true)
		}
	}
	var out []Policy
	taken := map[string]bool{}
	for _, key := range slices.Sorted(maps.Keys(s.subjects)) {
		w := s.subjects[key]
		name := cmp.Or(w.Labels["app.kubernetes.io/name"], w.Labels["app"], w.Labels["k8s-app"], "all")
		name = "seen-" + strings.Trim(strings.Map(nameRune, strings.ToLower(name)), "-.")
		for n, base := 2, name; taken[w.Namespace+"/"+name]; n++ {
			name = fmt.Sprint(base, "-", n)
		}
		taken[w.Namespace+"/"+name] = true
		out = append(out, Policy{"cilium.io/v2", "CiliumNetworkPolicy", Metadata{name, w.Namespace}, Spec{
			"allows what was seen, and nothing else", s.selector(w.Workload, ""), s.rules(w.peers[true], true), s.rules(w.peers[false], false),
		}})
	}
	return out
}

// maxPorts is how many ports one entry of toPorts may have.
const maxPorts = 40

func nameRune(r rune) rune {
	if r >= 'a' && r <= 'z' || r >= '0' && r <= '9' || r == '.' {
		return r
	}
	return '-'
}

type suggester struct {
	known    []Workload
	subjects map[string]*subject
}

// subject is a workload with the ports that it uses with each peer, separately for each
// direction.
type subject struct {
	Workload
	peers map[bool]map[string]*peer
}

type peer struct {
	Party
	ports map[port]bool
}

type port struct {
	protocol string
	number   uint32
}

func (s *suggester) subjectFor(w Workload) *subject {
	x := s.subjects[w.key()]
	if x == nil {
		x = &subject{w, map[bool]map[string]*peer{true: {}, false: {}}}
		s.subjects[w.key()] = x
	}
	return x
}

func (x *subject) add(other *Party, f Flow, in bool) {
	key := other.Entity + "\x01" + other.CIDR
	if other.Workload != nil {
		key = other.Workload.key()
	}
	p := x.peers[in][key]
	if p == nil {
		p = &peer{*other, map[port]bool{}}
		x.peers[in][key] = p
	}
	p.ports[port{f.Protocol, f.Port}] = true
}

// selector returns a selector that matches the workload and no other known one. from is the
// policy's namespace, if the workload may be in another one.
func (s *suggester) selector(w Workload, from string) Selector {
	out := Selector{Labels: maps.Clone(w.Labels)}
	more := map[string]bool{}
	for _, other := range s.known {
		if other.Namespace != w.Namespace || len(other.Labels) <= len(w.Labels) {
			continue
		}
		wider := true
		for k, v := range w.Labels {
			wider = wider && other.Labels[k] == v
		}
		for _, k := range slices.Sorted(maps.Keys(other.Labels)) {
			if _, has := w.Labels[k]; wider && !has {
				more[k] = true
				break
			}
		}
	}
	for _, k := range slices.Sorted(maps.Keys(more)) {
		out.None = append(out.None, Requirement{k, "DoesNotExist"})
	}
	if from != "" {
		if out.Labels == nil {
			out.Labels = map[string]string{}
		}
		out.Labels[namespaceLabel] = w.Namespace
	}
	return out
}

// rules returns one rule for each set of ports.
func (s *suggester) rules(peers map[string]*peer, in bool) []Rule {
	bySet := map[string]*Rule{}
	for _, key := range slices.Sorted(maps.Keys(peers)) {
		p := peers[key]
		all := slices.SortedFunc(maps.Keys(p.ports), func(a, b port) int {
			return cmp.Or(cmp.Compare(a.protocol, b.protocol), cmp.Compare(a.number, b.number))
		})
		for _, icmp := range []bool{false, true} { // a rule has either ports or ICMP types
			r := Rule{}
			for _, x := range all {
				switch {
				case strings.HasPrefix(x.protocol, "ICMP") != icmp:
				case icmp:
					family := "IPv6"
					if x.protocol == "ICMP" {
						family = "IPv4"
					}
					if r.ICMPs == nil {
						r.ICMPs = []ICMP{{}}
					}
					r.ICMPs[0].Fields = append(r.ICMPs[0].Fields, Field{x.number, family})
				default:
					if n := len(r.ToPorts); n == 0 || len(r.ToPorts[n-1].Ports) == maxPorts {
						r.ToPorts = append(r.ToPorts, Ports{})
					}
					last := &r.ToPorts[len(r.ToPorts)-1]
					last.Ports = append(last.Ports, Port{fmt.Sprint(x.number), x.protocol})
				}
			}
			if len(r.ICMPs)+len(r.ToPorts) > 0 {
				s.addPeer(bySet, r, p, in)
			}
		}
	}
	var out []Rule
	for _, set := range slices.Sorted(maps.Keys(bySet)) {
		out = append(out, *bySet[set])
	}
	if out == nil {
		out = []Rule{{}} // isolates, but allows nobody
	}
	return out
}

// addPeer adds a peer to the rule for peers of its kind with the same ports.
func (s *suggester) addPeer(bySet map[string]*Rule, r Rule, p *peer, in bool) {
	kind := "range"
	switch {
	case p.Workload != nil:
		kind = "endpoints"
	case p.Entity != "":
		kind = "entities"
	}
	key := fmt.Sprint(kind, r)
	if bySet[key] == nil {
		bySet[key] = &r
	}
	to := bySet[key]
	selectors, entities, ranges := &to.ToEndpoints, &to.ToEntities, &to.ToCIDR
	if in {
		selectors, entities, ranges = &to.FromEndpoints, &to.FromEntities, &to.FromCIDR
	}
	switch {
	case p.Workload != nil:
		*selectors = append(*selectors, s.selector(*p.Workload, "any"))
	case p.Entity != "":
		*entities = append(*entities, p.Entity)
	default:
		*ranges = append(*ranges, p.CIDR)
	}
}

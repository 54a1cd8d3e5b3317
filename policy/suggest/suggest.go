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

// Party is one end of a flow. Exactly one of Workload, Entity, CIDR and DNSName is set.
type Party struct {
	Workload *Workload
	Entity   string // a value for toEntities
	CIDR     string
	// DNSName is the name by which the client has learned the server's address. It needs another flow, to a DNS server.
	DNSName string
	// Only is what the workload's own policy has let pass in the flow; nil: everything.
	Only *Content
}

// Content limits what a port carries.
type Content struct {
	DNS         []Name     `yaml:"dns,omitempty"`
	HTTP        []HTTPRule `yaml:"http,omitempty"`
	ServerNames []string   `yaml:"-"`
}

// Name selects DNS names. One field is set.
type Name struct {
	Name    string `yaml:"matchName,omitempty"`
	Pattern string `yaml:"matchPattern,omitempty"`
}

// HTTPRule allows some requests.
type HTTPRule struct {
	Method  string   `yaml:"method,omitempty"`
	Path    string   `yaml:"path,omitempty"`
	Host    string   `yaml:"host,omitempty"`
	Headers []Header `yaml:"headerMatches,omitempty"`
}

// Header is an item of headerMatches.
type Header struct {
	Mismatch string            `yaml:"mismatch,omitempty"`
	Name     string            `yaml:"name"`
	Secret   map[string]string `yaml:"secret,omitempty"`
	Value    string            `yaml:"value,omitempty"`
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

// Requirement requires that a label exists, or that it does not.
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
	ToFQDNs       []Name     `yaml:"toFQDNs,omitempty"`
	ToPorts       []Ports    `yaml:"toPorts,omitempty"`
	ICMPs         []ICMP     `yaml:"icmps,omitempty"`
}

// Ports is a list of ports.
type Ports struct {
	Ports       []Port   `yaml:"ports"`
	Rules       Content  `yaml:"rules,omitempty"`
	ServerNames []string `yaml:"serverNames,omitempty"`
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

// Policies returns a policy for each workload of this cluster that is an end of a flow. It selects by the labels that
// stay, so all versions of a workload share one. known has all workloads: a selector must not match other workloads,
// even if they only have additional labels.
func Policies(flows []Flow, known []Workload) []Policy {
	policies, _ := WithWarnings(flows, known)
	return policies
}

// WithWarnings is like [Policies]. It also says which policies may select more than one workload.
func WithWarnings(flows []Flow, known []Workload) ([]Policy, map[Metadata]string) {
	s := suggester{groups: groupsOf(flows, known), subjects: map[string]*subject{}}
	if more := s.withNextStages(flows); len(more) > len(flows) {
		flows, s.groups = more, groupsOf(more, known)
	}
	for _, f := range flows {
		s.add(f.From, f.To, f, false)
		s.add(f.To, f.From, f, true)
	}
	var out []Policy
	taken, warnings := map[Metadata]bool{}, map[Metadata]string{}
	for _, key := range slices.Sorted(maps.Keys(s.subjects)) {
		w := s.subjects[key]
		if w.Labels[clusterLabel] != "" {
			continue // its own cluster has its policies
		}
		name := cmp.Or(w.Labels["app.kubernetes.io/name"], w.Labels["app"], w.Labels["k8s-app"], w.Labels["serving.knative.dev/service"], "all")
		name = "seen-" + strings.Trim(strings.Map(nameRune, strings.ToLower(name)), "-.")
		at := Metadata{name, w.Namespace}
		for n := 2; taken[at]; n++ {
			at.Name = fmt.Sprint(name, "-", n)
		}
		taken[at] = true
		if warning := s.warning(w.group); warning != "" {
			warnings[at] = warning
		}
		out = append(out, Policy{"cilium.io/v2", "CiliumNetworkPolicy", at, Spec{
			"allows what was seen, and nothing else", s.selector(w.group, false), s.rules(w.peers[true], true), s.rules(w.peers[false], false),
		}})
	}
	return out, warnings
}

// groupsOf groups the running workloads and those of some flows.
func groupsOf(flows []Flow, running []Workload) groups {
	all := slices.Clone(running)
	for _, f := range flows {
		for _, w := range []*Workload{f.From.Workload, f.To.Workload} {
			if w != nil {
				all = append(all, *w)
			}
		}
	}
	return newGroups(all, len(running))
}

// maxPorts is how many ports one entry of toPorts may have.
const maxPorts = 40

// maxPeers is how many peers one rule may have.
const maxPeers = 4096

func (r *Rule) peers() int {
	return len(r.FromEndpoints) + len(r.FromCIDR) + len(r.ToEndpoints) + len(r.ToCIDR) + len(r.ToFQDNs)
}

func nameRune(r rune) rune {
	if r >= 'a' && r <= 'z' || r >= '0' && r <= '9' || r == '.' {
		return r
	}
	return '-'
}

type suggester struct {
	groups
	subjects map[string]*subject
}

// subject is a workload with the ports that it uses with each peer, separately for each
// direction.
type subject struct {
	*group
	peers map[bool]map[string]*peer
}

type peer struct {
	Party
	group *group // if the party is a workload
	ports map[port]*Content
}

type port struct {
	protocol string
	number   uint32
}

// add notes a flow for one of its ends.
func (s *suggester) add(own, other Party, f Flow, in bool) {
	if own.Workload == nil {
		return
	}
	g := s.byVersion[own.Workload.key()]
	x := s.subjects[g.key()]
	if x == nil {
		x = &subject{g, map[bool]map[string]*peer{true: {}, false: {}}}
		s.subjects[g.key()] = x
	}
	key, p := other.Entity+"\x01"+other.CIDR+"\x01"+other.DNSName, &peer{Party: other, ports: map[port]*Content{}}
	if other.Workload != nil {
		p.group = s.byVersion[other.Workload.key()]
		key = p.group.key()
	}
	p = cmp.Or(x.peers[in][key], p)
	x.peers[in][key] = p
	at := port{f.Protocol, f.Port}
	if have, ok := p.ports[at]; ok {
		own.Only = union(have, own.Only)
	}
	p.ports[at] = own.Only
}

// union returns what either lets pass. A DNS rule stays, because toFQDNs learns only through one.
func union(a, b *Content) *Content {
	if a != nil && b != nil {
		return &Content{sortedOnce(a.DNS, b.DNS), sortedOnce(a.HTTP, b.HTTP), sortedOnce(a.ServerNames, b.ServerNames)}
	}
	if only := cmp.Or(a, b); only != nil && len(only.DNS) > 0 {
		return &Content{DNS: []Name{{Pattern: "*"}}}
	}
	return nil
}

func sortedOnce[T any](a, b []T) (out []T) {
	all := map[string]T{}
	for _, x := range slices.Concat(a, b) {
		all[fmt.Sprintf("%#v", x)] = x
	}
	for _, key := range slices.Sorted(maps.Keys(all)) {
		out = append(out, all[key])
	}
	return out
}

// entries returns the items of toPorts for a port. Each kind of rules needs an item of its own.
func (c *Content) entries(p Port) (out []Ports) {
	if len(c.DNS) > 0 {
		return []Ports{{Ports: []Port{p}, Rules: Content{DNS: sortedOnce(c.DNS, nil)}}}
	}
	if len(c.HTTP) > 0 {
		out = append(out, Ports{Ports: []Port{p}, Rules: Content{HTTP: sortedOnce(c.HTTP, nil)}})
	}
	if len(c.ServerNames) > 0 {
		out = append(out, Ports{Ports: []Port{p}, ServerNames: sortedOnce(c.ServerNames, nil)})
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
			r, limited := Rule{}, []Ports(nil)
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
				case p.ports[x] != nil:
					limited = append(limited, p.ports[x].entries(Port{fmt.Sprint(x.number), x.protocol})...)
				default:
					if n := len(r.ToPorts); n == 0 || len(r.ToPorts[n-1].Ports) == maxPorts {
						r.ToPorts = append(r.ToPorts, Ports{})
					}
					last := &r.ToPorts[len(r.ToPorts)-1]
					last.Ports = append(last.Ports, Port{fmt.Sprint(x.number), x.protocol})
				}
			}
			if r.ToPorts = append(r.ToPorts, limited...); len(r.ICMPs)+len(r.ToPorts) > 0 {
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
	case p.DNSName != "":
		kind = "names"
	}
	key := fmt.Sprint(kind, r)
	for bySet[key] != nil && bySet[key].peers() == maxPeers {
		key += "+"
	}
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
		*selectors = append(*selectors, s.selector(p.group, true))
	case p.DNSName != "":
		to.ToFQDNs = append(to.ToFQDNs, Name{Name: p.DNSName})
	case p.Entity != "":
		*entities = append(*entities, p.Entity)
	default:
		*ranges = append(*ranges, p.CIDR)
	}
}

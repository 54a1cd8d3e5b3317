package suggest

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
)

// maxPorts is how many ports one entry of toPorts may have.
const maxPorts = 40

// maxPeers is how many peers one rule may have.
const maxPeers = 4096

func (r *Rule) peers() int {
	return len(r.FromEndpoints) + len(r.FromCIDR) + len(r.ToEndpoints) + len(r.ToCIDR) + len(r.ToFQDNs)
}

// IsEmpty reports whether the rule allows nobody.
func (r *Rule) IsEmpty() bool { return len(r.ToPorts)+len(r.ICMPs) == 0 }

// rules returns a rule for each workload, and one for the other peers of a kind that have the same ports.
func (d *Draft) rules(peers map[string]*peer, in bool, wanted func(*Need) bool) (all []Rule) {
	byKey := map[string]*Rule{}
	for _, name := range slices.Sorted(maps.Keys(peers)) {
		p := peers[name]
		needs := slices.SortedFunc(maps.Values(p.ports), func(a, b *Need) int {
			return cmp.Or(cmp.Compare(a.Protocol, b.Protocol), cmp.Compare(a.Port, b.Port))
		})
		needs = slices.DeleteFunc(needs, func(n *Need) bool { return !wanted(n) })
		for _, r := range []Rule{ruleOfPorts(needs), ruleOfICMP(needs)} { // a rule cannot have both
			if !r.IsEmpty() {
				d.addPeer(ruleFor(byKey, r, p, name), p, in)
			}
		}
	}
	for _, key := range slices.Sorted(maps.Keys(byKey)) {
		all = append(all, *byKey[key])
	}
	if all == nil {
		return []Rule{{}} // isolates, but allows nobody
	}
	return all
}

func (n *Need) isICMP() bool { return strings.HasPrefix(n.Protocol, "ICMP") }

func ruleOfPorts(needs []*Need) (r Rule) {
	var plain []Port
	var limited []Ports
	for _, n := range needs {
		if n.isICMP() {
			continue
		}
		r.Evidence.Add(n.Evidence)
		if p := (Port{fmt.Sprint(n.Port), n.Protocol}); n.Subject.Only == nil {
			plain = append(plain, p)
		} else {
			limited = append(limited, n.Subject.Only.entries(p)...)
		}
	}
	for ports := range slices.Chunk(plain, maxPorts) {
		r.ToPorts = append(r.ToPorts, Ports{Ports: ports})
	}
	r.ToPorts = append(r.ToPorts, limited...)
	return r
}

func ruleOfICMP(needs []*Need) (r Rule) {
	var fields []Field
	for _, n := range needs {
		if !n.isICMP() {
			continue
		}
		r.Evidence.Add(n.Evidence)
		family := "IPv6"
		if n.Protocol == "ICMP" {
			family = "IPv4"
		}
		fields = append(fields, Field{n.Port, family})
	}
	if fields != nil {
		r.ICMPs = []ICMP{{fields}}
	}
	return r
}

// ruleFor returns the rule that gets a peer with the ports of r. It adds the evidence of r.
func ruleFor(byKey map[string]*Rule, r Rule, p *peer, name string) *Rule {
	kind := "range"
	switch {
	case p.Workload != nil, p.AnyPod:
		kind = "endpoints " + name
	case p.Entity != "":
		kind = "entities"
	case p.DNSName != "":
		kind = "names"
	}
	key := fmt.Sprint(kind, " ", r.ToPorts, r.ICMPs, r.Evidence.Reason)
	for byKey[key] != nil && byKey[key].peers() == maxPeers {
		key += "+"
	}
	if byKey[key] == nil {
		byKey[key] = &r
	} else {
		byKey[key].Evidence.Add(r.Evidence)
	}
	return byKey[key]
}

func (d *Draft) addPeer(to *Rule, p *peer, in bool) {
	selectors, entities, ranges := &to.ToEndpoints, &to.ToEntities, &to.ToCIDR
	if in {
		selectors, entities, ranges = &to.FromEndpoints, &to.FromEntities, &to.FromCIDR
	}
	switch {
	case p.Workload != nil:
		*selectors = append(*selectors, d.selector(p.group, true))
	case p.AnyPod:
		*selectors = append(*selectors, Selector{None: []Requirement{{namespaceLabel, "Exists"}}})
	case p.DNSName != "":
		to.ToFQDNs = append(to.ToFQDNs, Name{Name: p.DNSName})
	case p.Entity != "":
		*entities = append(*entities, p.Entity)
	default:
		*ranges = append(*ranges, p.CIDR)
	}
}

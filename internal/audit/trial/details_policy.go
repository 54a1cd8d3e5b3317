package trial

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
)

// details is [Change.Details] for an edit of a policy.
func (c *PolicyChange) details() []string {
	before, after := AsWritten(c.Before), AsWritten(c.After)
	if before.CIDRGroup != nil || after.CIDRGroup != nil {
		return messageDetails(before.Set.CidrGroup, after.Set.CidrGroup)
	}
	all := c.specFields(before).differences(c.specFields(after))
	was, is := c.rulesOf(before), c.rulesOf(after)
	removed := slices.DeleteFunc(slices.Clone(was), func(r rule) bool { return slices.Contains(is, r) })
	added := slices.DeleteFunc(slices.Clone(is), func(r rule) bool { return slices.Contains(was, r) })
	if len(removed)+len(added) == 0 && !slices.Equal(was, is) {
		return append(all, "order of rules changed")
	}
	if slices.EqualFunc(removed, added, func(a, b rule) bool { return a.section == b.section }) {
		for i := range removed {
			all = append(all, removed[i].differences(added[i])...)
		}
		return all
	}
	for _, r := range removed {
		all = append(all, r.String()+" removed")
	}
	for _, r := range added {
		all = append(all, r.String()+" added")
	}
	return all
}

// specFields returns all of a policy but its rules.
func (c *PolicyChange) specFields(p *policy.Policy) fields {
	f := fields{}
	for i, s := range p.Specs {
		prefix := ""
		if i > 0 {
			prefix = fmt.Sprintf("specs[%d] ", i)
		}
		f[prefix+"selector"] = c.selectorText(s.Subject)
		if s.Tier != policy.TierNetworkPolicy {
			f[prefix+"tier"], f[prefix+"priority"] = s.Tier.String(), fmt.Sprint(s.Priority)
		}
		if s.Audit {
			f[prefix+"audit mode"] = on
		}
		for d, denies := range s.DefaultDeny {
			if denies {
				f[prefix+policy.Direction(d).String()+" default deny"] = on
			}
		}
	}
	return f
}

// rule has the parts of a rule as text. Nobody may print requests.
type rule struct{ section, peers, ports, names, requests string }

func (c *PolicyChange) rulesOf(p *policy.Policy) (all []rule) {
	for _, s := range p.Specs {
		for _, r := range s.Rules {
			all = append(all, c.ruleOf(r))
		}
	}
	return all
}

func (c *PolicyChange) ruleOf(r policy.Rule) rule {
	out := rule{section: r.Section.String()}
	if r.Section >= policy.SectionIngressActionDeny {
		out.section = r.Section.Direction().String() + " " + r.Section.Action()
	}
	var peers, ports, names []string
	for _, p := range r.Peers {
		if p.Selector != nil {
			peers = append(peers, c.selectorText(*p.Selector))
		} else {
			peers = append(peers, p.Key())
		}
	}
	for _, p := range r.Ports {
		if p.DNS != nil {
			names = append(names, p.DNS.String())
		}
		if p.L7 != nil {
			out.requests += p.L7.Text()
		}
		p.DNS, p.L7 = nil, nil
		ports = append(ports, p.String())
	}
	out.peers, out.ports = listText(peers, r.AnyPeer, "peer"), listText(ports, r.AllPorts, "port")
	out.names = cmp.Or(strings.Join(slices.Compact(names), ", "), "none")
	return out
}

func listText(items []string, every bool, noun string) string {
	if every {
		return "any " + noun
	}
	return cmp.Or(strings.Join(items, ", "), "no "+noun)
}

func (r rule) String() string {
	return fmt.Sprintf("%s rule for %s on %s", r.section, r.peers, r.ports)
}

func (r rule) differences(next rule) []string {
	parts := func(x rule) fields {
		return fields{r.section + " peers": x.peers, r.section + " ports": x.ports, r.section + " DNS rules": x.names}
	}
	all := parts(r).differences(parts(next))
	if r.requests != next.requests {
		all = append(all, r.section+" HTTP or TLS rules changed")
	}
	return all
}

// selectorText returns a selector as in kubectl, without the namespace and the cluster that a policy implies.
func (c *PolicyChange) selectorText(s policy.Selector) string {
	var parts []string
	for _, r := range s.PB().Requirements {
		_, key, _ := strings.Cut(r.Key, ":")
		values := strings.Join(r.Values, "|")
		switch {
		case r.Operator == eventpb.Requirement_EXISTS:
			parts = append(parts, key)
		case r.Operator == eventpb.Requirement_DOES_NOT_EXIST:
			parts = append(parts, "!"+key)
		case r.Operator == eventpb.Requirement_NOT_IN:
			parts = append(parts, key+"!="+values)
		case key == policy.KeyCluster && values == c.Cluster:
		case key == policy.KeyNamespace && values == c.Ref.Namespace:
		default:
			parts = append(parts, key+"="+values)
		}
	}
	return cmp.Or(strings.Join(parts, ","), "all")
}

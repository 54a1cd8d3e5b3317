package verdict

import (
	"errors"
	"slices"
	"strings"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/policy"
)

// Query says what happens to a client's DNS query for a name. The log does not know which server a client asks. If it
// has DNS rules, they are taken to be for that server.
type Query string

// What happens to a query.
const (
	// QueryUnchecked: the query does not go to the proxy, so its answer opens no address.
	QueryUnchecked Query = "unchecked"
	// QueryAllowed: the proxy passes it on, and opens the addresses in the answer.
	QueryAllowed Query = "allowed"
	// QueryRefused: the client's DNS rules do not allow it.
	QueryRefused Query = "refused"
	// QueryDropped: the client's policy closes the port of DNS, for all servers.
	QueryDropped Query = "dropped"
)

const dnsPort = 53

// lookUp adds the client's DNS query to the answer for a name. A refused query ends the connection before it begins.
func (r resolver) lookUp(q Question, a *Answer) (err error) {
	name := strings.TrimSuffix(a.Name.Asked, ".")
	var rules []Rule
	if a.Name.Query, rules, err = r.query(q, a.Name.Asked); err != nil {
		return err
	}
	closed, err := r.portClosed(q, a)
	if err != nil {
		return err
	}
	allows := func(rule Rule) bool { return !rule.Section.Denies() && !rule.Section.Passes() }
	waits := a.Result == ResultPolicy && a.Egress.ByName && !a.Name.Judged.IsValid() && slices.ContainsFunc(a.Name.Selected, allows)
	switch {
	case closed != nil:
		if a.Name.Query = QueryDropped; !a.Allowed() && !waits {
			break // the connection itself is denied, too
		}
		a.refuseQuery(policy.Egress, closed, q.From)
		a.conclude(ResultDNSRefused, "%s cannot look up %s, because its egress policy closes port %d/UDP: %s.", q.From, name, dnsPort, closed.denial())
	case a.Name.Query == QueryRefused:
		if a.Allowed() {
			a.assume("A connection to an address that %s already knows is allowed.", q.From)
		}
		for _, rule := range rules {
			a.cite(rule.Revision, "egress: rule %s decides about DNS queries", rule)
		}
		a.conclude(ResultDNSRefused, "%s may not look up %s: the DNS query is refused under %s.", q.From, name, ruleNames(rules))
	case waits && a.Name.Query == QueryUnchecked:
		a.conclude(ResultNoDNSRule, "%s allows %s, but %s has no DNS rule, so varve never sees its addresses.", ruleNames(a.Name.Selected), name, q.From)
	case waits:
		a.conclude(ResultNotLookedUp, "%s allows %s, but %s knows no valid address of it. Its next DNS query opens the addresses.", ruleNames(a.Name.Selected), name, q.From)
	}
	return nil
}

// refuseQuery adds the evidence that the policy of a subject drops the client's DNS queries.
func (a *Answer) refuseQuery(d policy.Direction, s *Side, subject Party) {
	if a.Allowed() {
		a.assume("A connection to an address that %s already knows is allowed.", a.From)
	}
	for _, rule := range s.Rules {
		a.cite(rule.Revision, "%s: rule %s denies DNS queries", d, rule)
	}
	for _, i := range s.Isolated {
		a.cite(i.Revision, "%s: policy %s isolates %s, and no rule allows DNS queries", d, i.Policy, subject)
	}
}

// carriesDNS reports whether a port of a rule may be that of DNS queries over a protocol.
func carriesDNS(p policy.Port, protocol uint8) bool {
	return p.Protocol == protocol && (p.DNS != nil || p.Name != "" && protocol == policy.ProtoUDP || p.First <= dnsPort && dnsPort <= p.Last)
}

// counts reports whether a port of a rule matters for a question's DNS query. A client that dials a name asks over UDP.
// A recorded query may have used TCP.
func counts(q Question, p policy.Port) bool {
	return carriesDNS(p, policy.ProtoUDP) || q.To.spelling == verbatim && carriesDNS(p, policy.ProtoTCP)
}

// portClosed returns the client's egress verdict for DNS queries, if it is a denial whichever the server is.
func (r resolver) portClosed(q Question, a *Answer) (*Side, error) {
	if q.From.Endpoint == nil {
		return nil, nil
	}
	world, err := r.ask(Question{From: q.From, To: Party{Identity: abi.IdentityWorld}, Protocol: policy.ProtoUDP, Port: dnsPort})
	if err != nil || world.Egress.Allowed {
		return nil, err
	}
	ofDNS := func(p policy.Port) bool { return counts(q, p) }
	overTCP := func(p policy.Port) bool { return carriesDNS(p, policy.ProtoTCP) }
	everybody := func(p policy.Peer) bool { return p.Entity == policy.EntityAll }
	server := func(p policy.Peer) bool { return p.FQDN == policy.FQDNSelector{} }
	opens, opensTCP, tierOpens, deniesAll := false, false, false, false
	for ref, rule := range egressRules(r.view, q.From.Endpoint) {
		opensTCP = opensTCP || !rule.Section.Denies() && !rule.Section.Passes() && slices.ContainsFunc(rule.Ports, overTCP)
		switch {
		case !rule.AllPorts && !slices.ContainsFunc(rule.Ports, ofDNS), rule.Section.Passes():
		case rule.Section.Denies():
			decides := slices.ContainsFunc(world.Egress.Rules, func(d Rule) bool { return d.String() == ref.String() })
			deniesAll = deniesAll || decides && (rule.AnyPeer || slices.ContainsFunc(rule.Peers, everybody))
		case rule.AnyPeer || slices.ContainsFunc(rule.Peers, server):
			opens, tierOpens = true, tierOpens || ref.Tier != policy.TierNetworkPolicy
		}
	}
	if deniesAll && !tierOpens || !opens && world.Egress.Reason != ByRule {
		if opensTCP {
			a.assume("A rule opens the port of DNS for TCP. Clients ask over UDP, unless they are set up otherwise.")
		}
		return &world.Egress, nil
	}
	if a.Allowed() && a.Name.Query == QueryUnchecked {
		a.assume("%s must also reach its DNS server, which the log does not know.", q.From)
	}
	return nil, nil
}

// query decides about the client's DNS query for a name, and returns the rules that refuse it.
func (r resolver) query(q Question, name string) (Query, []Rule, error) {
	e := q.From.Endpoint
	if e == nil || e.Cluster() != "" || r.view.Enforcement(e.Node) == fsm.EnforceNever {
		return QueryUnchecked, nil, nil
	}
	type checkedPort struct {
		policy.Port
		ref   Rule
		peers []policy.Peer
	}
	var checked []checkedPort
	var plain []policy.Port
	result := QueryUnchecked
	for ref, rule := range egressRules(r.view, e) {
		if ref.Tier != policy.TierNetworkPolicy && slices.ContainsFunc(rule.Peers, func(p policy.Peer) bool { return p.FQDN != policy.FQDNSelector{} }) {
			result = QueryAllowed // such a rule sends all allowed queries to the proxy
		}
		for _, p := range rule.Ports {
			if p.DNS != nil && !counts(q, p) {
				continue
			}
			if p.DNS != nil {
				checked = append(checked, checkedPort{p, ref, rule.Peers})
			} else if rule.Section == policy.SectionEgress && ref.Tier == policy.TierNetworkPolicy {
				plain = append(plain, p)
			}
		}
	}
	var refusing []Rule
	for _, p := range checked {
		result, refusing = QueryRefused, append(refusing, p.ref)
		servers := serversOf(p.peers)
		if len(servers) == 0 || p.Name != "" {
			// As in the tables, a rule for exactly this port without DNS rules allows every name.
			if slices.ContainsFunc(p.DNS.Names, func(s policy.FQDNSelector) bool { return s.IsEverything() || s.Matches(name) }) ||
				slices.Contains(plain, policy.Port{Protocol: p.Protocol, First: p.First, Last: p.Last, Name: p.Name}) {
				return QueryAllowed, nil, nil
			}
			continue
		}
		for _, server := range servers {
			a, err := r.ask(Question{From: q.From, To: server, Protocol: p.Protocol, Port: p.First, DNSName: name, TimeNS: q.TimeNS})
			switch {
			case errors.Is(err, ErrFamily):
			case err != nil:
				return "", nil, err
			case a.Egress.Allowed:
				return QueryAllowed, nil, nil
			default:
				refusing = append(refusing, a.Egress.Rules...)
			}
		}
	}
	slices.SortFunc(refusing, func(a, b Rule) int { return strings.Compare(a.String(), b.String()) })
	return result, slices.CompactFunc(refusing, func(a, b Rule) bool { return a.String() == b.String() }), nil
}

// serversOf returns the DNS servers that the peers of a rule name; none if some peer may stand for many servers.
func serversOf(peers []policy.Peer) (servers []Party) {
	for _, p := range peers {
		switch {
		case p.CIDR.IsSingleIP():
			servers = append(servers, Party{Addr: p.CIDR.Addr()})
		case p.Entity == policy.EntityHost:
			servers = append(servers, Party{Identity: abi.IdentityHost})
		default:
			return nil
		}
	}
	return servers
}

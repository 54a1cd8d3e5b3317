package verdict

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/verdict/finding"
)

// Query says what happens to a client's DNS query for a name. The log does not know which server a client asks. It is
// taken to be the cluster's DNS service, or else the one that the client's rules name.
type Query string

// What happens to a query.
const (
	// QueryUnchecked: the query does not go to the proxy, so its answer opens no address.
	QueryUnchecked Query = "unchecked"
	// QueryAllowed: the proxy passes it on, and opens the addresses in the answer.
	QueryAllowed Query = "allowed"
	// QueryRefused: the client's DNS rules do not allow it.
	QueryRefused Query = "refused"
	// QueryDropped: the query does not reach a DNS server.
	QueryDropped Query = "dropped"
)

const dnsPort = 53

// lookup is the verdict on a client's DNS query.
type lookup struct {
	Query
	why      []finding.Finding // the query is refused or dropped
	evidence []Evidence
	// allows reports whether the proxy lets a query for another name pass.
	allows func(name string) (bool, error)
}

// lookUp adds the client's DNS queries to the answer for a name. A failed query ends the connection before it begins.
func (r resolver) lookUp(q Question, a *Answer) error {
	l, err := r.clusterDNS(q, a)
	if l == nil && err == nil {
		l, err = r.anyServer(q, a)
	}
	if err == nil && l.Query == QueryAllowed && !r.view.Corrected(fsm.CorrectionSearchDomains) {
		err = l.search(q, a)
	}
	if err != nil {
		return err
	}
	a.Name.Query = l.Query
	client := q.From.String()
	notOpened := func(kind finding.Kind[finding.NotOpened]) finding.NotOpened {
		return finding.NotOpened{Kind: kind, Client: client, Name: withoutDot(a.Name.Asked), Allowing: finding.Strings(a.Name.Selected...)}
	}
	allows := func(rule Rule) bool { return !rule.Section.Denies() && !rule.Section.Passes() }
	lacksAddress := a.Result == ResultPolicy && a.Egress.ByName && !a.Name.Judged.IsValid()
	waits := lacksAddress && slices.ContainsFunc(a.Name.Selected, allows)
	switch {
	case l.Query == QueryRefused, l.Query == QueryDropped && (a.Allowed() || waits):
		if a.Allowed() {
			a.assume(finding.Resolver{Kind: finding.KnownAddress, Client: client})
		}
		a.Evidence = append(a.Evidence, l.evidence...)
		a.conclude(ResultDNSRefused, l.why...)
	case l.Query == QueryDropped:
		a.assume(finding.DNSQuery{Kind: finding.LookupDenied, Because: l.why})
	case waits && l.Query == QueryUnchecked:
		a.conclude(ResultNoDNSRule, notOpened(finding.NoDNSRule))
	case waits:
		a.conclude(ResultNotLookedUp, notOpened(finding.NotLookedUp))
	}
	return nil
}

// noLookup returns the finding that the client of a question cannot look up a name.
func noLookup(kind finding.Kind[finding.NoLookup], q Question, name string) finding.NoLookup {
	return finding.NoLookup{Kind: kind, Client: q.From.String(), Name: withoutDot(name)}
}

func withoutDot(name string) string { return strings.TrimSuffix(name, ".") }

// ndots is the option of Kubernetes: a name with fewer dots is first tried with each search domain.
const ndots = 5

// search judges the queries that a resolver sends before the one that gets addresses. After NXDOMAIN every resolver
// continues. After REFUSED, musl gives up, glibc skips the other search domains and tries the name as it is, and Go continues.
// With [fsm.CorrectionSearchDomains], these queries get NXDOMAIN.
func (l *lookup) search(q Question, a *Answer) error {
	dialled := cmp.Or(q.To.dialled, q.To.Name)
	needsDomain := dialled != a.Name.Asked
	searches := q.To.spelling == relative && (needsDomain || strings.Count(dialled, ".") <= ndots)
	if l.allows == nil || q.DNSNameError || !searches {
		return nil
	}
	for _, domain := range searchDomains(q.From.Endpoint) {
		tried := dialled + domain
		if tried+"." == a.Name.Asked {
			break
		}
		allowed, err := l.allows(tried + ".")
		switch {
		case err != nil:
			return err
		case allowed:
			continue
		case needsDomain:
			l.Query = QueryRefused
			stops := noLookup(finding.SearchStops, q, dialled)
			stops.Tried = tried
			l.why = finding.Of(stops)
			a.assume(finding.GoResolver)
		default:
			a.assume(finding.Resolver{Kind: finding.Musl, Client: q.From.String(), Tried: tried})
		}
		break
	}
	return nil
}

// cite adds what denies the query in one direction.
func (l *lookup) cite(d policy.Direction, s *Side, subject Party) {
	if s.Allowed {
		return
	}
	for _, rule := range s.Rules {
		l.evidence = append(l.evidence, Evidence{rule.Revision, fmt.Sprintf("%s: rule %s denies DNS queries", d, rule)})
	}
	for _, i := range s.Isolated {
		l.evidence = append(l.evidence, Evidence{
			i.Revision, fmt.Sprintf("%s: policy %s isolates %s, and no rule allows DNS queries", d, i.Policy, subject),
		})
	}
}

// citeRules adds the DNS rules that the proxy asks, and says that they refuse a name.
func (l *lookup) citeRules(q Question, name string, rules []Rule) {
	for _, rule := range rules {
		l.evidence = append(l.evidence, Evidence{rule.Revision, fmt.Sprintf("egress: rule %s decides about DNS queries", rule)})
	}
	refused := noLookup(finding.NameRefused, q, name)
	refused.Denying = finding.Strings(rules...)
	l.why = finding.Of(refused)
}

// anyServer judges a query by the client's rules alone, because its server is not known.
func (r resolver) anyServer(q Question, a *Answer) (*lookup, error) {
	query, rules, err := r.query(q, a.Name.Asked)
	if err != nil {
		return nil, err
	}
	l := &lookup{Query: query}
	a.Name.Query = query
	closed, err := r.portClosed(q, a)
	switch {
	case closed != nil:
		l.Query = QueryDropped
		l.cite(policy.Egress, closed, q.From)
		shut := noLookup(finding.DNSPortShut, q, a.Name.Asked)
		shut.Port, shut.Because = portText(dnsPort, policy.ProtoUDP), finding.Of(closed.ground())
		l.why = finding.Of(shut)
	case query == QueryRefused:
		l.citeRules(q, a.Name.Asked, rules)
	case q.To.inCluster(): // the client has the search domains of Kubernetes
		l.allows = func(name string) (bool, error) {
			query, rules, err := r.query(q, name)
			l.citeRules(q, name, rules)
			return query != QueryRefused, err
		}
	}
	return l, err
}

// carriesDNS reports whether a port of a rule may be that of DNS queries over a protocol.
func carriesDNS(p policy.Port, protocol uint8) bool {
	namedUDP := p.Name != "" && protocol == policy.ProtoUDP
	inRange := p.First <= dnsPort && dnsPort <= p.Last
	mayBeDNS := p.DNS != nil || namedUDP || inRange
	return p.Protocol == protocol && mayBeDNS
}

// counts reports whether a port of a rule matters for a question's DNS query. A client that dials a name asks over UDP.
// A recorded query may have used TCP.
func counts(q Question, p policy.Port) bool {
	return carriesDNS(p, policy.ProtoUDP) || (q.To.spelling == verbatim && carriesDNS(p, policy.ProtoTCP))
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
		allows := !rule.Section.Denies() && !rule.Section.Passes()
		opensTCP = opensTCP || (allows && slices.ContainsFunc(rule.Ports, overTCP))
		switch {
		case !rule.AllPorts && !slices.ContainsFunc(rule.Ports, ofDNS), rule.Section.Passes():
		case rule.Section.Denies():
			decides := slices.ContainsFunc(world.Egress.Rules, func(d Rule) bool { return d.String() == ref.String() })
			if decides && (rule.AnyPeer || slices.ContainsFunc(rule.Peers, everybody)) {
				deniesAll = true
			}
		case rule.AnyPeer || slices.ContainsFunc(rule.Peers, server):
			opens, tierOpens = true, tierOpens || ref.Tier != policy.TierNetworkPolicy
		}
	}
	closedByDefault := !opens && world.Egress.Reason != ByRule
	if (deniesAll && !tierOpens) || closedByDefault {
		if opensTCP {
			a.assume(finding.DNSOverTCP)
		}
		return &world.Egress, nil
	}
	if a.Allowed() && a.Name.Query == QueryUnchecked {
		a.assume(finding.Resolver{Kind: finding.UnknownDNS, Client: q.From.String()})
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
		if ref.Tier != policy.TierNetworkPolicy &&
			slices.ContainsFunc(rule.Peers, func(p policy.Peer) bool { return p.FQDN != policy.FQDNSelector{} }) {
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

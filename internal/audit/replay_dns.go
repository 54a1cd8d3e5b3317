package audit

import (
	"context"
	"iter"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/verdict"
)

const (
	// dnsLookBack is how long before the period the record is searched for the queries behind learned addresses.
	dnsLookBack = time.Hour
	logDelay    = flows.LogDelay
	// usualLogDelay is the longest delay for an endpoint that keeps to its share of the log.
	usualLogDelay = 11 * time.Second
	// maxProxyCalls limits for how many addresses the proxy is asked.
	maxProxyCalls = 1000
	dnsPort       = 53
	// The types of the queries whose responses open addresses.
	typeA, typeAAAA = 1, 28
)

// dnsRecord has what the flow record and the log know of the endpoints' DNS traffic.
type dnsRecord struct {
	ports   []uint16              // at which DNS servers are expected
	clients map[string]*dnsClient // by "namespace/name"
	// late are the addresses that the log got after the first flow. It has keys only for the destinations of flows.
	late  map[learnedKey][]lateAddress
	added int // names since the last call of forget
}

const (
	// dnsNameBytes is the memory of a dnsName.
	dnsNameBytes = 300
	// maxCarried limits the names and addresses that a client takes from one part of a record to the next.
	maxCarried = 1000
)

// forget makes room between two parts of a record. It keeps what was asked since a time.
func (d *dnsRecord) forget(sinceNS int64) {
	clear(d.late)
	d.added = 0
	maps.DeleteFunc(d.clients, func(_ string, c *dnsClient) bool { return c.lastNS < sinceNS })
	for _, c := range d.clients {
		maps.DeleteFunc(c.names, func(_ string, n *dnsName) bool { return n.lastNS < sinceNS || len(c.names) > maxCarried })
		if len(c.used) > maxCarried {
			clear(c.used)
		}
	}
}

// dnsClient is an endpoint that sends DNS queries.
type dnsClient struct {
	servers []dnsServer         // also those to which no proxy saw the queries
	names   map[string]*dnsName // with the last dot
	// unseen says that it has sent queries that only the other policies would have given to the proxy.
	unseen bool
	// used are the addresses to which the other policies have allowed a connection because of a name.
	used   map[netip.Addr]bool
	lastNS int64 // of its last query
}

type dnsServer struct {
	end      flowEnd
	protocol uint8
	port     uint16
}

// dnsName has the recorded queries of an endpoint for one name.
type dnsName struct {
	servers []dnsServer
	// firstNS is the time of the first query that may have got IPv4 or IPv6 addresses; 0: there was none.
	firstNS [2]int64
	lastNS  int64
	logged  bool // the log has an address for the name
}

// learnedKey is an endpoint and an address that it learned from DNS.
type learnedKey struct {
	endpoint string
	addr     netip.Addr
}

type lateAddress struct {
	verdict.LearnedAddress
	loggedNS int64
}

func newDNSRecord(what PolicyOverride) dnsRecord {
	d := dnsRecord{ports: []uint16{dnsPort}, clients: map[string]*dnsClient{}, late: map[learnedKey][]lateAddress{}}
	for _, p := range what.Set {
		for _, spec := range p.Specs {
			for _, rule := range spec.Rules {
				for _, port := range rule.Ports {
					if port.DNS != nil {
						d.ports = appendOnce(d.ports, port.First)
					}
				}
			}
		}
	}
	return d
}

func appendOnce[T comparable](all []T, x T) []T {
	if slices.Contains(all, x) {
		return all
	}
	return append(all, x)
}

func (d *dnsRecord) client(name string) *dnsClient {
	c := d.clients[name]
	if c == nil {
		c = &dnsClient{names: map[string]*dnsName{}, used: map[netip.Addr]bool{}}
		d.clients[name] = c
	}
	return c
}

func family(a netip.Addr) int {
	if a.Is6() {
		return 1
	}
	return 0
}

// noteDNS remembers a flow if it is DNS traffic of an endpoint.
func (r *replayRun) noteDNS(f *flows.Flow) {
	if f.SrcName == "" || f.Verdict == flows.Dropped {
		return
	}
	if !f.Request.IsDNS() && !slices.Contains(r.dns.ports, f.Port) {
		return
	}
	c, server := r.dns.client(f.SrcName), dnsServer{flowEnd{addr: f.Dst, name: f.DstName, identity: f.DstIdentity}, f.Protocol, f.Port}
	c.lastNS = max(c.lastNS, f.LastNS)
	c.servers = appendOnce(c.servers, server)
	version := slices.Index([]uint16{typeA, typeAAAA}, f.Request.QueryType)
	if version < 0 || f.Request.RCode != 0 {
		return
	}
	name := policy.NormalizeFQDN(f.Request.Host)
	n := c.names[name]
	if n == nil {
		n = new(dnsName)
		c.names[name] = n
		r.dns.added++
	}
	n.lastNS = max(n.lastNS, f.LastNS)
	n.servers = appendOnce(n.servers, server)
	if n.firstNS[version] == 0 || f.FirstNS < n.firstNS[version] {
		n.firstNS[version] = f.FirstNS
	}
}

// readLearned collects the addresses that endpoints learned after a revision, for the destinations of the flows. The
// kernel knows an address before the log does, and much earlier if no agent ran.
func (r *replayRun) readLearned(ctx context.Context, keep *recordFilter, start log.Revision) error {
	var lastNS int64
	for i := range r.flows {
		lastNS = max(lastNS, r.flows[i].firstNS)
		if src, dst := r.ends(&r.flows[i]); src.name != "" && dst.name == "" {
			r.dns.late[learnedKey{src.name, dst.addr}] = nil
		}
	}
	head := r.Past.Newest()
	if len(r.dns.late) == 0 || start >= head {
		return nil
	}
	return r.Past.Read(ctx, start+1, head, func(rec log.Record) error {
		if !keep.mayAddAddress(rec.Event) || rec.Outcome != log.OutcomeApplied {
			return nil
		}
		e, err := log.Unmarshal(rec.Event)
		if err != nil {
			return err
		}
		for _, o := range flows.Openings(e, rec.Revision) {
			if c := r.dns.clients[o.Endpoint]; c != nil && c.names[o.Learned.Name] != nil {
				c.names[o.Learned.Name].logged = true
			}
			key := learnedKey{o.Endpoint, o.Learned.Addr}
			known, wanted := r.dns.late[key]
			if len(known) > 0 { // of the events after all flows, only the first counts
				last := known[len(known)-1]
				wanted = last.loggedNS-lastNS <= int64(logDelay) || last.Revision == rec.Revision
			}
			if wanted {
				r.dns.late[key] = append(known, lateAddress{o.Learned, rec.TimeNS})
			}
		}
		return nil
	})
}

// addUnlogged adds what only the proxy knows of the destinations of the last flows before a time.
func (r *replayRun) addUnlogged(toNS int64) {
	asked := map[learnedKey]bool{}
	for i := len(r.flows) - 1; i >= 0 && r.askProxy != nil && len(asked) < maxProxyCalls; i-- {
		f := &r.flows[i]
		src, dst := r.ends(f)
		key := learnedKey{src.name, dst.addr}
		mayUseName := src.name != "" && dst.name == ""
		if !mayUseName || toNS-f.firstNS > int64(usualLogDelay) || asked[key] {
			continue
		}
		asked[key] = true
		for _, l := range r.askProxy(fsm.ParseEndpointRef(src.name), dst.addr) {
			l.Revision = r.Past.Newest() + 1
			r.dns.late[key] = append(r.dns.late[key], lateAddress{l, toNS})
		}
	}
}

// learnedAfter returns the learned addresses that the log recorded only after a flow. The client knew those in soon
// when it sent the flow. It may have known those in later only if no agent ran.
func (r *replayRun) learnedAfter(f *flowCount) (soon, later []verdict.LearnedAddress) {
	src, dst := r.ends(f)
	if src.name == "" || dst.name != "" {
		return nil, nil
	}
	all := r.dns.late[learnedKey{src.name, dst.addr}]
	first, _ := slices.BinarySearchFunc(all, f.revision+1, func(x lateAddress, at log.Revision) int { return int(x.Revision) - int(at) })
	for _, x := range all[first:] {
		n := r.dns.client(src.name).names[x.Name]
		switch {
		case x.loggedNS-f.firstNS > int64(logDelay) && len(later) > 0 && x.Revision != later[0].Revision:
			return soon, later
		case x.loggedNS-f.firstNS > int64(logDelay), n != nil && n.firstNS[family(dst.addr)] > f.firstNS:
			later = append(later, x.LearnedAddress)
		default:
			soon = append(soon, x.LearnedAddress)
		}
	}
	return soon, later
}

// askServer returns the verdicts on a query of a flow's client; with an empty name, on its connection.
func (r *replayRun) askServer(w *replayState, f *flowCount, server dnsServer, name string) (s sides, passes bool, err error) {
	q := verdict.Question{Protocol: server.protocol, Port: server.port, TimeNS: f.firstNS, DNSName: name}
	s, ok, err := w.ask(&q, r.parties.all[f.src], server.end)
	return s, ok && s.outcome() == Allowed, err
}

// taughtBy returns those of the servers whose responses for a name pass the proxy, and so open addresses.
func (r *replayRun) taughtBy(w *replayState, f *flowCount, name string, servers []dnsServer) (out []dnsServer, err error) {
	for _, server := range servers {
		s, passes, err := r.askServer(w, f, server, name)
		if err != nil {
			return nil, err
		}
		if passes && s[policy.Egress].DNSRules != nil {
			out = append(out, server)
		}
	}
	return out, nil
}

// serversFor returns the servers that an endpoint may have asked for a name.
func (c *dnsClient) serversFor(name string) []dnsServer {
	if n := c.names[name]; n != nil {
		return n.servers
	}
	return c.servers
}

// lostNames returns the learned names whose responses the other policies would not have let pass the proxy, and those
// for which that depends on a DNS server that the record does not name.
func (r *replayRun) lostNames(f *flowCount, from *fsm.Endpoint, learned []verdict.JudgedAddress) (lost, unsure []string, err error) {
	client := r.dns.client(r.parties.all[f.src].name)
	for _, l := range learned {
		was, err := r.taughtBy(r.real, f, l.Name, client.serversFor(l.Name))
		if err != nil {
			return nil, nil, err
		}
		is, err := r.taughtBy(r.supposed, f, l.Name, was)
		if err != nil {
			return nil, nil, err
		}
		all, none := len(is) == len(was), len(is) == 0
		if len(was) == 0 { // without a server, only the rules can be compared
			before, after := r.dnsRulesOf(r.real, from, l.Name), r.dnsRulesOf(r.supposed, from, l.Name)
			all = subset(before.allow, after.allow) && (len(before.allow) == 0 || subset(after.deny, before.deny))
			passes, err := r.supposed.proxiesQuery(from, l.Name)
			if err != nil {
				return nil, nil, err
			}
			none = !passes
		}
		switch {
		case all:
		case none:
			lost = append(lost, l.Name)
		default:
			unsure = append(unsure, l.Name)
		}
	}
	return lost, unsure, nil
}

func subset(some, all []string) bool {
	return !slices.ContainsFunc(some, func(x string) bool { return !slices.Contains(all, x) })
}

// dnsRules describes the egress rules of an endpoint that matter for DNS.
type dnsRules struct {
	// allow has a text for each server and port with a DNS rule, and deny for each that a deny rule may close.
	allow, deny []string
	// opened has one name for each selector of toFQDNs, unless the DNS rules refuse it.
	opened []string
}

// dnsRulesOf returns the rules for the queries for a name; "": for any name.
func (r *replayRun) dnsRulesOf(w *replayState, e *fsm.Endpoint, name string) (out dnsRules) {
	var asked, opened []policy.FQDNSelector
	open := w.allowsEveryName(e)
	for spec, rule := range w.egressRules(e) {
		if open {
			rule = policy.EgressRule(spec, rule)
		}
		peers := []string{"any"}
		if !rule.AnyPeer {
			peers = nil
		}
		for _, p := range rule.Peers {
			peers = append(peers, p.Key())
			if p.FQDN.String() != "" {
				opened = append(opened, p.FQDN)
				if spec.Tier != policy.TierNetworkPolicy { // such a rule sends all allowed queries to the proxy
					asked, out.allow = append(asked, policy.EveryFQDN), append(out.allow, "any")
				}
			}
		}
		coversDNS := func(p policy.Port) bool {
			return p.Name != "" || slices.ContainsFunc(r.dns.ports, func(n uint16) bool { return p.First <= n && n <= p.Last })
		}
		if rule.Section.Denies() && (rule.AllPorts || slices.ContainsFunc(rule.Ports, coversDNS)) {
			out.deny = append(out.deny, peers...)
		}
		for _, p := range rule.Ports {
			if p.DNS == nil || (name != "" && !matchesAny(p.DNS.Names, name)) {
				continue
			}
			asked = append(asked, p.DNS.Names...)
			for _, peer := range peers {
				out.allow = append(out.allow, peer+" "+Port{Protocol: p.Protocol, Number: p.First}.String())
			}
		}
	}
	isPattern := func(s policy.FQDNSelector) bool { return strings.Contains(s.String(), "*") }
	for _, s := range opened {
		overlaps := func(a policy.FQDNSelector) bool {
			return (isPattern(s) && (isPattern(a) || s.Matches(a.String()))) || a.Matches(s.String())
		}
		if slices.ContainsFunc(asked, overlaps) {
			out.opened = append(out.opened, policy.NormalizeFQDN(strings.ReplaceAll(s.String(), "*", "a")))
		}
	}
	return out
}

func matchesAny(all []policy.FQDNSelector, name string) bool {
	return slices.ContainsFunc(all, func(s policy.FQDNSelector) bool { return s.Matches(name) })
}

// egressRules yields the egress rules of the specs that select an endpoint.
func (w *replayState) egressRules(e *fsm.Endpoint) iter.Seq2[*policy.Spec, *policy.Rule] {
	return func(yield func(*policy.Spec, *policy.Rule) bool) {
		labels := w.labelsOf(e)
		for p := range w.view.Policies() {
			for i := range p.Policy.Specs {
				spec := &p.Policy.Specs[i]
				if !spec.Selects(labels) {
					continue
				}
				for j := range spec.Rules {
					if rule := &spec.Rules[j]; rule.Section.Direction() == policy.Egress && !yield(spec, rule) {
						return
					}
				}
			}
		}
	}
}

// allowsEveryName reports whether the DNS rules of an endpoint refuse nothing, because it is not isolated.
func (w *replayState) allowsEveryName(e *fsm.Endpoint) bool {
	if !w.view.Corrected(fsm.CorrectionL7WithoutIsolation) || w.view.Enforcement(e.Node) == fsm.EnforceAlways {
		return false
	}
	labels := w.labelsOf(e)
	for p := range w.view.Policies() {
		for i := range p.Policy.Specs {
			if spec := &p.Policy.Specs[i]; policy.Isolates(spec, policy.Egress) && spec.Selects(labels) {
				return false
			}
		}
	}
	return true
}

// proxiesQuery reports whether the queries of an endpoint for a name pass the proxy, at any server.
func (w *replayState) proxiesQuery(e *fsm.Endpoint, name string) (bool, error) {
	e, ok := w.view.Endpoint(e.Ref)
	if !ok {
		return false, nil
	}
	a, err := w.verdicts.Reach(verdict.Question{
		From:     verdict.Party{Endpoint: e},
		To:       verdict.Party{Name: name},
		Protocol: policy.ProtoUDP,
		Port:     dnsPort,
	})
	return err == nil && a.Name.Query == verdict.QueryAllowed, err
}

// labelsOf returns the labels of an endpoint's identity; nil for no endpoint.
func (w *replayState) labelsOf(e *fsm.Endpoint) policy.Labels {
	if e == nil {
		return nil
	}
	if e, ok := w.view.Endpoint(e.Ref); ok { // each state numbers identities in its own way
		if id, ok := w.view.Identity(e.Identity); ok {
			return id.Labels
		}
	}
	return nil
}

// unknownNames returns names by which the client of a flow may have learned its destination under the other policies,
// although the log does not have that. hasName says that the log has some name for the address.
func (r *replayRun) unknownNames(f *flowCount, from *fsm.Endpoint, hasName bool) (names []string, err error) {
	src, dst := r.ends(f)
	client := r.dns.client(src.name)
	for name, n := range client.names {
		// The log may get the response in a moment.
		ns := n.firstNS[family(dst.addr)]
		justAsked := ns != 0 && ns <= f.firstNS && f.firstNS-ns < int64(logDelay)
		if !hasName && !n.logged && justAsked {
			if _, known := r.real.view.NameOf(from.Ref, name); !known {
				names = append(names, name)
			}
		}
	}
	unseen := client.unseen && !hasName
	if !unseen && len(client.servers) == 0 {
		unseen = len(r.dnsRulesOf(r.real, from, "").allow) == 0
	}
	for _, server := range client.servers {
		was, passed, err := r.askServer(r.real, f, server, "")
		if err != nil {
			return nil, err
		}
		is, passes, err := r.askServer(r.supposed, f, server, "")
		if err != nil {
			return nil, err
		}
		if passed && passes {
			gainsDNSRules := was[policy.Egress].DNSRules == nil && is[policy.Egress].DNSRules != nil
			unseen = unseen || gainsDNSRules
		}
	}
	if unseen {
		names = append(names, r.dnsRulesOf(r.supposed, from, "").opened...)
	}
	return names, nil
}

// learn changes a question, so that its client has learned what it would have under the other policies. If the record
// leaves that open, it also returns a question for the other case, and what the record lacks. learned is what the log has.
func (r *replayRun) learn(
	f *flowCount, q *verdict.Question, was *verdict.Side, learned []verdict.JudgedAddress,
) (other *verdict.Question, missing string, err error) {
	lost, unsure, err := r.lostNames(f, q.From.Endpoint, learned)
	if err != nil {
		return nil, "", err
	}
	q.NotLearned = slices.Concat(q.NotLearned, lost)
	other = new(*q)
	src, dst := r.ends(f)
	is, ok, err := r.supposed.ask(q, src, dst)
	if err != nil || !ok {
		return nil, "", err
	}
	client := r.dns.client(src.name)
	if is[policy.Egress].Allowed {
		client.used[dst.addr] = true
		if len(unsure) == 0 {
			return nil, "", nil
		}
		other.NotLearned = slices.Concat(q.NotLearned, unsure)
		return other, missingDNSServer, nil
	}
	names, err := r.unknownNames(f, q.From.Endpoint, len(learned) > 0)
	missing = missingDNSResponses
	noNames := len(names) == 0 && len(lost) == 0
	if noNames && client.used[dst.addr] && !was.ByName {
		// With toFQDNs an address stays open after its TTL while a connection to it lasts.
		names, missing = r.dnsRulesOf(r.supposed, q.From.Endpoint, "").opened, missingConnectionEnds
	}
	if len(names) == 0 || err != nil {
		return nil, "", err
	}
	other.ExtraLearned = slices.Clone(q.ExtraLearned)
	if missing == missingConnectionEnds { // these names had expired
		other.NotLearned = nil
	}
	for _, name := range names {
		other.ExtraLearned = append(other.ExtraLearned, verdict.LearnedAddress{Name: name, Addr: dst.addr, ExpiresNS: fsm.UntilClosed})
	}
	return other, missing, nil
}

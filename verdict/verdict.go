// Package verdict answers whether a client can reach what it dials, and why. [Reach] follows the connection:
//
//	DNS name -> addresses -> service -> backends -> policy -> rules for requests
//
// [Ask] is the last two steps alone. It combines the egress policies at one end with the ingress policies at the
// other, and names the rules and events that decide. The package is pure. The View may have any revision, and the caller
// provides the tables.
//
// This asks whether web may connect to db:
//
//	from, err := verdict.ParseParty(view, "default/web")
//	to, err := verdict.ParseParty(view, "default/db")
//	q := verdict.Question{From: from, To: to, Protocol: policy.ProtoTCP, Port: 5432}
//	answer, err := verdict.Ask(view, verdict.Projected(view), q)
package verdict

import (
	"cmp"
	"errors"
	"fmt"
	"iter"
	"net/netip"
	"slices"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/projections"
	"github.com/varve-net/varve/verdict/finding"
)

// Errors of this package.
var (
	// ErrParty: nobody has the name or address of a party.
	ErrParty = errors.New("no such party")
	// ErrFamily: the parties have no address family in common, or the protocol does not
	// exist in it.
	ErrFamily = errors.New("no address family in common")
)

// Question is about the first packet of a connection.
type Question struct {
	From, To Party
	Protocol uint8  // IP protocol number
	Port     uint16 // of the destination; the type for ICMP and ICMPv6; 0 for a protocol without ports
	// TimeNS is the time of the connection, in Unix time, because learned addresses expire.
	// 0 means the time of the View.
	TimeNS int64
	// ExtraLearned are addresses that From has learned, but that are not in the View. The log gets
	// them a moment after the kernel.
	ExtraLearned []LearnedAddress
	// NotLearned are DNS names whose addresses do not count, as if From had never got a response for them.
	NotLearned []string
	// Request, if set, is a request over the connection. ServerName is the server's name
	// that a TLS client sends.
	Request    *policy.HTTPRequest
	ServerName string
	// DNSName, if set, is the name in a DNS question over the connection.
	DNSName string
	// TunnelPort is the UDP port of the tunnel between nodes; 0: the default.
	TunnelPort uint16
	// KubeProxyNode is a node that leaves services to kube-proxy; "": none is known. The log does not have that setting.
	KubeProxyNode string
	// DNSNameError says that DNS proxies are known to refuse queries with NXDOMAIN. The log does not have that setting.
	DNSNameError bool
	// IPVersion is 4 or 6 if the connection is known to have that family; 0: [Reach] judges each family that both
	// ends have. It matters only if To is an endpoint or a node without an address.
	IPVersion uint8
	// Lookups tell [Reach] what it cannot read in the View; nil: nothing.
	Lookups Lookups
}

// Reason says why one direction is allowed or denied.
type Reason string

// Reasons.
const (
	// NoPolicy: the subject is neither an endpoint of the cluster nor a node that a policy
	// selects.
	NoPolicy Reason = "no policy covers it"
	// Elsewhere: the subject belongs to another cluster, whose policies are not known here.
	Elsewhere Reason = "its own cluster decides"
	// Itself: an endpoint can always reach itself.
	Itself Reason = "itself"
	// AlwaysOpen: no policy for a node can close this connection.
	AlwaysOpen Reason = "always open on nodes"
	// ByRule: the rules in Side.Rules decide.
	ByRule Reason = "rule"
	// NotIsolated: no policy isolates the subject in this direction.
	NotIsolated Reason = "not isolated"
	// ByRequest: the port is open for some requests, but not for this one.
	ByRequest Reason = "no rule allows the request"
	// ByDNSName: the port is open for DNS questions about some names, but not about this one.
	ByDNSName Reason = "no rule allows the name"
	// DefaultDeny: the policies in Side.Isolated isolate the subject, and no rule allows
	// the connection.
	DefaultDeny Reason = "default deny"
	// AlwaysEnforced: no policy isolates the subject, but its node does, and no rule allows
	// the connection.
	AlwaysEnforced Reason = "default deny: its node has enable-policy=always"
	// NeverEnforced: the subject's node enforces no policy.
	NeverEnforced Reason = "not enforced: its node has enable-policy=never"
	// UnknownClient: the rules allow unmanaged clients, but such a client might be a container that they deny.
	UnknownClient Reason = "the client is unknown, and might be a container that a rule denies"
	// UnknownDestination is the same for egress.
	UnknownDestination Reason = "the destination is unknown, and might be a container that a rule denies"
	// NotEvaluated: the connection ends before it meets any policy. [Answer.Result] says why.
	NotEvaluated Reason = "not evaluated"
)

// Answer has the verdicts of both directions.
type Answer struct {
	Question
	Revision log.Revision // of the View
	Egress   Side         // of From
	Ingress  Side         // of To
	// Name is set if the question is about a DNS name.
	Name *Name

	// The other fields are set only by [Reach].

	// Result says in a stable word what happens to the connection.
	Result Result
	// Conclusion says why. Assumptions say what the log cannot know, and may have a [finding.Gap]. Do not change them.
	Conclusion, Assumptions []finding.Finding
	// Service is set if the client dials a service. If it has backends, the Question and both sides are those of
	// Service.Judged.
	Service *Service
	// HostPort is what the client dials, if that is a host port. The Question and both sides are then those of its endpoint.
	HostPort netip.AddrPort
	// Evidence has the rows behind the steps before policy.
	Evidence []Evidence
}

// Allowed reports whether the connection is allowed.
func (a *Answer) Allowed() bool { return a.Egress.Allowed && a.Ingress.Allowed && !a.Result.refuses() }

// Refused reports whether a client that tries now would fail. Unlike [Answer.Allowed], it assumes that the client first looks
// up the name.
func (a *Answer) Refused() bool { return !a.Allowed() && a.Result != ResultNotLookedUp }

// Audited reports whether the connection is allowed only because of audit mode.
func (a *Answer) Audited() bool { return a.Allowed() && (a.Egress.Audited || a.Ingress.Audited) }

// Side is the verdict of one direction.
type Side struct {
	Allowed bool
	// Audited says that audit mode allows what would be denied. Reason, Rules and Isolated
	// then say why it would be denied.
	Audited bool
	Reason  Reason
	// Rules are the rules that decided, in the order of policies. Several rules may have
	// led to the same row; then all are listed.
	Rules []Rule
	// PassedBy are the rules with the action Pass that have handed the connection to the next tier, in order.
	PassedBy []Rule
	// Isolated are the specs that isolate the subject. It is set for DefaultDeny and ProtocolClosed.
	Isolated []Isolation
	// Row is the policy row that decided; nil if none did. Its Cause has every event from
	// which it follows.
	Row *projections.PolicyRow
	// Table, Class and Peer are the ids that the subject's tables have for the two parties.
	// ClassName is the readable name of the class.
	Table, Class, Peer uint64
	ClassName          string
	// ByName says that the connection is denied unless a learned address opens it. Learned
	// is then what the subject has learned about the address, sorted by name; empty if it
	// never asked.
	ByName  bool
	Learned []JudgedAddress
	// Requests are the requests for which the port is open; nil if it is open for
	// everything. RequestAnswer is what they decide about the question's request; nil if
	// the question has none, or if requests are not checked.
	Requests      *policy.L7Rules
	RequestAnswer *policy.L7Answer
	// Names are the names that may be asked for. It is set if the question has a DNSName, and
	// questions are checked.
	Names projections.NameSet
	// DNSRules are the names that may be asked for, whatever the question is. It is nil unless the DNS proxy gets
	// the connection.
	DNSRules *projections.NameSet
}

// Rule is a rule of a policy in force.
type Rule struct {
	projections.RuleRef
	Revision log.Revision // of the event that set the policy; 0 for an implicit rule
}

// Isolation is a spec that isolates an endpoint in one direction.
type Isolation struct {
	Policy   policy.Ref
	Spec     int // index in `specs`, 0 for `spec`
	Revision log.Revision
}

// TablesOf returns the tables of an endpoint's node, or at least the part that
// projections.BuildEndpoint computes.
type TablesOf func(*fsm.Endpoint) (*projections.Tables, error)

// Projected returns a TablesOf that computes the tables from a View.
func Projected(view fsm.View) TablesOf {
	return func(e *fsm.Endpoint) (*projections.Tables, error) {
		if e.ID == projections.HostID {
			return projections.BuildHost(view, e.Node)
		}
		return projections.BuildEndpoint(view, e.Ref)
	}
}

// Remembered returns a TablesOf that asks another one only once for each endpoint. It is not safe for concurrent use.
func Remembered(of TablesOf) TablesOf {
	known := map[*fsm.Endpoint]*projections.Tables{}
	return func(e *fsm.Endpoint) (t *projections.Tables, err error) {
		if known[e] == nil {
			known[e], err = of(e)
		}
		return known[e], err
	}
}

// Ask returns what policies decide about a packet, whose destination is already a backend and not a service. The
// tables must belong to the same View. The error is ErrFamily, ErrParty, or an error from tables.
func Ask(view fsm.View, tables TablesOf, q Question) (*Answer, error) {
	if err := q.From.checkClient(); err != nil {
		return nil, err
	}
	if q.To.Name != "" {
		return askName(view, q, func(q Question) (*Answer, error) { return Ask(view, tables, q) })
	}
	if q.To.IsService() {
		return nil, fmt.Errorf("to %s: %w; policies apply to its backends, so call Reach", q.To, ErrParty)
	}
	from, to, ipv6, err := addresses(q)
	if err != nil {
		return nil, err
	}
	q.From, q.To = q.From.ofNodeAt(from), q.To.ofNodeAt(to)
	a := &Answer{Question: q, Revision: view.Revision()}
	if q.From.Endpoint != nil && q.From.Endpoint == q.To.Endpoint {
		a.Egress = Side{Allowed: true, Reason: Itself}
		a.Ingress = a.Egress
		return a, nil
	}
	if a.Egress, err = side(view, tables, policy.Egress, q.From, q.To, to, ipv6, q); err != nil {
		return nil, err
	}
	a.Ingress, err = side(view, tables, policy.Ingress, q.To, q.From, from, ipv6, q)
	return a, err
}

// side returns the verdict of the subject's policies in one direction. addr is the other
// party's address in the connection's family; it is not valid if the party has none.
func side(view fsm.View, tables TablesOf, d policy.Direction, subject, other Party, addr netip.Addr, ipv6 bool, q Question) (Side, error) {
	e := subject.Endpoint
	if e == nil {
		e = hostOf(view, subject, other)
	}
	if e == nil {
		return Side{Allowed: true, Reason: NoPolicy}, nil
	}
	if e.Cluster() != "" {
		return Side{Allowed: true, Reason: Elsewhere}, nil
	}
	if subject.Endpoint != nil && isMulticast(addr) {
		return Side{Reason: multicast}, nil
	}
	if subject.Endpoint != nil && policy.IsPortless(q.Protocol) {
		return decider{view: view, policies: view.Policies()}.portlessSide(d, e, other, addr, q.Protocol), nil
	}
	t, err := tables(e)
	if err != nil {
		return Side{}, err
	}
	peer := uint64(other.Identity)
	switch {
	case addr.IsValid():
		peer = t.PeerOf(addr)
	case other.Identity == abi.IdentityWorld, abi.IsWorld(abi.BaseClass(peer)):
		peer = t.WorldPeer(ipv6)
	}
	asked := projections.Question{Endpoint: e.ID, Direction: abi.Direction(d), Peer: peer, Protocol: q.Protocol, Port: q.Port}
	return decider{view, t, view.Policies(), compileRequests}.decide(e, asked, other, addr, q)
}

// decider has what the verdict of one direction follows from.
type decider struct {
	view     fsm.View
	tables   *projections.Tables
	policies iter.Seq[*fsm.Policy] // at least those that select the subject
	compile  func([]projections.RequestRules) (*requestRules, error)
}

// decide asks the tables of the subject e, and explains their answer.
func (by decider) decide(e *fsm.Endpoint, asked projections.Question, other Party, addr netip.Addr, q Question) (Side, error) {
	view, t, d, peer := by.view, by.tables, policy.Direction(asked.Direction), asked.Peer
	got, err := t.Verdict(asked)
	if err == nil {
		got, err = byLinkRange(t, asked, addr, got)
	}
	if err != nil {
		return Side{}, fmt.Errorf("%s of %s: %w", d, e.Ref, err)
	}
	hasRules := got.Table != 0 || got.Ref.Flags&abi.PolicyEnforced != 0
	if hasRules && addr.Is6() && policy.IsRefusedHeader(q.Protocol) { // only a node gets here with these
		return Side{Allowed: got.AuditMode, Audited: got.AuditMode, Reason: ProtocolHeader}, nil
	}
	s := Side{ByName: got.ByName}
	if got.ByName && addr.IsValid() {
		if got, err = s.byName(view, t, asked, got.Table, addr, q); err != nil {
			return Side{}, fmt.Errorf("%s of %s: %w", d, e.Ref, err)
		}
	}
	s.Allowed, s.Audited, s.Row, s.Table, s.Class, s.Peer = got.Verdict == abi.VerdictAllow, got.Audited, got.Row, got.Table, got.Class, peer
	s.ClassName = t.Names[got.Class]
	for _, ref := range got.PassedBy {
		s.PassedBy = append(s.PassedBy, ruleAt(view, ref))
	}
	switch {
	case got.Unknown && d == policy.Egress:
		s.Reason = UnknownDestination
	case got.Unknown:
		s.Reason = UnknownClient
	case !got.Default:
		s.Reason = ByRule
		for _, ref := range got.Row.Cause.Deciding(!s.Allowed || s.Audited) {
			s.Rules = append(s.Rules, ruleAt(view, ref))
		}
	case view.Enforcement(e.Node) == fsm.EnforceNever:
		s.Reason = NeverEnforced
	case s.Allowed && !s.Audited:
		s.Reason = NotIsolated
	default:
		s.Reason = DefaultDeny
		s.Isolated = isolations(view, by.policies, d, e, s.Audited)
		if len(s.Isolated) == 0 && view.Enforcement(e.Node) == fsm.EnforceAlways {
			s.Reason = AlwaysEnforced
		}
	}
	if e.ID == projections.HostID && (!s.Allowed || s.Audited) && isAlwaysOpen(view, e.Node, d, other, addr, q) {
		return Side{Allowed: true, Reason: AlwaysOpen}, nil
	}
	if names := got.Names; s.Allowed && got.DNS != nil {
		s.DNSRules = &names
	}
	if err := s.judgeDNSName(view, &got, q.DNSName); err != nil {
		return Side{}, fmt.Errorf("%s of %s: %w", d, e.Ref, err)
	}
	if err := s.judgeRequest(by, got.Requests, got.AuditMode, q); err != nil {
		return Side{}, fmt.Errorf("%s of %s: %w", d, e.Ref, err)
	}
	return s, nil
}

// judgeRequest decides about the question's request, as the proxy does. The request may
// match any of the rules. audited says that the endpoint is in audit mode.
func (s *Side) judgeRequest(by decider, texts []projections.RequestRules, audited bool, q Question) error {
	if !s.Allowed || len(texts) == 0 {
		return nil
	}
	rules, err := by.compile(texts)
	if err != nil {
		return err
	}
	matcher := rules.matcher
	s.Requests, audited = matcher.L7Rules, audited || rules.audit
	var answer policy.L7Answer
	switch {
	case q.Request != nil:
		answer = matcher.Request(q.Request)
		if answer.Allowed || q.Request.HasStandIns {
			break
		}
		if secret := matcher.DecidingSecret(q.Request); secret != "" {
			return &policy.SecretError{Secret: secret}
		}
	case q.ServerName != "":
		answer = matcher.ServerName(q.ServerName)
	default:
		return nil
	}
	s.RequestAnswer = &answer
	if !answer.Allowed {
		s.Reason, s.Audited = ByRequest, s.Audited || audited
		s.Allowed = s.Audited
	}
	return nil
}

// requestRules are the rules for requests of several rows, merged and compiled.
type requestRules struct {
	matcher *policy.L7Matcher
	audit   bool // some are in audit mode
}

func compileRequests(texts []projections.RequestRules) (out *requestRules, err error) {
	out = new(requestRules)
	all := make([]*policy.L7Rules, len(texts))
	for i, text := range texts {
		if all[i], err = policy.ParseL7Rules(string(text)); err != nil {
			return nil, err
		}
		out.audit = out.audit || all[i].Audit
	}
	out.matcher, err = policy.MergeL7(all...).Matcher()
	return out, err
}

// byName asks the tables again, now with what the subject has learned about the address.
func (s *Side) byName(view fsm.View, t *projections.Tables, asked projections.Question, table uint64, addr netip.Addr, q Question) (projections.Answer, error) {
	otherAddress := func(f LearnedAddress) bool { return f.Addr != addr }
	learned := MergeLearned(LearnedAt(view, q.From.Endpoint, addr), slices.DeleteFunc(slices.Clone(q.ExtraLearned), otherAddress))
	learned = slices.DeleteFunc(learned, func(f LearnedAddress) bool { return slices.Contains(q.NotLearned, f.Name) })
	now := cmp.Or(q.TimeNS, view.TimeNS())
	for _, f := range learned {
		one := asked
		one.Learned = t.Opens(table, f.Name)
		got, err := t.Verdict(one)
		if err != nil {
			return got, err
		}
		known := JudgedAddress{f, NoRule}
		switch {
		case got.Named && f.ExpiresNS > now:
			known.Status = Admits
		case got.Named:
			known.Status = Expired
		}
		s.Learned = append(s.Learned, known)
	}
	asked.Learned = LearnedClasses(t, table, learned, now)
	if err := sortByRule(view, t, asked); err != nil {
		return projections.Answer{}, err
	}
	return t.Verdict(asked)
}

func ruleAt(view fsm.View, ref projections.RuleRef) Rule {
	r := Rule{RuleRef: ref}
	if p, ok := view.Policy(ref.Policy); ok && ref.Implicit == "" {
		r.Revision = p.Revision
	}
	return r
}

// isolations returns the specs that isolate an endpoint, in the order of policies. With
// audited, it includes those in audit mode.
func isolations(view fsm.View, policies iter.Seq[*fsm.Policy], d policy.Direction, e *fsm.Endpoint, audited bool) []Isolation {
	id, ok := view.Identity(e.Identity)
	if n, known := view.Node(e.Node); known && e.ID == projections.HostID {
		_, id, ok = projections.HostOf(view, n)
	}
	if !ok {
		return nil
	}
	var out []Isolation
	for p := range policies {
		for i := range p.Policy.Specs {
			if spec := &p.Policy.Specs[i]; spec.DefaultDeny[d] && (audited || !spec.Audit) && spec.Selects(id.Labels) {
				out = append(out, Isolation{p.Policy.Ref, i, p.Revision})
			}
		}
	}
	return out
}

// addresses returns the addresses of both parties in one family, IPv4 if possible. A party
// that is only known by its identity gets the zero Addr.
func addresses(q Question) (from, to netip.Addr, ipv6 bool, err error) {
	for _, v6 := range []bool{false, true} {
		if v6 && q.Protocol == policy.ProtoICMP || !v6 && q.Protocol == policy.ProtoICMPv6 {
			continue
		}
		from, fromOK := q.From.address(v6)
		to, toOK := q.To.address(v6)
		if fromOK && toOK {
			return from, to, v6, nil
		}
	}
	return from, to, false, fmt.Errorf("%s to %s, %s: %w", q.From, q.To, policy.ProtocolName(q.Protocol), ErrFamily)
}

// Backends returns the answer for each server that may get a connection.
func Backends(a *Answer) []*Answer {
	if a.Service != nil {
		return a.Service.Backends
	}
	return []*Answer{a}
}

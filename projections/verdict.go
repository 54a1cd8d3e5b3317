package projections

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"

	"github.com/varve-net/varve/bpf/abi"
)

// Question asks what the policies of an endpoint decide about a connection in one
// direction.
type Question struct {
	Endpoint  uint32 // id of an endpoint of this node
	Direction abi.Direction
	// Peer is the other side: the result of PeerOf for its address, or a reserved identity.
	Peer     uint64
	Protocol uint8  // IP protocol number
	Port     uint16 // destination port; the type for ICMP and ICMPv6
	// Learned are the classes of names by which the endpoint knows the peer's address at
	// that moment (Tables.Opens). They matter only for peers in the world.
	Learned []uint64
}

// Answer has the verdict and the reason for it.
type Answer struct {
	Verdict abi.Verdict // allow or deny, never none
	// Default says that no row matched, so the default of the direction decided.
	Default bool
	// Audited says that the policies would deny the connection, but audit mode allows it.
	// Then Verdict is allow, and Default and Row say what would deny it.
	Audited bool
	// Unknown says that the rules allow the peer, but it is an unknown container and might be one that they deny.
	// Then Default is set.
	Unknown bool
	// Row is the row that decided; nil for a default. Its Cause has the rules and events.
	Row   *PolicyRow
	Table uint64 // the policy table that was used; 0 if the endpoint has no rules for the direction
	Class uint64 // the peer's class in the scope, or its base class
	// ByName says that only a rule about DNS names could allow the connection, so the rows
	// of Question.Learned were looked up.
	ByName bool
	// Named says that such a row allows it.
	Named bool
	// PassedBy are the rules that have handed the connection to the next tier, in order.
	PassedBy []RuleRef
	// Ref is the endpoint's policy in this direction.
	Ref abi.PolicyRef
	// Requests are the allowed requests. A request may match any of them. None means that
	// every request is allowed.
	Requests []RequestRules
	// AuditMode says that the endpoint is in audit mode, so that other requests pass, too.
	AuditMode bool
	// DNS is the row that sends the connection to the DNS proxy, and Names are the names that may
	// be asked for. If DNS is nil, questions are not checked.
	DNS   *PolicyRow
	Names NameSet
}

// PeerOf returns the peer for an address. It searches in the same order as the BPF
// programs: the exact address, the longest prefix, the world.
func (t *Tables) PeerOf(a netip.Addr) uint64 {
	addr := abi.AddrFrom(a)
	for bits := 128; bits >= 0; bits-- {
		if row, ok := t.IPCache.Get(Prefix{PrefixLen: uint32(bits), Addr: addr.Masked(uint32(bits))}); ok {
			return row.Value.Peer
		}
	}
	return abi.WorldPeer(a.Unmap().Is6())
}

// WorldPeer returns the peer for addresses of a family that match no other prefix.
func (t *Tables) WorldPeer(ipv6 bool) uint64 {
	all := netip.PrefixFrom(netip.IPv4Unspecified(), 0)
	if ipv6 {
		all = netip.PrefixFrom(netip.IPv6Unspecified(), 0)
	}
	if row, ok := t.IPCache.Get(PrefixFrom(all)); ok {
		return row.Value.Peer
	}
	return abi.WorldPeer(ipv6)
}

// Verdict decides in the same way as the BPF programs for the first packet of a flow. There is one difference: the
// programs always let an endpoint reach itself. The error is ErrUnknownEndpoint if the endpoint is not on this node,
// or ErrTooLarge.
// For a container, no row decides about a protocol without ports: ask package verdict.
func (t *Tables) Verdict(q Question) (Answer, error) {
	ep, ok := t.Endpoints.Get(EndpointKey{ID: q.Endpoint})
	if !ok {
		return Answer{}, fmt.Errorf("endpoint %d: %w", q.Endpoint, ErrUnknownEndpoint)
	}
	ref := ep.Value.Egress
	if q.Direction == abi.Ingress {
		ref = ep.Value.Ingress
	}
	if err := t.checkComputed(q); err != nil {
		return Answer{}, err
	}
	packet := abi.Question{Direction: q.Direction, Peer: q.Peer, Protocol: q.Protocol, Port: q.Port}
	if p := t.postponed[ref.Table]; p != nil {
		filled, err := p.tablesFor(t, ref, packet)
		if err != nil {
			return Answer{}, err
		}
		return filled.Verdict(q)
	}
	d := abi.Decide(rows{t}, &ref, packet, func() []uint64 { return q.Learned })
	why, audited, row := d.Outcome(ref.Flags)
	a := Answer{Verdict: abi.VerdictAllow, Default: row == nil, Audited: audited, Table: ref.Table, Class: d.Class, ByName: d.ByName, Named: d.Named, Ref: ref}
	a.AuditMode = ref.Flags&abi.PolicyAudit != 0
	if why != abi.Forwarded && !audited {
		a.Verdict = abi.VerdictDeny
	}
	if row != nil {
		a.Row, _ = t.Policy.Get(row.Key)
	}
	if found := cmp.Or(row, d.Undecided); found != nil {
		a.explainTiers(t, found.Key)
	}
	unmanaged := q.Peer&abi.PeerCIDR == 0 && uint32(q.Peer) == abi.IdentityUnmanaged
	if a.Verdict == abi.VerdictAllow && !(audited && a.AuditMode) && unmanaged && ref.Flags&abi.PolicyExcludesPods != 0 {
		if a.Unknown, a.Default, a.Row, a.Audited = true, true, nil, a.AuditMode; !a.AuditMode {
			a.Verdict = abi.VerdictDeny
		}
	}
	if d.DNS != nil {
		a.DNS, _ = t.Policy.Get(d.DNS.Key)
		if r, ok := t.Questions.Get(QuestionKey{d.DNS.Value.Row}); ok {
			a.Names = r.Value
		}
	}
	for _, row := range d.L7 {
		if r, ok := t.Requests.Get(RequestKey{row.Value.Row}); ok {
			a.Requests = append(a.Requests, r.Value)
		}
	}
	return a, nil
}

// Deciding returns those rules of a policy row that have decided about a packet. denied says that the packet was dropped,
// or would be without audit mode. One row may stand for rules that allow, and for rules that deny.
func (c Cause) Deciding(denied bool) []RuleRef {
	denies := func(r RuleRef) bool { return r.Section.Denies() }
	both := slices.ContainsFunc(c.Rules, denies)
	return slices.DeleteFunc(slices.Clone(c.Rules), func(r RuleRef) bool { return r.Section.Passes() || both && denies(r) != denied })
}

// explainTiers sets what the cause of a row says about tiers.
func (a *Answer) explainTiers(t *Tables, key abi.PolicyKey) {
	row, _ := t.Policy.Get(key)
	decided := false
	for _, r := range row.Cause.Rules {
		if r.Section.Passes() {
			a.PassedBy = append(a.PassedBy, r)
		} else {
			decided = decided || !a.Audited || r.Section.Denies()
		}
	}
	if !decided { // the row only sends questions to the DNS proxy, or lets pass what a default deny in audit mode reports
		a.Default, a.Row = true, nil
	}
}

// rows lets abi.Decide read the tables.
type rows struct{ *Tables }

func (t rows) Class(k abi.ClassKey) (v abi.ClassValue, ok bool) {
	row, ok := t.Classes.Get(k)
	if ok {
		v = row.Value
	}
	return v, ok
}

func (t rows) Policy(k abi.PolicyKey) (v abi.PolicyValue, ok bool) {
	row, ok := t.Tables.Policy.Get(k)
	if ok {
		v = row.Value
	}
	return v, ok
}

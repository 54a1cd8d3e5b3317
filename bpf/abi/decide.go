package abi

import "encoding/binary"

// Rows finds rows in the kernel's maps, or in the tables that these maps should match.
type Rows interface {
	Class(ClassKey) (ClassValue, bool)
	Policy(PolicyKey) (PolicyValue, bool)
}

// PolicyRow is a row of the policy map.
type PolicyRow struct {
	Key   PolicyKey
	Value PolicyValue
}

// Question asks for the verdict of an endpoint's policy, in one direction, on the first
// packet of a flow.
type Question struct {
	Direction Direction
	Peer      uint64 // the other side, as in the ipcache
	Protocol  uint8  // IP protocol number
	Port      uint16 // of the destination; the type for ICMP and ICMPv6
}

// Decision contains what the rows say. Outcome says what happens to the packet.
type Decision struct {
	// Verdict is the verdict of Row. VerdictNone: no row decides, and the default of the
	// direction applies.
	Verdict Verdict
	Row     *PolicyRow
	// Audited is the row with which a policy in audit mode would deny; nil: there is none.
	Audited *PolicyRow
	// DNS is the row that sends the packet to the DNS proxy; nil: there is none.
	DNS *PolicyRow
	// L7 are the rows with which the proxy for requests judges the content. One of them is
	// enough to allow a request. If there are none, the packet does not go to that proxy.
	L7    []*PolicyRow
	plain bool // a row has PolicyPlain
	// Class is the class that was found for the peer.
	Class uint64
	// ByName says that the rows for DNS names were searched, because the packet would
	// otherwise be denied.
	ByName bool
	// Named says that a row for DNS names allows the packet.
	Named bool
	// Undecided is a row that was found, but says nothing. Its cause may have rules that passed the packet on.
	Undecided *PolicyRow
}

// NameClass returns the class in the keys of the rows for a class of DNS names, if the peer has the class peer.
func (r *PolicyRef) NameClass(names, peer uint64) uint64 {
	if r.Flags&PolicyNamesByClass == 0 {
		return names
	}
	return names ^ peer
}

// Decide decides who may reach whom. Outside of the BPF programs, this is the only place
// that does so. Its result is that of decide() and decide_by_name() in
// bpf/include/policy/policy.h, and a test in package bpf compares them. known returns the DNS name
// classes with which the endpoint knows the peer's address. Decide calls it only if they
// matter.
func Decide(rows Rows, ref *PolicyRef, q Question, known func() []uint64) Decision {
	peer := q.Peer
	if q.Direction == Ingress {
		peer = IngressPeer(peer)
	}
	d := Decision{Class: BaseClass(peer)}
	if v, ok := rows.Class(ClassKey{Scope: ref.Scope, Peer: peer}); ok {
		d.Class = v.Class
	}
	if IsOwnClass(d.Class) {
		d.probe(rows, ref.Table, d.Class, ref.ClassLens, q)
	}
	if base := BaseOf(d.Class); base != ClassAny {
		d.probe(rows, ref.Table, base, ref.BaseLens, q)
	}
	d.probe(rows, ref.Table, ClassAny, ref.AnyLens, q)
	if d.plain {
		d.L7 = nil
	}
	d.ByName = q.Direction == Egress && ref.Flags&PolicyFQDN != 0 && IsWorld(BaseClass(peer)) && d.namesMatter(ref.Flags)
	if !d.ByName {
		return d
	}
	for _, class := range known() {
		d.probe(rows, ref.Table, ref.NameClass(class, d.Class), ref.ClassLens, q)
	}
	d.Named = d.Named || ref.Flags&PolicyNamesByClass == 0 && d.Verdict == VerdictAllow
	if d.plain {
		d.L7 = nil
	}
	return d
}

// namesMatter reports whether a row for DNS names could change the decision.
func (d *Decision) namesMatter(flags uint32) bool {
	if d.Verdict == VerdictNone && flags&(PolicyEnforced|PolicyAuditDefault) != 0 {
		return true
	}
	return flags&PolicyNamesByClass != 0 && (d.Verdict == VerdictDeny || d.Audited != nil || len(d.L7) > 0)
}

// Outcome applies the flags of a direction to the decision, like audit() in
// bpf/include/policy/policy.h. why is the reason to drop the packet, or Forwarded. If audited is
// true, the packet passes because of audit mode. row is the row that decided; nil: the
// default did.
func (d *Decision) Outcome(flags uint32) (why Reason, audited bool, row *PolicyRow) {
	switch {
	case d.Verdict == VerdictDeny:
		return PolicyDenied, flags&PolicyAudit != 0, d.Row
	case d.Verdict == VerdictNone && flags&PolicyEnforced != 0:
		return PolicyDefaultDeny, flags&PolicyAudit != 0, nil
	case d.Audited != nil:
		return PolicyDenied, true, d.Audited
	case d.Verdict == VerdictNone && flags&PolicyAuditDefault != 0:
		return PolicyDefaultDeny, true, nil
	}
	return Forwarded, false, d.Row
}

// IngressPeer returns the peer as ingress policy sees it, without the named ports of the
// sender. Other nodes keep their whole number, which says which selectors match them.
func IngressPeer(peer uint64) uint64 {
	if id := uint32(peer); peer&PeerCIDR != 0 || id == IdentityRemoteNode || id == IdentityKubeAPIServer {
		return peer
	}
	return uint64(uint32(peer))
}

// probe searches the rows of a class: first the one with the most port bits, and if there
// is none, the one for all protocols. lens says which lengths exist.
func (d *Decision) probe(rows Rows, table, class uint64, lens uint32, q Question) {
	key := PolicyKey{Table: table, Class: class, Protocol: q.Protocol}
	for bits := 16; bits >= 0; bits-- {
		if lens&(1<<bits) == 0 {
			continue
		}
		binary.BigEndian.PutUint16(key.PortBE[:], q.Port&uint16(uint32(0xffff0000)>>bits))
		key.PortBits = uint8(bits)
		if v, ok := rows.Policy(key); ok {
			d.note(key, v)
			return
		}
	}
	if lens&LensAllProtocols != 0 {
		key = PolicyKey{Table: table, Class: class}
		if v, ok := rows.Policy(key); ok {
			d.note(key, v)
		}
	}
}

// note adds a row to the decision. A deny has priority over every allow. Of two equal
// verdicts, the first one counts.
func (d *Decision) note(k PolicyKey, v PolicyValue) {
	row := &PolicyRow{k, v}
	if audited := v.Flags&PolicyAudited != 0; v.Flags&PolicyOverrides != 0 {
		if audited && d.Named && d.Audited == nil {
			return // another name allows it without audit mode
		}
		if !d.Named || !audited && d.Audited != nil {
			*d = Decision{Class: d.Class, ByName: d.ByName, Named: true}
		}
	}
	if d.Undecided == nil && v.Verdict == VerdictNone && v.Flags&PolicyAudited == 0 {
		d.Undecided = row
	}
	if v.Verdict > d.Verdict {
		d.Verdict, d.Row = v.Verdict, row
	}
	if d.Audited == nil && v.Flags&PolicyAudited != 0 {
		d.Audited = row
	}
	if d.DNS == nil && v.Verdict == VerdictAllow && v.Flags&PolicyDNS != 0 {
		d.DNS = row
	}
	d.plain = d.plain || v.Flags&PolicyPlain != 0
	if v.Verdict == VerdictAllow && v.Flags&PolicyL7 != 0 {
		d.L7 = append(d.L7, row)
	}
}

package policydiff

import (
	"encoding/binary"
	"net/netip"
	"slices"
	"strconv"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/projections"
)

// access is what one end lets pass at one port.
type access struct {
	open, audited bool
	contents
}

// contents says what may pass inside a connection. The zero value allows everything.
type contents struct {
	requests  [2]string // by direction: the text of a policy.L7Rules, or ""
	checksDNS bool
	names     projections.NameSet
}

// outcome has the access at all ports, in the order of allPorts. Neighbours within a protocol differ.
type outcome []span

type span struct {
	PortRange
	access
}

// The numbers of the first two outcomes.
const (
	allClosed = iota
	allOpen
)

func everywhere(a access) (o outcome) {
	for _, r := range allPorts {
		o = append(o, span{r, a})
	}
	return o
}

func (c *comparison) addOutcome(o outcome) int {
	key := make([]byte, 0, 128)
	for _, s := range o {
		key = binary.BigEndian.AppendUint16(append(key, s.Protocol), s.Last)
		for i, flag := range []bool{s.open, s.audited, s.checksDNS} {
			if flag {
				key = append(key, byte('a'+i))
			}
		}
		for _, text := range []string{s.requests[0], s.requests[1], string(s.names)} {
			key = append(append(append(key, 1), text...), 0)
		}
	}
	return c.outcomes.add(string(key), o)
}

// base returns the identity by which entities see a party; 0 if it does not exist.
func (f *Form) base() uint32 {
	switch {
	case f == nil:
		return 0
	case f.Remote:
		return abi.IdentityFirstRemote
	case f.isPod():
		return abi.IdentityFirstDynamic
	case f.Node != nil && f.Node.KubeAPIServer:
		return abi.IdentityKubeAPIServer
	case f.Node != nil:
		return abi.IdentityRemoteNode
	case f.addr.IsValid():
		return uint32(abi.WorldPeer(f.addr.Is6()))
	}
	return f.reserved
}

// judge asks the tables of one subject about some peers, on one side.
type judge struct {
	subject  *Form
	peers    []*Form
	tables   *projections.Tables // nil if no policy applies to the subject
	endpoint uint32
	numbers  []uint64                  // of the peers in the tables
	rows     map[[2]uint64][]PortRange // by table and class
	known    map[outcomeKey]int
	learned  []uint64         // the classes of DNS names
	byName   map[string][]int // positions in learned, by the text of a selector
}

type outcomeKey struct {
	direction policy.Direction
	class     uint64
	learned   string
}

// judges returns the judges of a profile. They are the same if the change concerns neither it nor the peers.
func (c *comparison) judges(p *profile, peers []int) (judges [2]*judge, err error) {
	var policies [2][]*fsm.Policy
	for side := range judges {
		j := &judge{subject: c.parties[p.members[0]].Forms[side]}
		for _, i := range peers {
			j.peers = append(j.peers, c.parties[i].Forms[side])
		}
		for i, s := range p.selected[side] {
			if i == 0 || p.selected[side][i-1].policy != s.policy {
				policies[side] = append(policies[side], &fsm.Policy{Policy: c.policies[side][s.policy]})
			}
		}
		old := judges[Old]
		sameParties := side == New && old.subject == j.subject && slices.Equal(old.peers, j.peers)
		if sameParties && slices.EqualFunc(policies[Old], policies[New], func(a, b *fsm.Policy) bool { return a.Policy == b.Policy }) {
			j = old
		} else if err := c.build(j, policies[side]); err != nil {
			return judges, err
		}
		judges[side] = j
	}
	return judges, nil
}

func (c *comparison) build(j *judge, policies []*fsm.Policy) error {
	node, subject := &fsm.Node{}, (*projections.Workload)(nil)
	switch f := j.subject; {
	case f.isPod() && !f.Remote:
		node.Enforcement, j.endpoint = f.Enforcement, projections.SubjectID
		subject = &projections.Workload{Identity: &fsm.Identity{ID: abi.IdentityFirstDynamic, Labels: f.Labels}, Ports: f.Ports}
		subject.L7NeedsIsolation = c.l7NeedsIsolation
	case len(policies) > 0:
		node, j.endpoint = f.Node, projections.HostID
	default:
		return nil
	}
	var inside []projections.Workload
	var addrs []netip.Addr
	for _, f := range j.peers {
		if f.isInside() {
			inside = append(inside, c.workload(f, 1+uint32(len(inside))))
		} else if f != nil {
			addrs = append(addrs, f.addr)
		}
	}
	slices.SortFunc(addrs, netip.Addr.Compare)
	small := make([]*fsm.Policy, len(policies))
	for i, p := range policies {
		small[i] = &fsm.Policy{Policy: forAddresses(p.Policy, addrs)}
	}
	t, numbers, err := projections.BuildAmong(node, small, subject, inside)
	if err != nil || t.Endpoints.Len() == 0 {
		return err
	}
	j.tables, j.rows, j.known, j.byName = t, map[[2]uint64][]PortRange{}, map[outcomeKey]int{}, map[string][]int{}
	for row := range t.Learned.All() { // only the table for egress has such rows
		for _, text := range row.Value.Selectors() {
			j.byName[text] = append(j.byName[text], len(j.learned))
		}
		j.learned = append(j.learned, row.Key.Class)
	}
	for _, f := range j.peers {
		var number uint64
		if f.isInside() {
			number, numbers = numbers[0], numbers[1:]
		} else if f != nil {
			number = t.PeerOf(f.addr)
		}
		j.numbers = append(j.numbers, number)
	}
	for row := range t.Policy.All() {
		k, first := [2]uint64{row.Key.Table, row.Key.Class}, binary.BigEndian.Uint16(row.Key.PortBE[:])
		j.rows[k] = append(j.rows[k], PortRange{row.Key.Protocol, first, first | uint16(0xffff)>>row.Key.PortBits})
	}
	return nil
}

// ask returns the number of the pair of outcomes for a peer. names match the DNS name by which the subject knows it, if any.
func (c *comparison) ask(judges [2]*judge, d policy.Direction, peer int, names []policy.FQDNSelector) (int, error) {
	var p pair
	for side, j := range judges {
		var err error
		p[side], err = c.outcomeOf(j, d, peer, names)
		if err != nil {
			return 0, err
		}
	}
	return c.pairs.add(p, p), nil
}

func (c *comparison) outcomeOf(j *judge, d policy.Direction, peer int, names []policy.FQDNSelector) (int, error) {
	f := j.peers[peer]
	switch {
	case j.subject == nil || f == nil:
		return allClosed, nil
	case j.tables == nil, j.subject.Node != nil && f.reserved == abi.IdentityHost: // a node reaches itself
		return allOpen, nil
	}
	q := projections.Question{Endpoint: j.endpoint, Direction: abi.Direction(d), Peer: j.numbers[peer], Protocol: OtherProtocols}
	rest, err := j.tables.Verdict(q)
	if err != nil {
		return 0, err
	}
	classes, key := []uint64{rest.Class, abi.BaseOf(rest.Class), abi.ClassAny}, outcomeKey{direction: d, class: rest.Class}
	var positions []int
	for _, s := range names {
		positions = append(positions, j.byName[s.String()]...)
	}
	slices.Sort(positions)
	for _, i := range slices.Compact(positions) {
		q.Learned, key.learned = append(q.Learned, j.learned[i]), key.learned+strconv.Itoa(i)+" "
	}
	if n, ok := j.known[key]; ok {
		return n, nil
	}
	for _, names := range q.Learned {
		classes = append(classes, rest.Ref.NameClass(names, rest.Class))
	}
	var rows []PortRange
	for _, class := range classes {
		rows = append(rows, j.rows[[2]uint64{rest.Table, class}]...)
	}
	// An address has only the ICMP of its family. The other one is treated like protocols that no rule names.
	foreign := map[uint32]uint8{abi.IdentityWorldIPv4: policy.ProtoICMPv6, abi.IdentityWorldIPv6: policy.ProtoICMP}[f.base()]
	o, err := j.walk(q, slices.DeleteFunc(rows, func(r PortRange) bool { return r.Protocol == foreign }))
	if err != nil {
		return 0, err
	}
	j.known[key] = c.addOutcome(o)
	return j.known[key], nil
}

// walk asks about the first port of each range in which no row begins or ends.
func (j *judge) walk(q projections.Question, rows []PortRange) (o outcome, err error) {
	rest, err := j.access(q)
	if err != nil {
		return nil, err
	}
	for _, all := range allPorts {
		var starts []int
		for _, r := range rows {
			if r.Protocol == all.Protocol {
				starts = append(starts, int(all.First), int(r.First), int(r.Last)+1)
			}
		}
		if starts == nil {
			o = append(o, span{all, rest})
		}
		slices.Sort(starts)
		for _, start := range slices.Compact(starts) {
			if start < int(all.First) || start > int(all.Last) {
				continue
			}
			q.Protocol, q.Port = all.Protocol, uint16(start)
			a, err := j.access(q)
			if err != nil {
				return nil, err
			}
			if q.Port > all.First {
				if o[len(o)-1].access == a {
					continue
				}
				o[len(o)-1].Last = q.Port - 1
			}
			o = append(o, span{PortRange{all.Protocol, q.Port, all.Last}, a})
		}
	}
	return o, nil
}

func (j *judge) access(q projections.Question) (access, error) {
	got, err := j.tables.Verdict(q)
	if err != nil || got.Verdict != abi.VerdictAllow {
		return access{}, err
	}
	a := access{open: true, audited: got.Audited}
	if got.DNS != nil {
		a.checksDNS, a.names = true, got.Names
	}
	var all []*policy.L7Rules
	for _, text := range got.Requests {
		rules, err := policy.ParseL7Rules(string(text))
		if err != nil {
			return a, err
		}
		all = append(all, rules)
	}
	if len(all) > 0 {
		if merged := policy.MergeL7(all...); !merged.Every {
			merged.Audit = slices.ContainsFunc(all, func(r *policy.L7Rules) bool { return r.Audit })
			a.requests[q.Direction] = merged.Text()
		}
	}
	return a, nil
}

package netfilter

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/google/nftables"
	"github.com/google/nftables/binaryutil"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/bpf/abi"
)

// incomingChain is in the table of each agent, but not in the one that outlasts a cleanup.
const incomingChain = "incoming"

// writeTable replaces our table in one step. Only the chain for probes, which a kernel may refuse, follows in a second one.
func writeTable(conn *nftables.Conn, c Config) error {
	table := &nftables.Table{Name: c.Table, Family: nftables.TableFamilyINet}
	conn.AddTable(table) // the table must exist before it can be deleted
	conn.DelTable(table)
	conn.AddTable(table)
	chain := func(name string, kind nftables.ChainType, hook *nftables.ChainHook, priority *nftables.ChainPriority) rule {
		return addChain(conn, &nftables.Chain{Name: name, Table: table, Type: kind, Hooknum: hook, Priority: priority})
	}

	in := chain(incomingChain, nftables.ChainTypeFilter, nftables.ChainHookPrerouting, nftables.ChainPriorityRaw)
	out := chain("outgoing", nftables.ChainTypeFilter, nftables.ChainHookOutput, nftables.ChainPriorityRaw)
	keepArrival(in, out)
	keepMarks(in, chain(saveChain, "", nil, nil), chain("restore_mark", nftables.ChainTypeFilter, nftables.ChainHookPrerouting, afterMangle))
	if err := c.Encrypted.leaveUntracked(conn, table, in, out); err != nil {
		return err
	}
	// For packets with the mark of the DNS proxy, the programs have already decided where
	// they go. If connection tracking saw the answer that they sent back, it would take it
	// for a new connection that collides with that of the question, and would change its
	// port.
	in(marked(abi.MarkToProxy), []expr.Any{&expr.Notrack{}}, verdict(expr.VerdictAccept))
	// The same is true for answers of a service whose requests did not pass the host's
	// network stack: connection tracking does not know the connection, and would translate
	// or drop the answers.
	in(marked(abi.MarkServed), []expr.Any{&expr.Notrack{}}, verdict(expr.VerdictAccept))
	in(matchIfname(expr.MetaKeyIIFNAME, expr.CmpOpEq, "lo\x00"), verdict(expr.VerdictAccept))
	in(matchIfname(expr.MetaKeyIIFNAME, expr.CmpOpEq, c.Interfaces), verdict(expr.VerdictAccept))
	for _, r := range c.Ranges {
		in(address(source, expr.CmpOpEq, r), noRouteBack(), verdict(expr.VerdictDrop))
		in(address(destination, expr.CmpOpEq, r), []expr.Any{
			&expr.Fib{Register: 1, FlagSADDR: true, ResultADDRTYPE: true},
			&expr.Cmp{Op: expr.CmpOpEq, Register: 1, Data: binaryutil.NativeEndian.PutUint32(unix.RTN_LOCAL)},
		}, verdict(expr.VerdictDrop))
	}

	// If a client's packets passed the host's network stack on their way to the proxy, the host may have
	// translated them, as for a host port. It must translate the answers back.
	out(markedIn(abi.MarkMask|abi.MarkTracked, abi.MarkFromProxy|abi.MarkTracked), verdict(expr.VerdictAccept))
	// An answer of the proxy to a container has the address of the server as its source.
	// Connection tracking would see a connection from there. If the proxy's own question to
	// that server happened to use the same port, it would count as the reply, and its
	// source address would not be translated.
	out(markedIn(abi.MarkMask|abi.MarkAnswers, abi.MarkFromProxy|abi.MarkAnswers), []expr.Any{&expr.Notrack{}}, verdict(expr.VerdictAccept))
	// Between containers of varve and of another network, either one would masquerade the proxy's connection.
	out(markedIn(abi.MarkMask|abi.MarkCrossing, abi.MarkFromProxy|abi.MarkCrossing), []expr.Any{&expr.Notrack{}}, verdict(expr.VerdictAccept))
	out(marked(abi.MarkFromProxy), matchIfname(expr.MetaKeyOIFNAME, expr.CmpOpEq, c.Interfaces), []expr.Any{&expr.Notrack{}})

	keepProxySources(chain("proxy_to_host", nftables.ChainTypeNAT, nftables.ChainHookPostrouting, beforeSNAT))

	limit := c.opening
	if limit == (connRateLimit{}) {
		_, most, err := conntrackUsage()
		if err != nil {
			return err
		}
		if c.ByPrograms > 0 {
			most = min(most, c.ByPrograms)
		}
		limit = connRateLimit{abi.OpenedAtOnce, uint64(max(1, most/abi.OpenedPart))}
	}
	nat := chain("leaving", nftables.ChainTypeNAT, nftables.ChainHookPostrouting, nftables.ChainPriorityNATSource)
	var untranslated rule
	if c.ByPrograms == 0 && len(c.Masquerade) > 0 {
		untranslated = chain("untranslated", nftables.ChainTypeFilter, nftables.ChainHookPostrouting, afterNAT)
		untranslated(matchState(expr.CtStateBitNEW|expr.CtStateBitESTABLISHED|expr.CtStateBitRELATED), verdict(expr.VerdictAccept))
	}
	for _, m := range c.Masquerade {
		var parts [][]expr.Any
		for _, r := range m.From {
			parts = append(parts, address(destination, expr.CmpOpNeq, r))
		}
		parts = append(parts, matchIfname(expr.MetaKeyOIFNAME, expr.CmpOpNeq, "lo\x00"), matchIfname(expr.MetaKeyOIFNAME, expr.CmpOpNeq, c.Interfaces))
		if c.Tunnel != "" {
			parts = append(parts, matchIfname(expr.MetaKeyOIFNAME, expr.CmpOpNeq, c.Tunnel+"\x00"))
		}
		for _, e := range m.Except {
			parts = append(parts, address(destination, expr.CmpOpNeq, e))
		}
		if c.ByPrograms > 0 {
			parts = append(parts, matchNew())
		}
		refused, err := rateLimitExprs(conn, table, m.From[0], limit)
		if err != nil {
			return err
		}
		for _, r := range m.From {
			from := append([][]expr.Any{address(source, expr.CmpOpEq, r)}, parts...)
			if c.ClusterPort != 0 {
				nat(append(slices.Clone(from), toPort(unix.IPPROTO_TCP, c.ClusterPort), refused.clusterPortEach, verdict(expr.VerdictDrop))...)
				nat(append(slices.Clone(from), toPort(unix.IPPROTO_TCP, c.ClusterPort), refused.clusterPortAll, verdict(expr.VerdictDrop))...)
			}
			nat(append(slices.Clone(from), refused.perContainer, verdict(expr.VerdictDrop))...)
			if c.ByPrograms == 0 {
				translate(nat, slices.Concat(from...), refused.busy, r, c.Sources)
				dropUntranslated(untranslated, slices.Concat(from...), c.Interfaces)
			}
		}
	}
	if c.scouts {
		if err := addScouts(conn, table); err != nil {
			return err
		}
	}
	if len(c.Detours) > 0 {
		addDetours(chain("detours", nftables.ChainTypeNAT, nftables.ChainHookOutput, beforeDNAT),
			chain("former_backends", nftables.ChainTypeNAT, nftables.ChainHookPrerouting, beforeDNAT), c.Detours)
	}
	if err := errors.Join(addGuard(conn, table, c), addTransit(conn, table, c), watchOpenings(conn, table, c)); err != nil {
		return err
	}
	if err := conn.Flush(); err != nil {
		return err
	}
	return answerProbes(conn, table, c)
}

// noRouteBack matches packets unless the route to their source leads out of the interface at which they came in. In the
// node's ranges, only another network has such a route: an endpoint's leads to its own interface, and the rest is unreachable.
func noRouteBack() []expr.Any {
	return slices.Concat([]expr.Any{&expr.Fib{Register: 1, FlagSADDR: true, FlagIIF: true, ResultOIF: true}}, compare(expr.CmpOpEq, 0))
}

// translate adds the rules that replace the source of packets from a range that match leaving. If they also match busy,
// they get a random port.
func translate(add rule, leaving, busy []expr.Any, from netip.Prefix, sources []Source) {
	for _, s := range sources {
		if s.Addr.Is4() != from.Addr().Is4() {
			continue
		}
		for _, name := range s.Interfaces {
			at := matchIfname(expr.MetaKeyOIFNAME, expr.CmpOpEq, name+"\x00")
			add(leaving, at, busy, snat(s.Addr, true))
			add(leaving, at, snat(s.Addr, false))
		}
	}
	add(leaving, busy, []expr.Any{&expr.Masq{FullyRandom: true}})
	add(leaving, []expr.Any{&expr.Masq{}})
}

func snat(to netip.Addr, random bool) []expr.Any {
	family := uint32(unix.NFPROTO_IPV4)
	if to.Is6() {
		family = unix.NFPROTO_IPV6
	}
	return []expr.Any{
		&expr.Immediate{Register: 1, Data: to.AsSlice()},
		&expr.NAT{Type: expr.NATTypeSourceNAT, Family: family, RegAddrMin: 1, FullyRandom: random},
	}
}

// beforeSNAT is the priority of a chain whose translation takes precedence over the host's masquerade.
var beforeSNAT = nftables.ChainPriorityRef(*nftables.ChainPriorityNATSource - 1)

// keepProxySources lets a server on the host see the address of the proxy's client. Unlike the client's own packets, the
// proxy's pass the hook postrouting, where another network would masquerade them. Only the first translation counts, so
// each source is translated to itself.
func keepProxySources(add rule) {
	for _, family := range []uint32{unix.NFPROTO_IPV4, unix.NFPROTO_IPV6} {
		add(marked(abi.MarkFromProxy), matchIfname(expr.MetaKeyOIFNAME, expr.CmpOpEq, "lo\x00"), loadAddress(source, family == unix.NFPROTO_IPV6),
			[]expr.Any{&expr.NAT{Type: expr.NATTypeSourceNAT, Family: family, RegAddrMin: 1}})
	}
}

// afterNAT is the priority of the chain that sees what the masquerade has left unchanged.
var afterNAT = nftables.ChainPriorityRef(*nftables.ChainPriorityNATSource + 1)

// dropUntranslated drops packets that match leaving, but have no connection, such as a late FIN. NAT skips those.
// Replies to clients outside pass: the programs and the proxies mark them.
func dropUntranslated(add rule, leaving []expr.Any, containers string) {
	drop := slices.Concat([]expr.Any{&expr.Counter{}}, verdict(expr.VerdictDrop))
	add(leaving, matchIfname(expr.MetaKeyIIFNAME, expr.CmpOpEq, containers), marked(0), drop)
	add(leaving, markedIn(abi.MarkMask|abi.MarkAnswers|abi.MarkCrossing, abi.MarkFromProxy), drop)
}

// addChain adds a chain, and returns the function that adds its rules.
func addChain(conn *nftables.Conn, ch *nftables.Chain) rule {
	conn.AddChain(ch)
	return func(parts ...[]expr.Any) {
		conn.AddRule(&nftables.Rule{Table: ch.Table, Chain: ch, Exprs: slices.Concat(parts...)})
	}
}

// rateLimitedTTL is how long a container is listed after one of its connections was refused.
const rateLimitedTTL = 30 * time.Second

// connRateLimit limits how fast connections may be opened.
type connRateLimit struct {
	burst     uint32
	perSecond uint64
}

// A node accepts 2,000 connections at once from one address on its port for agents, and 100 a second in the long run
// (package port). Containers whose packets get their node's address share this limit with the node's own agent. All of
// them together may use half of it, and each a tenth.
var (
	clusterPortLimitAll  = connRateLimit{1000, 50}
	clusterPortLimitEach = connRateLimit{200, 10}
)

// keptPortsLimit is how fast a container may open connections that keep their source port, which STUN needs. Further
// ones get random ports. If a port is taken, the kernel tries only five runs of neighbouring ports and then drops the
// packet (nf_nat_l4proto_unique_tuple). So one container's long run of kept ports would block others while many are free.
var keptPortsLimit = connRateLimit{1024, 16}

// setNames returns the names of the two sets for a family: containers that open
// connections, and containers that do it too fast.
func setNames(p netip.Prefix) (opening, crowding string) {
	return "opening" + digit(p), "crowding" + digit(p)
}

// digit returns the digit of a range's address family.
func digit(p netip.Prefix) string {
	if p.Addr().Is6() {
		return "6"
	}
	return "4"
}

// rateMatches matches packets that open connections too fast.
type rateMatches struct {
	perContainer    []expr.Any // from one container, to any address
	busy            []expr.Any // from one container, too fast to keep their source ports
	clusterPortEach []expr.Any // from one container, to agents on other nodes
	clusterPortAll  []expr.Any // from all containers, to the agent on one node
}

// rateLimitExprs returns expressions that match packets which open connections too fast. It also adds two kinds of sets:
// in one the kernel counts connections, in the other it lists the containers whose connections it refused.
func rateLimitExprs(conn *nftables.Conn, table *nftables.Table, containers netip.Prefix, limit connRateLimit) (out rateMatches, err error) {
	key, at, size := nftables.TypeIPAddr, uint32(12), uint32(4)
	if containers.Addr().Is6() {
		key, at, size = nftables.TypeIP6Addr, 8, 16
	}
	remember := func(name string, f field, timeout time.Duration, each expr.Any) []expr.Any {
		set := &nftables.Set{Table: table, Name: name, KeyType: key, Dynamic: true, HasTimeout: true, Timeout: timeout, Size: 65536}
		if aerr := conn.AddSet(set, nil); aerr != nil {
			err = errors.Join(err, fmt.Errorf("set %s: %w", name, aerr))
		}
		return []expr.Any{
			&expr.Payload{DestRegister: 1, Base: expr.PayloadBaseNetworkHeader, Offset: at + uint32(f)*size, Len: size},
			&expr.Dynset{SrcRegKey: 1, SetName: set.Name, SetID: set.ID, Operation: unix.NFT_DYNSET_OP_UPDATE, Exprs: []expr.Any{each}},
		}
	}
	over := func(l connRateLimit) expr.Any {
		return &expr.Limit{Type: expr.LimitTypePkts, Rate: l.perSecond, Over: true, Unit: expr.LimitTimeSecond, Burst: l.burst}
	}
	opening, crowding := setNames(containers)
	crowds := remember(crowding, source, rateLimitedTTL, &expr.Counter{})
	out.perContainer = slices.Concat(remember(opening, source, time.Minute, over(limit)), crowds)
	out.busy = remember("busy"+digit(containers), source, time.Minute, over(keptPortsLimit))
	out.clusterPortEach = slices.Concat(remember("calling"+digit(containers), source, time.Minute, over(clusterPortLimitEach)), crowds)
	out.clusterPortAll = remember("called"+digit(containers), destination, time.Minute, over(clusterPortLimitAll))
	return out, err
}

// rateLimited returns the containers whose connections were refused recently.
func rateLimited(conn *nftables.Conn, c Config) (all []Overuse, err error) {
	for _, m := range c.Masquerade {
		_, name := setNames(m.From[0])
		found, err := conn.GetSetElements(&nftables.Set{Table: &nftables.Table{Name: c.Table, Family: nftables.TableFamilyINet}, Name: name})
		if err != nil && !errors.Is(err, unix.ENOENT) { // somebody has removed the set: Ensure adds it again
			return nil, fmt.Errorf("nftables: set %s: %w", name, err)
		}
		for _, e := range found {
			if a, ok := netip.AddrFromSlice(e.Key); ok && e.Counter != nil {
				all = append(all, Overuse{Holder: Holder{Addr: a}, Refused: e.Counter.Packets})
			}
		}
	}
	return all, nil
}

// readTable returns our table as text, so that any change can be noticed. It is empty if
// the table does not exist.
func readTable(conn *nftables.Conn, name string) (string, error) {
	chains, err := conn.ListChainsOfTableFamily(nftables.TableFamilyINet)
	if errors.Is(err, unix.ENOENT) {
		return "", nil
	}
	if err != nil {
		return "", fmt.Errorf("nftables: chains: %w", err)
	}
	var b strings.Builder
	for _, ch := range chains {
		if ch.Table.Name != name {
			continue
		}
		fmt.Fprintf(&b, "%s %s", ch.Name, ch.Type)
		if ch.Hooknum != nil && ch.Priority != nil {
			fmt.Fprintf(&b, " %d %d", *ch.Hooknum, *ch.Priority)
		}
		rules, err := conn.GetRules(ch.Table, ch)
		if err != nil {
			return "", fmt.Errorf("nftables: %s: %w", chainName(ch), err)
		}
		for _, r := range rules {
			b.WriteString("\n")
			writeExpressions(&b, r.Exprs)
		}
		if ch.Name == guardChain {
			set, err := readGuardSet(conn, ch.Table)
			if err != nil {
				return "", err
			}
			b.WriteString(set)
		}
		b.WriteString("\n")
	}
	return b.String(), nil
}

func writeExpressions(b *strings.Builder, all []expr.Any) {
	for _, e := range all {
		if d, ok := e.(*expr.Dynset); ok { // contains pointers to other expressions
			fmt.Fprintf(b, "%T %s %d ", e, d.SetName, d.Operation)
			writeExpressions(b, d.Exprs)
			continue
		}
		if _, ok := e.(*expr.Counter); ok { // packets change it
			e = &expr.Counter{}
		}
		fmt.Fprintf(b, "%T%+v ", e, e)
	}
}

func verdict(kind expr.VerdictKind) []expr.Any { return []expr.Any{&expr.Verdict{Kind: kind}} }

// matchIfname compares the name of an interface. If name ends with a zero byte, the whole name
// must be equal, otherwise its beginning.
func matchIfname(key expr.MetaKey, op expr.CmpOp, name string) []expr.Any {
	return []expr.Any{&expr.Meta{Key: key, Register: 1}, &expr.Cmp{Op: op, Register: 1, Data: []byte(name)}}
}

// marked matches packets with a mark of the DNS proxy.
func marked(mark uint32) []expr.Any { return markedIn(abi.MarkMask, mark) }

func markedIn(mask, mark uint32) []expr.Any {
	return append(masked(expr.MetaKeyMARK, mask, 0), compare(expr.CmpOpEq, mark)...)
}

// matchNew matches the first packet of a connection. A chain of this type sees no other
// packets. But without masquerading, no other rule enables connection tracking, and so the
// chain would see no packet at all. Also, if masquerading is enabled later, it changes only
// connections that are not tracked yet.
func matchNew() []expr.Any { return matchState(expr.CtStateBitNEW) }

// matchState matches packets that have one of these states in connection tracking.
func matchState(bits uint32) []expr.Any {
	return []expr.Any{
		&expr.Ct{Register: 1, Key: expr.CtKeySTATE},
		&expr.Bitwise{SourceRegister: 1, DestRegister: 1, Len: 4, Mask: binaryutil.NativeEndian.PutUint32(bits), Xor: make([]byte, 4)},
		&expr.Cmp{Op: expr.CmpOpNeq, Register: 1, Data: make([]byte, 4)},
	}
}

// protocol matches packets of a transport protocol.
func protocol(number byte) []expr.Any {
	return []expr.Any{&expr.Meta{Key: expr.MetaKeyL4PROTO, Register: 1}, &expr.Cmp{Op: expr.CmpOpEq, Register: 1, Data: []byte{number}}}
}

// toPort matches packets of a protocol to a port.
func toPort(transport byte, port uint16) []expr.Any {
	return append(protocol(transport), matchPort(port)...)
}

func matchPort(port uint16) []expr.Any {
	return []expr.Any{
		&expr.Payload{DestRegister: 1, Base: expr.PayloadBaseTransportHeader, Offset: 2, Len: 2},
		&expr.Cmp{Op: expr.CmpOpEq, Register: 1, Data: binaryutil.BigEndian.PutUint16(port)},
	}
}

// field is an address in the header of a packet.
type field int

const (
	source field = iota
	destination
)

// address matches packets of p's family whose address is in p, or is not in p.
func address(f field, op expr.CmpOp, p netip.Prefix) []expr.Any {
	size := uint32(p.Addr().BitLen() / 8)
	mask := make([]byte, size)
	for i := range p.Bits() {
		mask[i/8] |= 0x80 >> (i % 8)
	}
	return append(loadAddress(f, p.Addr().Is6()),
		&expr.Bitwise{SourceRegister: 1, DestRegister: 1, Len: size, Mask: mask, Xor: make([]byte, size)},
		&expr.Cmp{Op: op, Register: 1, Data: p.Masked().Addr().AsSlice()},
	)
}

// loadAddress matches the packets of one family, and loads an address of theirs into register 1.
func loadAddress(f field, ipv6 bool) []expr.Any {
	family, at, size := byte(unix.NFPROTO_IPV4), uint32(12), uint32(4)
	if ipv6 {
		family, at, size = unix.NFPROTO_IPV6, 8, 16
	}
	return []expr.Any{
		&expr.Meta{Key: expr.MetaKeyNFPROTO, Register: 1},
		&expr.Cmp{Op: expr.CmpOpEq, Register: 1, Data: []byte{family}},
		&expr.Payload{DestRegister: 1, Base: expr.PayloadBaseNetworkHeader, Offset: at + uint32(f)*size, Len: size},
	}
}

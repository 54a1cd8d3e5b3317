package netfilter

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"net/netip"
	"slices"
	"strings"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"github.com/google/nftables/xt"
	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/internal/x/xtables"
)

// action is what a rule of the host does with a packet that the host forwards.
type action int

const (
	otherAction action = iota
	accepts            // in a forward chain
	drops              // or rejects, or leaves the decision to a map or a program
	masquerades
	translates // DNAT
)

// selector has the conditions of a rule that varve understands. The zero value matches all packets.
type selector struct {
	in, out  string // as for matchIfname
	src, dst netip.Prefix
	protocol uint8
	port     uint16 // of the destination
}

// conditions are those of a rule, with those of the jumps that lead to it.
type conditions struct {
	selector
	family   byte // unix.NFPROTO_IPV4 or unix.NFPROTO_IPV6; 0: both
	narrower bool // there are further conditions, other than inverted ones and those below
	inverted bool
	tracked  bool // a condition is about connection tracking
	notNew   bool // the first packet of a connection does not match
}

// hostRule is a rule or a policy of another firewall that applies to forwarded packets.
type hostRule struct {
	conditions
	action  action
	chain   string // the base chain, as people read it
	forward bool   // that chain has the forward hook
	early   bool   // that chain comes before the DNAT of kube-proxy
	nested  bool   // the rule is in a chain to which that one jumps
}

func (c conditions) hasFamily(family byte) bool { return c.family == 0 || c.family == family }

// isEnd reports whether the rule applies to all packets that reach it.
func (c conditions) isEnd() bool { return c == conditions{family: c.family} }

// key identifies a rule across restarts of the agent.
func (r hostRule) key() string {
	return fmt.Sprintf("%s: %d %q %q %s %s %d/%d", r.chain, r.action, r.in, r.out, r.src, r.dst, r.port, r.protocol)
}

// maxChains is how many chains are read for one base chain. kube-proxy and Calico may have thousands.
const maxChains = 100

// walker collects the rules of one base chain.
type walker struct {
	found []hostRule
	left  int // chains that it may still read
	isNAT bool
}

// add keeps a rule that says something about forwarded packets.
func (w *walker) add(r hostRule) {
	if r.action != otherAction && (r.action != accepts || r.forward) {
		w.found = append(w.found, r)
	}
}

// mayEnter reports whether the chain to which r jumps is read. A filter chain that is not read may drop.
func (w *walker) mayEnter(r hostRule) bool {
	w.left--
	if w.left == -1 && !w.isNAT {
		w.add(hostRule{conditions: conditions{family: r.family, narrower: true}, action: drops, chain: r.chain, early: r.early})
	}
	return w.left >= 0
}

// readHostRules returns the rules of nftables that others have added. conn may be nil. Without allNAT it reads
// only the base chains for NAT, since kube-proxy has a rule for each Service below them.
func readHostRules(conn *nftables.Conn, allNAT bool) (all []hostRule, err error) {
	chains, err := listChains(conn)
	if err != nil {
		return nil, err
	}
	for _, ch := range chains {
		if !seesForwarded(ch) || isTableOfVarve(ch.Table.Name) {
			continue
		}
		base := hostRule{chain: chainName(ch), forward: *ch.Hooknum == *nftables.ChainHookForward}
		base.early = isEarly(ch)
		if ch.Table.Family == nftables.TableFamilyIPv4 || ch.Table.Family == nftables.TableFamilyIPv6 {
			base.family = byte(ch.Table.Family)
		}
		w := walker{left: maxChains, isNAT: ch.Type == nftables.ChainTypeNAT}
		if w.isNAT && !allNAT {
			w.left = 0
		}
		if err := w.walk(conn, ch, base); err != nil {
			return nil, err
		}
		if ch.Policy != nil && *ch.Policy == nftables.ChainPolicyDrop {
			base.action = drops
			w.add(base)
		}
		all = append(all, w.found...)
	}
	return all, nil
}

// isTableOfVarve also knows the table of another agent in this namespace.
func isTableOfVarve(name string) bool { return name == "varve" || strings.HasPrefix(name, "varve-") }

// seesForwarded reports whether a chain has a hook that forwarded packets pass.
func seesForwarded(ch *nftables.Chain) bool {
	const inetIngress = 5 // NF_INET_INGRESS
	if ch.Hooknum == nil {
		return false
	}
	switch ch.Table.Family {
	case nftables.TableFamilyNetdev:
		return *ch.Hooknum == unix.NF_NETDEV_INGRESS
	case nftables.TableFamilyINet, nftables.TableFamilyIPv4, nftables.TableFamilyIPv6:
		hooks := []nftables.ChainHook{inetIngress, unix.NF_INET_PRE_ROUTING, unix.NF_INET_FORWARD, unix.NF_INET_POST_ROUTING}
		return slices.Contains(hooks, *ch.Hooknum)
	default:
		return false
	}
}

// isEarly reports whether such a chain comes before the DNAT of kube-proxy.
func isEarly(ch *nftables.Chain) bool {
	if *ch.Hooknum == unix.NF_INET_PRE_ROUTING && ch.Table.Family != nftables.TableFamilyNetdev {
		return ch.Priority != nil && *ch.Priority < *nftables.ChainPriorityNATDest
	}
	return *ch.Hooknum != unix.NF_INET_FORWARD && *ch.Hooknum != unix.NF_INET_POST_ROUTING
}

// walk collects the rules of a chain. outer has the conditions under which packets get there.
func (w *walker) walk(conn *nftables.Conn, ch *nftables.Chain, outer hostRule) error {
	rules, err := rulesOf(conn, ch)
	if errors.Is(err, unix.ENOENT) { // its owner has just deleted it
		return nil
	}
	if err != nil {
		return err
	}
	for _, rule := range slices.DeleteFunc(rules, isOurs) {
		r := outer
		next := r.read(rule.Exprs, w.isNAT)
		w.add(r)
		if next == "" || !w.mayEnter(r) {
			continue
		}
		r.nested = true
		if err := w.walk(conn, &nftables.Chain{Table: ch.Table, Name: next}, r); err != nil {
			return err
		}
	}
	return nil
}

// read adds the conditions and the action of a rule to r. It returns the chain to which the rule jumps, if any.
func (r *hostRule) read(exprs []expr.Any, isNAT bool) (next string) {
	var loaded expr.Any
	var mask []byte
	for _, e := range exprs {
		switch e := e.(type) {
		case *expr.Counter, *expr.Log, *expr.Immediate:
		case *expr.Meta, *expr.Payload, *expr.Ct:
			loaded, mask = e, nil
		case *expr.Bitwise:
			mask = e.Mask
		case *expr.Cmp:
			r.compare(loaded, mask, e)
			loaded = nil
		case *expr.Lookup:
			r.narrower = true
			if e.IsDestRegSet && e.DestRegister == unix.NFT_REG_VERDICT {
				r.action = map[bool]action{false: drops, true: translates}[isNAT]
			}
		case *expr.Match:
			r.match(e)
		case *expr.Verdict:
			r.action = map[expr.VerdictKind]action{expr.VerdictAccept: accepts, expr.VerdictDrop: drops}[e.Kind]
			next = e.Chain
		case *expr.Reject, *expr.Queue, *expr.SynProxy:
			r.action = drops
		case *expr.Masq:
			r.action = masquerades
		case *expr.NAT:
			r.action = map[bool]action{false: masquerades, true: translates}[e.Type == expr.NATTypeDestNAT]
		case *expr.Target:
			r.action = targets[e.Name]
		default:
			r.narrower, loaded = true, nil
		}
	}
	return next
}

// targets are those of iptables that decide about a packet.
var targets = map[string]action{
	"ACCEPT": accepts, "DROP": drops, "REJECT": drops, "NFQUEUE": drops, "SYNPROXY": drops, "TARPIT": drops,
	"MASQUERADE": masquerades, "SNAT": masquerades, "DNAT": translates,
}

// compare adds a comparison of a loaded value. mask is nil if all bits count.
func (c *conditions) compare(loaded expr.Any, mask []byte, with *expr.Cmp) {
	ct, ok := loaded.(*expr.Ct)
	if ok {
		c.tracked = true
		if ct.Key == expr.CtKeySTATE && len(mask) == 4 && with.Op == expr.CmpOpNeq {
			c.notNew = c.notNew || native.Uint32(mask)&expr.CtStateBitNEW == 0
		}
		return
	}
	if with.Op == expr.CmpOpNeq {
		c.inverted = true
		return
	}
	understood := false
	switch e := loaded.(type) {
	case *expr.Meta:
		understood = with.Op == expr.CmpOpEq && mask == nil && c.setMeta(e.Key, with.Data)
	case *expr.Payload:
		understood = with.Op == expr.CmpOpEq && c.setField(e, with.Data, mask)
	}
	c.narrower = c.narrower || !understood
}

// setMeta reports whether it understands a condition.
func (c *conditions) setMeta(key expr.MetaKey, value []byte) bool {
	switch key {
	case expr.MetaKeyIIFNAME:
		c.in = interfaceName(value)
	case expr.MetaKeyOIFNAME:
		c.out = interfaceName(value)
	case expr.MetaKeyIIF:
		c.in = nameOfIndex(value)
		return c.in != ""
	case expr.MetaKeyOIF:
		c.out = nameOfIndex(value)
		return c.out != ""
	case expr.MetaKeyNFPROTO:
		c.family = value[0]
	case expr.MetaKeyL4PROTO:
		c.protocol = value[0]
	default:
		return false
	}
	return true
}

// interfaceName cuts off the padding of a whole name.
func interfaceName(value []byte) string {
	name, _, whole := strings.Cut(string(value), "\x00")
	if whole {
		return name + "\x00"
	}
	return name
}

// nameOfIndex returns the whole name of an interface in the thread's namespace, or "".
func nameOfIndex(index []byte) string {
	socket, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return ""
	}
	defer unix.Close(socket)
	request, err := unix.NewIfreq("")
	if err != nil || len(index) != 4 {
		return ""
	}
	request.SetUint32(native.Uint32(index))
	if unix.IoctlIfreq(socket, unix.SIOCGIFNAME, request) != nil {
		return ""
	}
	return request.Name() + "\x00"
}

// setField reports whether it understands a condition on a header.
func (c *conditions) setField(field *expr.Payload, value, mask []byte) bool {
	protocolAt := map[byte]uint32{unix.NFPROTO_IPV4: 9, unix.NFPROTO_IPV6: 6}
	isWhole := func(offset, size uint32) bool {
		return field.Offset == offset && len(value) == int(size) && mask == nil
	}
	switch {
	case field.Base == expr.PayloadBaseTransportHeader && isWhole(2, 2):
		c.port = binary.BigEndian.Uint16(value)
		return c.port != 0
	case field.Base != expr.PayloadBaseNetworkHeader:
		return false
	case c.family != 0 && isWhole(protocolAt[c.family], 1):
		c.protocol = value[0]
		return c.protocol != 0
	}
	return c.setAddress(field.Offset, value, mask)
}

// setAddress reports whether a condition on the IP header is a prefix of an address. nft loads only its whole bytes.
func (c *conditions) setAddress(offset uint32, value, mask []byte) bool {
	first, size := uint32(12), 4
	if c.family == unix.NFPROTO_IPV6 {
		first, size = 8, 16
	}
	to := map[uint32]*netip.Prefix{first: &c.src, first + uint32(size): &c.dst}[offset]
	if to == nil || c.family == 0 || len(value) > size {
		return false
	}
	if mask == nil {
		mask = slices.Repeat([]byte{0xff}, len(value))
	}
	*to = xtables.MaskedPrefix(slices.Concat(value, make([]byte, size-len(value))), mask)
	return true
}

// match adds a match of iptables-nft.
func (c *conditions) match(m *expr.Match) {
	switch m.Name {
	case "comment":
	case "conntrack", "state":
		c.tracked = true
		c.notNew = c.notNew || excludesNew(m)
	default:
		port := onlyPort(m.Info)
		c.port = cmp.Or(port, c.port)
		c.narrower = c.narrower || port == 0
	}
}

// onlyPort returns the destination port of a match "tcp" or "udp" that has no other condition, or else 0.
func onlyPort(info xt.InfoAny) uint16 {
	all := [2]uint16{0, math.MaxUint16}
	var ports [2]uint16
	switch m := info.(type) {
	case *xt.Tcp:
		if *m == (xt.Tcp{SrcPorts: all, DstPorts: m.DstPorts}) {
			ports = m.DstPorts
		}
	case *xt.Udp:
		if *m == (xt.Udp{SrcPorts: all, DstPorts: m.DstPorts}) {
			ports = m.DstPorts
		}
	}
	if ports[0] != ports[1] {
		return 0
	}
	return ports[0]
}

// legacyHostRules returns the rules of iptables-legacy that others have added. The table nat cannot drop packets.
func legacyHostRules(withNAT bool) (all []hostRule, err error) {
	err = eachLegacyTable(withNAT, func(f legacyFamily, table string) error {
		chains, err := f.filter.Chains(table, func(string) bool { return true })
		for _, name := range []string{"PREROUTING", "FORWARD", "POSTROUTING"} {
			base := hostRule{chain: f.command + " chain " + name, forward: name == "FORWARD"}
			base.family, base.early = f.protocol, name == "PREROUTING" && table != "nat"
			if table != "filter" {
				base.chain += " of table " + table
			}
			w := walker{left: maxChains, isNAT: table == "nat"}
			w.walkLegacy(chains, name, base)
			if chains[name].Drops {
				base.action = drops
				w.add(base)
			}
			all = append(all, w.found...)
		}
		return err
	})
	return all, err
}

// walkLegacy is walk for iptables-legacy.
func (w *walker) walkLegacy(chains map[string]xtables.Chain, name string, outer hostRule) {
	for _, s := range chains[name].Rules {
		if slices.Contains(s.Comments, comment) {
			continue
		}
		r := outer
		r.in, r.out = cmp.Or(s.In, r.in), cmp.Or(s.Out, r.out)
		r.src, r.dst = cmp.Or(s.Source, r.src), cmp.Or(s.Destination, r.dst)
		r.protocol, r.port = cmp.Or(s.Protocol, r.protocol), cmp.Or(s.Port, r.port)
		r.narrower = r.narrower || s.Narrower
		r.inverted = r.inverted || s.Inverted
		r.tracked = r.tracked || s.Tracked
		r.notNew = r.notNew || s.NotNew
		r.action = targets[cmp.Or(s.Target, s.Verdict)]
		w.add(r)
		_, isChain := chains[s.Target]
		if isChain && w.mayEnter(r) {
			r.nested = true
			w.walkLegacy(chains, s.Target, r)
		}
	}
}

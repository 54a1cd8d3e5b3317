package netfilter

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"
)

// Limits is a set of the limits that the last release did not have. On a node that it has set up, each is on trial
// first: the node notes the connections that the limit would cut, and lets them pass.
type Limits uint8

// The limits.
const (
	// LimitTransit drops what the host forwards only because varve has turned forwarding on.
	LimitTransit Limits = 1 << iota
	// LimitOpenings keeps the unpublished ports of containers closed in other firewalls.
	LimitOpenings
	// LimitClients sends the clients of published ports through the host's own rules.
	LimitClients
)

// Connection is what a limit would cut.
type Connection struct {
	Client   netip.Addr     `json:"client"`
	Server   netip.AddrPort `json:"server"` // the port is 0 if the protocol has none
	Protocol uint8          `json:"protocol"`
}

// watchedFor is how long the kernel keeps a connection that a limit on trial would cut.
const watchedFor = time.Hour

// watchSet returns the name of the set with the connections that a limit would cut.
func watchSet(limit Limits, family byte, ports bool) string {
	name := map[Limits]string{LimitTransit: "routed", LimitOpenings: "unpublished"}[limit]
	if ports {
		name += "_ports"
	}
	return name + strings.TrimPrefix(transitChain(family), "transit")
}

// watch adds the rules that note the packets of a family.
func watch(conn *nftables.Conn, table *nftables.Table, add rule, limit Limits, family byte) error {
	kind, first, size := nftables.TypeIPAddr, uint32(12), uint32(4)
	if family == unix.NFPROTO_IPV6 {
		kind, first, size = nftables.TypeIP6Addr, 8, 16
	}
	const start = unix.NFT_REG32_00
	key := []expr.Any{
		&expr.Payload{DestRegister: start, Base: expr.PayloadBaseNetworkHeader, Offset: first, Len: size},
		&expr.Payload{DestRegister: start + size/4, Base: expr.PayloadBaseNetworkHeader, Offset: first + size, Len: size},
		&expr.Meta{Key: expr.MetaKeyL4PROTO, Register: start + size/2},
	}
	port := []expr.Any{&expr.Payload{DestRegister: start + size/2 + 1, Base: expr.PayloadBaseTransportHeader, Offset: 2, Len: 2}}
	note := func(ports bool, types ...nftables.SetDatatype) ([]expr.Any, error) {
		set := &nftables.Set{
			Table: table, Name: watchSet(limit, family, ports), KeyType: nftables.MustConcatSetType(types...),
			Dynamic: true, HasTimeout: true, Timeout: watchedFor, Size: 1024,
		}
		err := conn.AddSet(set, nil)
		return []expr.Any{&expr.Dynset{SrcRegKey: start, SetName: set.Name, SetID: set.ID, Operation: unix.NFT_DYNSET_OP_UPDATE}}, err
	}
	withPort, err := note(true, kind, kind, nftables.TypeInetProto, nftables.TypeInetService)
	withoutPort, failed := note(false, kind, kind, nftables.TypeInetProto)
	accept := verdict(expr.VerdictAccept)
	for _, transport := range []byte{unix.IPPROTO_TCP, unix.IPPROTO_UDP, unix.IPPROTO_SCTP} {
		add(matchFamily(family), protocol(transport), key, port, withPort, accept)
	}
	add(matchFamily(family), key, withoutPort)
	return errors.Join(err, failed)
}

// watchOpenings adds the chains that note what only the wide rules in other firewalls accept. They come last, so they
// do not see what those firewalls drop anyway.
func watchOpenings(conn *nftables.Conn, table *nftables.Table, c Config) error {
	if c.Trial&LimitOpenings == 0 {
		return nil
	}
	const name = "unpublished"
	add := addChain(conn, &nftables.Chain{Name: name, Table: table})
	last := addChain(conn, &nftables.Chain{
		Name: "accepted", Table: table, Type: nftables.ChainTypeFilter, Hooknum: nftables.ChainHookForward,
		Priority: nftables.ChainPriorityRef(math.MaxInt32 - 1),
	})
	for _, own := range c.ownInterfaces() {
		last(selector{out: own}.match(), []expr.Any{&expr.Verdict{Kind: expr.VerdictGoto, Chain: name}})
	}
	accept := verdict(expr.VerdictAccept)
	add(matchReply(), accept)
	add(matchTranslated(), accept)
	for _, o := range narrowOpenings(c) {
		if !o.tracked { // an open connection would go on, but its client could not connect again
			add(o.matches(false)[0], accept)
		}
	}
	return errors.Join(watch(conn, table, add, LimitOpenings, families[0]), watch(conn, table, add, LimitOpenings, families[1]))
}

// Watched returns the connections that LimitTransit or LimitOpenings would have cut lately, while it is on trial.
func (r *Rules) Watched(limit Limits) (all []Connection, err error) {
	r.mu.Lock()
	table := &nftables.Table{Name: r.config.Table, Family: nftables.TableFamilyINet}
	r.mu.Unlock()
	err = r.inNetns(func(conn *nftables.Conn) error {
		if conn == nil {
			return errors.New("the kernel has no nftables")
		}
		sets, err := conn.GetSets(table)
		if err != nil {
			return fmt.Errorf("nftables: sets: %w", err)
		}
		for _, set := range sets {
			for i, family := range families {
				if set.Name != watchSet(limit, family, true) && set.Name != watchSet(limit, family, false) {
					continue
				}
				elements, err := conn.GetSetElements(set)
				if err != nil {
					return fmt.Errorf("nftables: set %s: %w", set.Name, err)
				}
				for _, e := range elements {
					all = append(all, connectionOf(e.Key, []int{4, 16}[i]))
				}
			}
		}
		return nil
	})
	return all, err
}

// connectionOf reads the key of a set. size is that of an address.
func connectionOf(key []byte, size int) Connection {
	key = slices.Concat(key, make([]byte, 2*size+8)) // a key without a port is shorter
	client, _ := netip.AddrFromSlice(key[:size])
	server, _ := netip.AddrFromSlice(key[size : 2*size])
	return Connection{client, netip.AddrPortFrom(server, binary.BigEndian.Uint16(key[2*size+4:])), key[2*size]}
}

// Applies returns the limits that make a difference on this host, as of the last Ensure.
func (r *Rules) Applies() (limits Limits) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.config.Transit.Any() {
		limits |= LimitTransit
	}
	if len(r.opened()) > 0 {
		limits |= LimitOpenings
	}
	if len(r.dropRules()) > 0 {
		limits |= LimitClients
	}
	return limits
}

// opened returns the forward chains of other firewalls whose ends have our rules. The caller must hold r.mu.
func (r *Rules) opened() []string { return slices.Concat(r.openedNFT, r.openedLegacy) }

// dropRules returns the host's rules that may drop a client of a published port. The caller must hold r.mu.
func (r *Rules) dropRules() (rules []hostRule) {
	opened := r.opened()
	for _, rule := range slices.Concat(r.hostNFT, r.hostLegacy) {
		comesAfterOurs := rule.isEnd() && slices.Contains(opened, rule.chain)
		if rule.action == drops && !comesAfterOurs {
			rules = append(rules, rule)
		}
	}
	return rules
}

// MayDrop returns a function that names a chain of the host which may drop new connections of some clients to a
// backend, or returns "". It takes each condition that varve does not understand as met.
func (r *Rules) MayDrop() func(clients netip.Prefix, backend netip.Addr) string {
	r.mu.Lock()
	rules, c := r.dropRules(), r.config
	r.mu.Unlock()
	isOwn := func(pattern string) bool {
		return slices.ContainsFunc(c.ownInterfaces(), func(own string) bool {
			return strings.HasPrefix(own, pattern) || strings.HasPrefix(pattern, own)
		})
	}
	return func(clients netip.Prefix, backend netip.Addr) string {
		family := families[clients.Addr().BitLen()/128]
		isLocal := slices.ContainsFunc(c.Ranges, func(p netip.Prefix) bool { return p.Contains(backend) })
		for _, rule := range rules {
			hasBackend := rule.early || !rule.dst.IsValid() || rule.dst.Contains(backend)
			hasClient := !rule.src.IsValid() || rule.src.Overlaps(clients)
			hasAddresses := rule.hasFamily(family) && hasClient && hasBackend
			hasPath := !isLocal || isOwn(rule.out)
			if hasAddresses && hasPath && !rule.notNew {
				return rule.chain
			}
		}
		return ""
	}
}

package netfilter

import (
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/google/nftables"
	"github.com/google/nftables/binaryutil"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/bpf/abi"
)

// Guard refuses new connections of the host itself at interfaces that have no BPF programs yet. Programs can only be
// attached to an interface that exists, and by then it may carry packets.
type Guard struct {
	// Ingress and Egress are the directions in which a policy for the node may deny a packet.
	Ingress, Egress bool
	// Attached are the numbers of the interfaces that have programs. A name would also match an interface's successor.
	Attached []int
	// ClusterPort and TunnelPort stay open; 0: there is no such port.
	ClusterPort, TunnelPort uint16
}

const (
	guardChain = "no_programs"   // packets pass it at an interface without programs
	guardSet   = "with_programs" // the other interfaces
)

// notAnInterface is added to the numbers of interfaces. Else nft would list their names, and at a boot it would refuse
// a saved ruleset with an interface that does not exist yet.
const notAnInterface = 1 << 30

// loopbackIndex is the number of the loopback in every network namespace.
const loopbackIndex = 1

// addGuard adds the chains of c.Guard to our table.
func addGuard(conn *nftables.Conn, table *nftables.Table, c Config) error {
	g := c.Guard
	if !g.Ingress && !g.Egress {
		return nil
	}
	g.keepOpen(addChain(conn, &nftables.Chain{Name: guardChain, Table: table}))
	var attached []nftables.SetElement
	for _, index := range append([]int{loopbackIndex}, g.Attached...) {
		attached = append(attached, nftables.SetElement{Key: binaryutil.NativeEndian.PutUint32(uint32(index) | notAnInterface)})
	}
	set := &nftables.Set{Table: table, Name: guardSet, KeyType: nftables.TypeIFIndex, KeyByteOrder: binaryutil.NativeEndian}
	if err := conn.AddSet(set, attached); err != nil {
		return err
	}
	for _, way := range []struct {
		closed      bool
		chain       string
		hook        *nftables.ChainHook
		index, name expr.MetaKey
		proxyMark   uint32
	}{
		{g.Ingress, "to_host", nftables.ChainHookInput, expr.MetaKeyIIF, expr.MetaKeyIIFNAME, abi.MarkToProxy},
		{g.Egress, "from_host", nftables.ChainHookOutput, expr.MetaKeyOIF, expr.MetaKeyOIFNAME, abi.MarkFromProxy},
	} {
		if !way.closed {
			continue
		}
		add := addChain(conn, &nftables.Chain{
			Name:     way.chain,
			Table:    table,
			Type:     nftables.ChainTypeFilter,
			Hooknum:  way.hook,
			Priority: nftables.ChainPriorityFilter,
		})
		add(masked(way.index, ^uint32(notAnInterface), notAnInterface),
			[]expr.Any{&expr.Lookup{SourceRegister: 1, SetName: set.Name, SetID: set.ID}}, verdict(expr.VerdictAccept))
		add(matchIfname(way.name, expr.CmpOpEq, c.Interfaces), verdict(expr.VerdictAccept))
		// The proxies' packets are those of containers. They also pass the interfaces of adopted containers.
		add(marked(way.proxyMark), verdict(expr.VerdictAccept))
		if c.Tunnel != "" {
			add(matchIfname(way.name, expr.CmpOpEq, c.Tunnel+"\x00"), verdict(expr.VerdictAccept))
		}
		add([]expr.Any{&expr.Verdict{Kind: expr.VerdictGoto, Chain: guardChain}})
	}
	return nil
}

// readGuardSet returns the elements of guardSet as text.
func readGuardSet(conn *nftables.Conn, table *nftables.Table) (string, error) {
	elements, err := conn.GetSetElements(&nftables.Set{Table: table, Name: guardSet})
	if err != nil && !errors.Is(err, unix.ENOENT) {
		return "", fmt.Errorf("nftables: set %s: %w", guardSet, err)
	}
	var keys []string
	for _, e := range elements {
		keys = append(keys, hex.EncodeToString(e.Key))
	}
	slices.Sort(keys)
	return strings.Join(keys, " "), nil
}

// keepOpen accepts what no policy for a node can close (bpf/include/policy/host_open.h), and drops the rest.
func (g Guard) keepOpen(add rule) {
	const (
		tcpFlags, syn, ack  = 13, 0x02, 0x10
		sctpChunk, sctpInit = 12, 1
	)
	accept := verdict(expr.VerdictAccept)
	add(transportByte(unix.IPPROTO_TCP, tcpFlags), []expr.Any{
		&expr.Bitwise{SourceRegister: 1, DestRegister: 1, Len: 1, Mask: []byte{syn | ack}, Xor: []byte{0}},
		&expr.Cmp{Op: expr.CmpOpNeq, Register: 1, Data: []byte{syn}},
	}, accept)
	add(transportByte(unix.IPPROTO_SCTP, sctpChunk), []expr.Any{&expr.Cmp{Op: expr.CmpOpNeq, Register: 1, Data: []byte{sctpInit}}}, accept)
	if g.ClusterPort != 0 {
		add(toPort(unix.IPPROTO_TCP, g.ClusterPort), accept)
	}
	for _, port := range []uint16{g.TunnelPort, 67, 68, 546, 547} { // the others are those of DHCP
		if port != 0 {
			add(toPort(unix.IPPROTO_UDP, port), accept)
		}
	}
	add(protocol(unix.IPPROTO_IGMP), accept)
	add(protocol(unix.IPPROTO_ESP), accept) // the decrypted packet passes this chain too
	for _, types := range []struct{ protocol, first, last byte }{
		{unix.IPPROTO_ICMP, 0, 0},       // echo reply
		{unix.IPPROTO_ICMP, 3, 3},       // unreachable
		{unix.IPPROTO_ICMP, 11, 12},     // time exceeded, parameter problem
		{unix.IPPROTO_ICMPV6, 1, 4},     // errors
		{unix.IPPROTO_ICMPV6, 129, 136}, // echo reply, MLD, neighbour discovery
		{unix.IPPROTO_ICMPV6, 143, 143}, // MLDv2
	} {
		add(transportByte(types.protocol, 0), []expr.Any{
			&expr.Cmp{Op: expr.CmpOpGte, Register: 1, Data: []byte{types.first}},
			&expr.Cmp{Op: expr.CmpOpLte, Register: 1, Data: []byte{types.last}},
		}, accept)
	}
	add([]expr.Any{&expr.Counter{}}, verdict(expr.VerdictDrop))
}

// transportByte matches packets of a protocol, and loads a byte of its header.
func transportByte(transport byte, offset uint32) []expr.Any {
	return append(protocol(transport), &expr.Payload{DestRegister: 1, Base: expr.PayloadBaseTransportHeader, Offset: offset, Len: 1})
}

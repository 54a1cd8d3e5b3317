package l7

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"

	"github.com/cilium/ebpf"

	"github.com/varve-net/varve/bpf"
	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/policy"
)

// answerMarks has the mark of the listeners for each way. Their connections inherit it, and it makes the host send the
// answers back by the way that the client's packets came.
var answerMarks = [...]int{
	abi.WayRouted:    abi.MarkFromProxy | abi.MarkAnswers,
	abi.WayTracked:   abi.MarkFromProxy | abi.MarkAnswers | abi.MarkTracked,
	abi.WayTunnelled: abi.MarkFromProxy | abi.MarkAnswers | abi.MarkTunnelled,
}

// origin says who a client is whose address was replaced. The zero origin means that the address is right.
type origin struct {
	identity uint32   // abi.IdentityWorld: a client outside
	addr     abi.Addr // the address of a client outside; zero: unknown
}

// origin returns what the BPF programs have decided about the client of a new connection.
func (j *judge) origin(from, to netip.AddrPort) (origin, error) {
	pinned, err := j.maps.Reopen()
	if err != nil {
		return origin{}, err
	}
	key := abi.OriginKey{Src: abi.AddrFrom(from.Addr()), Dst: abi.AddrFrom(to.Addr()), Protocol: policy.ProtoTCP}
	binary.BigEndian.PutUint16(key.SrcPortBE[:], from.Port())
	binary.BigEndian.PutUint16(key.DstPortBE[:], to.Port())
	var v abi.OriginValue
	if err := pinned.Origins.Lookup(&key, &v); err == nil {
		return origin{v.Identity, v.Addr}, nil
	} else if !errors.Is(err, ebpf.ErrKeyNotExist) {
		return origin{}, fmt.Errorf("map origins: %w", err)
	}
	// Containers of this node have no row, and a flood can push out that of another client. Then the address of a node
	// proves nothing.
	maps := bpf.Lookup{Objects: pinned}
	peer := maps.Peer(key.Src)
	if peer&abi.PeerCIDR == 0 {
		peer = uint64(uint32(peer))
	}
	switch peer {
	case uint64(abi.IdentityHost), uint64(abi.IdentityRemoteNode), uint64(abi.IdentityKubeAPIServer), uint64(abi.IdentityOtherCluster):
		return origin{identity: abi.IdentityWorld}, maps.Err
	}
	return origin{}, maps.Err
}

// peer returns the peer for ingress policy. source is the address in the client's packets.
func (o origin) peer(maps *bpf.Lookup, source abi.Addr) uint64 {
	switch o.identity {
	case 0:
		return maps.Peer(source)
	case abi.IdentityWorld:
		return maps.Client(o.addr, !source.Addr().Is4())
	}
	return uint64(o.identity)
}

// trace finds out who the client of a new connection is, and which mark the connection to the server needs.
func (c *conn) trace() (err error) {
	c.origin, err = c.proxy.judge.origin(c.from, c.to)
	if err != nil {
		return err
	}
	c.dialMark, err = c.proxy.maps.ProxyMark(c.from.Addr(), c.to.Addr())
	if c.origin.identity != 0 {
		c.dialMark |= abi.MarkJudged
	}
	return err
}

// ruling returns the rules that apply to the connection now.
func (c *conn) ruling() *Ruling {
	return c.proxy.policy.Rule(rulingKey{client: c.from.Addr(), origin: c.origin, server: c.to})
}

// clientAddr returns the client's own address if it is known, with the port from which the connection came.
func (c *conn) clientAddr() netip.AddrPort {
	if c.origin.addr == (abi.Addr{}) {
		return c.from
	}
	return netip.AddrPortFrom(c.origin.addr.Addr(), c.from.Port())
}

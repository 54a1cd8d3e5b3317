package projections

import (
	"encoding/hex"
	"net/netip"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log"
)

// shortAddr is what a frame of direct server return says of its backend's address.
type shortAddr = [12]byte

// The map short_ipv6 has the IPv6 addresses of a node and its endpoints, by their short form.
var _ = AddMap(Plain[shortAddr, abi.Addr]{
	Name: "short_ipv6", Title: "Short forms of IPv6 addresses here, for direct server return",
	Follows: []fsm.ChangeKind{fsm.ChangeNode, fsm.ChangeEndpoint},
	Each:    shortIPv6Rows,
	Key:     []Column[shortAddr]{{Name: "short", Text: func(_ fsm.View, k shortAddr) string { return hex.EncodeToString(k[:]) }}},
	Value:   []Column[abi.Addr]{{Name: "address", Text: func(_ fsm.View, a abi.Addr) string { return a.Addr().String() }}},
})

func shortIPv6Rows(v fsm.View, node string, c fsm.Change) (rows []Row[shortAddr, abi.Addr]) {
	add := func(at log.Revision, addrs ...netip.Addr) {
		for _, a := range addrs {
			if a.Is6() && v.Corrected(fsm.CorrectionDirectServerReturn) {
				rows = append(rows, Row[shortAddr, abi.Addr]{Key: shorten(a), Value: abi.AddrFrom(a), Cause: Cause{Events: []log.Revision{at}}})
			}
		}
	}
	if c.Kind == fsm.ChangeEndpoint {
		if e, ok := v.Endpoint(c.Endpoint()); ok && e.Node == node && !e.Private() {
			add(e.Created, e.IPv6)
		}
	} else if n, ok := v.Node(c.Name()); ok && n.Name == node && !n.Left {
		add(n.Revision, n.Addresses...)
	}
	return rows
}

// shorten does the same as shorten() in bpf/include/tunnel/direct.h. Addresses in one /32 never have the same result.
func shorten(a netip.Addr) shortAddr {
	b := a.As16()
	le.PutUint32(b[4:], le.Uint32(b[4:])+le.Uint32(b[:])*0x9E3779B1)
	return shortAddr(b[4:])
}

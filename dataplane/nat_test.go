package dataplane

import (
	"encoding/binary"
	"fmt"
	"net/netip"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/dataplane/internal/conntrack"
	"github.com/varve-net/varve/internal/model/datapath"
)

// replyRow returns the row that gives the replies from a destination to a port of the node back to a client.
func replyRow(from string, port uint16, client string, expires uint32) (abi.NATKey, abi.NATValue) {
	src := netip.MustParseAddrPort(from)
	k := abi.NATKey{Src: abi.AddrFrom(src.Addr()), Dst: abi.AddrFrom(netip.MustParseAddr("192.0.2.1")), Protocol: 6, Hook: abi.NATIn}
	binary.BigEndian.PutUint16(k.SrcPortBE[:], src.Port())
	binary.BigEndian.PutUint16(k.DstPortBE[:], port)
	return k, abi.NATValue{Addr: abi.AddrFrom(netip.MustParseAddr(client)), PortBE: [2]byte{0, 9}, ExpiresSeconds: expires}
}

func TestCollectNATRemovesExpiredRowsAndCountsTheOthers(t *testing.T) {
	t.Parallel()
	w := newNode(t, nil)
	now, err := conntrack.BootSeconds()
	w.check(err)
	if use, err := w.CollectNAT(t.Context()); err != nil || use.Assured.Used != 0 || use.Unassured.Room == 0 {
		t.Errorf("empty maps: %+v, %v", use, err)
	}
	live, old, all := now+3600, now-conntrack.CollectGrace-1, w.objs.Maps()
	for i, expires := range [][2]uint32{{live, live}, {live, 0}, {0, live}, {old, live}, {live, old}, {old, old}, {old, 0}, {0, old}} {
		k, v := replyRow("10.0.2.5:80", uint16(2000+i), "203.0.113.9", expires[0])
		if expires[0] != 0 {
			w.check(all["nat"].Put(k, v))
		}
		if v.ExpiresSeconds = expires[1]; expires[1] != 0 {
			w.check(all["nat_assured"].Put(k, datapath.NATCopy{Row: v}))
		}
	}
	use, err := w.CollectNAT(t.Context())
	if err != nil || use.Assured.Used != 3 || use.Unassured.Used != 2 || use.Forwarded.Used != 5 || use.Forwarded.Destination.String() != "10.0.2.5:80" {
		t.Errorf("%+v, %v; want 3 assured rows, 2 others and 5 ports", use, err)
	}
	rows, err := w.NATRows(t.Context())
	w.check(err)
	slices.SortFunc(rows, datapath.NATRow.Compare)
	var got []string
	for _, r := range rows {
		got = append(got, fmt.Sprint(r.Dst.Port(), r.NewDst, r.Assured, r.ExpiresIn > 0))
	}
	if diff := cmp.Diff([]string{
		"2000 203.0.113.9:9 true true", "2001 203.0.113.9:9 false true", "2002 203.0.113.9:9 true true", "2003 203.0.113.9:9 true true", "2004 203.0.113.9:9 false true",
	}, got); diff != "" {
		t.Error(diff)
	}
}

package dataplane

import (
	"fmt"
	"net/netip"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/bpf/record"
	"github.com/varve-net/varve/dataplane/internal/bpfmap"
	"github.com/varve-net/varve/dataplane/internal/conntrack"
)

// forwarded returns the record of a client that comes to a node port, and whose backend is on another node.
func forwarded(port uint16, expires uint32, tcp uint8) (record.Key, *record.Record) {
	client, backend := netip.AddrPortFrom(netip.MustParseAddr("203.0.113.9"), port), netip.MustParseAddrPort("10.0.2.5:80")
	node := abi.AddrFrom(netip.MustParseAddr("192.0.2.1"))
	k, side := record.KeyOf(client, backend, unix.IPPROTO_TCP)
	return k, &record.Record{
		Flags:          side | side*record.Client | record.Unjudged | record.Served | record.SNAT | abi.CTSeenReply,
		ExpiresSeconds: expires, Side: [2]abi.CTSide{{TCP: tcp}, {TCP: tcp}},
		Client: k.Addr[side], ClientPortBE: k.PortBE[side], FirstPortBE: k.PortBE[side], Backend: k.Addr[1-side], BackendPortBE: k.PortBE[1-side],
		Service: node, ServicePortBE: record.PortBE(30080), Node: node, NodePortBE: record.PortBE(60000 + port),
	}
}

func TestCollectNATRemovesExpiredFlowsWithTheirLinks(t *testing.T) {
	t.Parallel()
	w := newNode(t, nil)
	now, err := conntrack.BootSeconds()
	w.check(err)
	if use, err := w.CollectNAT(t.Context()); err != nil || use.Assured.Used != 0 || use.Unassured.Room == 0 {
		t.Errorf("empty maps: %+v, %v", use, err)
	}
	live, old, links := now+3600, now-conntrack.CollectGrace-1, w.objs.Maps()["nat"]
	for i, c := range []struct {
		expires uint32 // 0: there are only its links
		tcp     uint8
	}{{live, abi.TCPData}, {live, abi.TCPSyn}, {live, abi.TCPFin}, {old, abi.TCPData}, {0, 0}} {
		k, r := forwarded(uint16(i+1), c.expires, c.tcp)
		if c.expires != 0 {
			w.check(w.objs.CT4.Put(k.Bytes(), r))
		}
		for _, outer := range r.Links(k.Protocol) {
			w.check(links.Put(outer, record.LinkTo(k)))
			w.objs.OverflowUse().Links.Add(1)
		}
	}
	use, err := w.CollectNAT(t.Context())
	countsLinks := err == nil && use.Assured.Used == 2 && use.Unassured.Used == 2
	if !countsLinks || use.Forwarded.Used != 2 || use.Forwarded.Destination.String() != "10.0.2.5:80" {
		t.Errorf("%+v, %v; want 2 links of an established flow, 2 of an opening one, and 2 ports", use, err)
	}
	left, err := bpfmap.Rows[abi.NATKey, record.Link](t.Context(), "nat", links)
	if counted := w.objs.OverflowUse().Links.Load(); err != nil || len(left) != 6 || counted != 6 {
		t.Errorf("%d links are left and %d are counted, want 6; %v", len(left), counted, err)
	}
	rows, err := w.NATRows(t.Context())
	w.check(err)
	slices.SortFunc(rows, datapath.NATRow.Compare)
	var got []string
	for _, r := range slices.DeleteFunc(rows, func(r datapath.NATRow) bool { return !r.Assured }) {
		got = append(got, fmt.Sprint(r.Hook, r.Src, r.Dst, r.NewSrc, r.NewDst))
	}
	if diff := cmp.Diff([]string{
		"0 10.0.2.5:80 192.0.2.1:60001 10.0.2.5:80 203.0.113.9:1",
		"1 10.0.2.5:80 203.0.113.9:1 192.0.2.1:30080 203.0.113.9:1",
		"1 203.0.113.9:1 10.0.2.5:80 192.0.2.1:60001 10.0.2.5:80",
		"0 203.0.113.9:1 192.0.2.1:30080 203.0.113.9:1 10.0.2.5:80",
	}, got); diff != "" {
		t.Error(diff)
	}
}

package conntrack

import (
	"encoding/binary"
	"fmt"
	"net/netip"
	"testing"

	"github.com/varve-net/varve/bpf/abi"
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

func TestNATRowShowsBothSides(t *testing.T) {
	k, v := replyRow("10.0.2.5:80", 2000, "203.0.113.9", 0)
	v.Source = 1
	if r := natRow(k, datapath.NATCopy{Row: v, Other: abi.NATValue{Addr: k.Dst, PortBE: [2]byte{0, 7}}}, 0); r.NewSrc.String() != "203.0.113.9:9" || r.NewDst.String() != "192.0.2.1:7" {
		t.Errorf("%+v", r)
	}
}

func TestPortCounter(t *testing.T) {
	type flows struct {
		client       string
		first, count uint16
		change       func(*abi.NATKey, *abi.NATValue)
	}
	const outside, a, b, c = "203.0.113.9", "10.0.1.1", "10.0.1.2", "10.0.1.3"
	for _, tt := range []struct {
		name  string
		flows []flows
		want  string // forwarded, then masqueraded
	}{
		{"clients in the containers' range", []flows{{outside, 61000, 100, nil}}, "100/64512 0/0"},
		{"one container", []flows{{a, 61000, 40, nil}, {b, 61040, 2, nil}}, "0/0 40/50"},
		{"many containers", []flows{{a, 61000, 30, nil}, {b, 61030, 30, nil}, {c, 61060, 30, nil}}, "0/0 90/100"},
		{"the host", []flows{{"192.0.2.1", 61000, 90, nil}, {a, 61090, 1, nil}}, "0/0 91/100"},
		{"many destinations", []flows{{outside, 2000, 9, func(k *abi.NATKey, _ *abi.NATValue) { k.SrcPortBE = k.DstPortBE }}}, "1/64512 0/0"},
		{"pings", []flows{{a, 61000, 9, func(k *abi.NATKey, _ *abi.NATValue) { k.Protocol, k.SrcPortBE = 1, k.DstPortBE }}}, "0/0 9/50"},
		{"rows to backends", []flows{{outside, 2000, 9, func(_ *abi.NATKey, v *abi.NATValue) { v.Set = 1 }}}, "0/0 0/0"},
		{"just closed", []flows{{a, 61000, 9, func(_ *abi.NATKey, v *abi.NATValue) { v.TCP = natEnded }}}, "0/0 9/50"},
		{"closed long ago", []flows{{a, 61000, 9, func(_ *abi.NATKey, v *abi.NATValue) { v.TCP, v.ExpiresSeconds = natEnded, 50 }}}, "0/0 0/0"},
	} {
		counter := portCounter{
			settings: abi.DefaultConfig([6]byte{}), services: abi.ServiceConfig{NATPortMin: 61000, NATPortMax: 61099},
			containers: []netip.Prefix{netip.MustParsePrefix("10.0.1.0/24")}, taken: map[portSpace]takenPorts{}, quotas: map[portQuota]int32{},
		}
		for _, f := range tt.flows {
			for i := range f.count {
				k, v := replyRow("198.51.100.7:443", f.first+i, f.client, 60)
				if f.change != nil {
					f.change(&k, &v)
				}
				counter.add(&k, &v)
			}
		}
		f, m := counter.fullest()
		if got := fmt.Sprintf("%d/%d %d/%d", f.Used, f.Room, m.Used, m.Room); got != tt.want {
			t.Errorf("%s: %s, want %s", tt.name, got, tt.want)
		}
	}
}

package conntrack

import (
	"fmt"
	"net/netip"
	"testing"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/bpf/record"
)

func addr(text string) abi.Addr { return abi.AddrFrom(netip.MustParseAddr(text)) }

func TestPortCounter(t *testing.T) {
	const outside, node, a, b = "203.0.113.9", "192.0.2.1", "10.0.1.1", "10.0.1.2"
	for _, tt := range []struct {
		name     string
		clients  []string
		protocol uint8
		flags    uint32
		spread   bool   // each flow has another port of the server
		want     string // forwarded, then masqueraded
	}{
		{"clients outside", []string{outside, outside}, 6, record.SNAT, false, "2 0"},
		{"containers", []string{a, b, b}, 6, record.SNAT, false, "0 3"},
		{"the host alone", []string{node}, 6, record.SNAT, false, "0 0"},
		{"the host and a container", []string{node, a}, 6, record.SNAT, false, "0 2"},
		{"many destinations", []string{outside, outside}, 6, record.SNAT, true, "1 0"},
		{"pings", []string{a, a}, 1, record.SNAT, true, "0 2"},
		{"to a backend here", []string{outside}, 6, record.Served, false, "0 0"},
	} {
		counter := portCounter{containers: []netip.Prefix{netip.MustParsePrefix("10.0.1.0/24")}, taken: map[portSpace]takenPorts{}}
		for i, client := range tt.clients {
			r := record.Record{Flags: tt.flags, Client: addr(client), Node: addr(node), Backend: addr("198.51.100.7")}
			if tt.spread {
				r.BackendPortBE[1] = byte(i)
			}
			counter.add(tt.protocol, &r)
		}
		f, m := counter.fullest()
		if got := fmt.Sprint(f.Used, m.Used); got != tt.want {
			t.Errorf("%s: %s, want %s", tt.name, got, tt.want)
		}
	}
}

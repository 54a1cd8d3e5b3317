package dataplane

import (
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/varve-net/varve/dataplane/internal/netspace"
	"github.com/varve-net/varve/dataplane/internal/uplink"
)

func TestPatternsOfDevices(t *testing.T) {
	node := newNS(t, "node")
	if _, err := node.Output(t.Context(), "sh", "-ec", `
		for n in eth0 eth1 eth2 wan; do ip link add $n type veth peer name peer-$n; done
		ip link add br0 type bridge; ip link set eth2 master br0; ip link property add dev wan altname enp1s0
		ip address add 192.0.2.1/24 dev eth0; ip address add 198.51.100.1/24 dev br0`); err != nil {
		t.Fatal(err)
	}
	ns, err := netspace.Open(node.Path())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = ns.Close() })
	for entries, want := range map[string]string{
		"": "br0 eth0", "eth+": "eth0 eth1", "eth2 wan": "eth2 wan", "eth": "", "en+ br+": "br0 wan",
		"!eth1 eth+": "eth0", "eth+ !eth1": "eth0 eth1", "!br+": "eth0", "!peer+ +": "br0 eth0 eth1 wan",
	} {
		found, err := uplink.Find(ns, strings.Fields(entries), nil, "")
		var names []string
		for _, u := range found {
			names = append(names, u.Name)
		}
		slices.Sort(names)
		if diff := cmp.Diff(want, strings.Join(names, " ")); diff != "" || err != nil {
			t.Errorf("%q: %v\n%s", entries, err, diff)
		}
	}
}

package xfrm

import (
	"maps"
	"net/netip"
	"os"
	"slices"
	"testing"

	"github.com/vishvananda/netlink"

	"github.com/varve-net/varve/dataplane/internal/netspace"
	"github.com/varve-net/varve/internal/testkit/testleak"
	"github.com/varve-net/varve/internal/testkit/testns"
	"github.com/varve-net/varve/projections/ipsec"
)

// TestStrictBeforeOthers: in strict mode, nothing leaves in clear text even before this node knows another one.
func TestStrictBeforeOthers(t *testing.T) {
	e := &Encrypter{config: Config{Port: 8472, Strict: true}}
	blocked := map[bool]bool{}
	for s, p := range e.policies(nil) {
		if s.dir == netlink.XFRM_DIR_OUT && s.dstPort == 8472 && s.dst.Bits() == 0 {
			blocked[s.dst.Addr().Is4()] = p.action == netlink.XFRM_POLICY_BLOCK
		}
	}
	if !blocked[true] || !blocked[false] {
		t.Errorf("IPv4 and IPv6 are blocked: %v", blocked)
	}
}

// TestDirect: the kernel returns each policy as it was written. So only what somebody else has changed counts as
// changed.
func TestDirect(t *testing.T) {
	ns := openNS(t)
	var peers []ipsec.Peer
	for _, own := range []string{"192.0.2.1", "2001:db8::1"} {
		p := ipsec.Peer{Src: netip.MustParseAddr(own), Dst: netip.MustParseAddr(own)}
		p.Send.SPI = 0x1000
		for _, p.State = range []ipsec.PeerState{ipsec.Plain, ipsec.Waiting, ipsec.Encrypted} {
			p.Dst = p.Dst.Next()
			peers = append(peers, p)
		}
	}
	for _, set := range []Config{{Port: 8472}, {Port: 8472, Strict: true, Nodes: true, ClusterPort: 4747}} {
		e, err := Open(ns, set)
		if err != nil {
			t.Fatal(err)
		}
		for range 2 {
			if changed, err := e.Direct(t.Context(), peers); err != nil || len(changed) > 0 {
				t.Fatalf("%+v: %v, changed: %q", set, err, changed)
			}
		}
		want := e.policies(peers)
		if have, err := e.list(t.Context()); err != nil || !maps.Equal(have, want) {
			t.Errorf("%+v: %v, the kernel has\n%+v, want\n%+v", set, err, have, want)
		}
		gone := slices.Collect(maps.Keys(want))[0]
		if err := e.handle.XfrmPolicyDel(policyOf(gone, want[gone])); err != nil {
			t.Fatal(err)
		}
		if changed, err := e.Direct(t.Context(), peers); err != nil || len(changed) != 1 {
			t.Errorf("%+v: %v, changed: %q, want %s", set, err, changed, gone)
		}
		if err := e.End(t.Context()); err != nil {
			t.Error(err)
		}
		if have, err := e.list(t.Context()); err != nil || len(have) > 0 {
			t.Errorf("%v, left: %+v", err, have)
		}
		if err := e.Close(); err != nil {
			t.Error(err)
		}
	}
}

// openNS opens a new network namespace until the test ends.
func openNS(t *testing.T) *netspace.Namespace {
	made, err := testns.New("xfrm")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = made.Close() })
	ns, err := netspace.Open(made.Path())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = ns.Close() })
	return ns
}

func TestMain(m *testing.M) { os.Exit(testleak.Tests{M: m}.Run()) }

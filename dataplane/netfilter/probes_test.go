package netfilter

import (
	"net/netip"
	"testing"
)

// A host that saves its ruleset loads varve's table from that text at its next reload.
func TestTheChainForProbesCanBeSaved(t *testing.T) {
	s := newSpace(t)
	ranges := []netip.Prefix{netip.MustParsePrefix("10.244.0.0/24"), netip.MustParsePrefix("fd00:10:244::/64")}
	s.ensure(Config{Table: "varve", Interfaces: "vv", Ranges: ranges, ClusterPort: 4747})
	saved := t.TempDir() + "/ruleset"
	s.run("nft list chain inet varve probes >" + saved)
	s.run("test $(grep -c reject " + saved + ") = 6")
	s.run("nft flush ruleset; nft -f " + saved)
	s.run("nft list chain inet varve probes | diff " + saved + " -")
}

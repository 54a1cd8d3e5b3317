package bgp

import (
	"context"
	"path/filepath"
	"strings"
	"testing"
)

func TestValuesReachTheRouters(t *testing.T) {
	t.Parallel()
	w := newRoutedCluster(t, 1)
	n1 := w.nodes[0]
	w.installSpeaker()
	w.write("secret", password)
	w.frr.startFRR()
	w.bird.startBIRD()
	const zeros = `, attributes: {localPreference: 0,
 communities: {standard: [0, "0:1", "1:0", 4294967295], large: ["0:0:0", "4294967295:0:1"],
 wellKnown: [no-export, no-advertise]}}`
	w.apply(pool(1), service("web", 1, "Cluster"), w.peering("transport: {localPort: 179}"), advertisement("pods", "all", pods),
		advertisement("all", "all", "advertisementType: CiliumPodIPPool}, {"+balancers+zeros))
	for _, prefix := range []string{"10.99.0.1/32", "fd99::1/128"} {
		w.bird.wantPaths(prefix, "BGP.local_pref: 0 BGP.community: (0,0) (0,1) (1,0) (65535,65281) (65535,65282) (65535,65535) ",
			"BGP.large_community: (0, 0, 0) (4294967295, 0, 1)")
		w.frr.wantPaths(prefix, " 0:1 1:0 no-export no-advertise 65535:65535 Large Community: 0:0:0 4294967295:0:1 ")
	}
	w.bird.wantPaths("10.244.1.0/24", "BGP.local_pref: 100")

	t.Log("the bugtool has sessions and routes, and no password")
	archive := filepath.Join(w.Dir, "bugtool.tar.gz")
	w.untilDone(n1, "bugtool", "-f", archive)
	unpack := func(ctx context.Context, pattern string) (string, error) {
		return n1.NS.Output(ctx, "tar", "-xzOf", archive, "--wildcards", pattern)
	}
	w.wantOutput(func(ctx context.Context) (string, error) { return unpack(ctx, "*/agent/bgp-*.json") }, `"established"`, `"10.99.0.1/32"`)
	if all, err := unpack(t.Context(), "*"); err != nil || strings.Contains(all, password) {
		t.Errorf("the archive has the password, or cannot be read: %v", err)
	}

	t.Log("aggregates of length 0, and an ASN of four bytes that the router may choose")
	w.bird.reconfigureBIRD("as 65001", "as 4200000001")
	w.apply(advertisement("all", "all", strings.Replace(balancers, "]}", "], aggregationLengthIPv4: 0, aggregationLengthIPv6: 0}", 1)+zeros),
		strings.NewReplacer("localASN: 65001", "localASN: 4200000001", "peerASN: 65001", "peerASN: 0").Replace(w.peering("")))
	w.bird.wantPaths("0.0.0.0/0", "BGP.local_pref: 0 ")
	w.bird.wantPaths("::/0", "BGP.local_pref: 0 ")
}

package flows

import (
	"net/netip"
	"testing"

	"github.com/varve-net/varve/policy"
)

func TestARowIsNotNamedAfterItsExample(t *testing.T) {
	names := NewNames("n1")
	names.LookedUp = func(string, string, netip.Addr, int64) string { return "first.example" }
	key := Key{SrcName: "shop/web-0", Dst: netip.MustParseAddr("192.0.2.1"), Protocol: policy.ProtoTCP, Port: 80}
	for want, spread := range map[string]Spread{
		"first.example 80/tcp":     {},
		"all.example 80/tcp":       {Varies: VariesDst},
		"world 80/tcp":             {Varies: VariesDst | VariesNames},
		"first.example 1-1024/tcp": {Varies: VariesPort, FirstPort: 1, LastPort: 1024},
	} {
		row := &Flow{Key: key, LastNS: 1, DstNames: []string{"all.example."}, Spread: spread}
		_, to := names.RowEnds(row)
		if got := to.Name + " " + PortsOf(row).PortText(); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}

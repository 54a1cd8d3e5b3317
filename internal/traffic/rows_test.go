package traffic

import (
	"net/netip"
	"testing"

	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/policy"
)

func TestARowIsNotNamedAfterItsExample(t *testing.T) {
	names := NewNames("n1")
	names.LookedUp = func(string, string, netip.Addr, int64) string { return "first.example" }
	key := flows.Key{SrcName: "shop/web-0", Dst: netip.MustParseAddr("192.0.2.1"), Protocol: policy.ProtoTCP, Port: 80}
	for want, spread := range map[string]flows.Spread{
		"first.example 80/tcp":     {},
		"all.example 80/tcp":       {Varies: flows.VariesDst},
		"world 80/tcp":             {Varies: flows.VariesDst | flows.VariesNames},
		"first.example 1-1024/tcp": {Varies: flows.VariesPort, FirstPort: 1, LastPort: 1024},
	} {
		row := &flows.Flow{Key: key, LastNS: 1, DstNames: []string{"all.example."}, Spread: spread}
		_, to := names.RowEnds(row)
		if got := to.Name + " " + portsOf(row).PortText(); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}

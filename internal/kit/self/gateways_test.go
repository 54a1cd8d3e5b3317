package self

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"time"
)

func TestGatewaysOutlastChangingRoutes(t *testing.T) {
	t.Parallel()
	var memory gatewayMemory
	var recorded []netip.Addr
	for _, step := range []struct {
		second        int64
		present, want string
	}{
		{0, "192.0.2.1 2001:db8::1", "[192.0.2.1 2001:db8::1]"},
		{1, "", "[192.0.2.1 2001:db8::1]"},
		{1000, "192.0.2.2", "[192.0.2.1 192.0.2.2 2001:db8::1]"},
		{1050, "192.0.2.1", "[192.0.2.1 192.0.2.2 2001:db8::1]"},
		{1100, "192.0.2.2", "[192.0.2.1 192.0.2.2 2001:db8::1]"},
		{1160, "192.0.2.2", "[192.0.2.2 2001:db8::1]"},
	} {
		var present []netip.Addr
		for a := range strings.FieldsSeq(step.present) {
			present = append(present, netip.MustParseAddr(a))
		}
		recorded = memory.choose(recorded, present, time.Unix(step.second, 0))
		if fmt.Sprint(recorded) != step.want {
			t.Errorf("at %d s: %v, want %s", step.second, recorded, step.want)
		}
	}
	for i := range byte(100) {
		recorded = memory.choose(recorded, []netip.Addr{netip.AddrFrom4([4]byte{198, 51, 100, i})}, time.Unix(2000, 0))
	}
	if len(recorded) != maxGateways {
		t.Errorf("after many changes: %v", recorded)
	}
}

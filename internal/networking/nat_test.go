package networking

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/bpf/datapath"
)

type natKernel struct {
	use   datapath.NATUse
	drops uint64
	err   error
}

func (k *natKernel) CollectNAT(context.Context) (datapath.NATUse, error) { return k.use, k.err }

func (k *natKernel) Counters() ([]datapath.Counter, uint64, error) {
	return []datapath.Counter{{Reason: abi.NATFull, Packets: k.drops}, {Reason: abi.PolicyDenied, Packets: 7 * k.drops}}, 0, nil
}

func TestCheckFailsFrom80Percent(t *testing.T) {
	to := netip.MustParseAddrPort("10.0.2.5:53")
	for _, used := range []int{79, 80} {
		ports := datapath.PortUse{Protocol: 17, Destination: to, Used: used, Room: 100}
		for want, use := range map[string]datapath.NATUse{
			"established connections fill":             {Assured: datapath.MapUse{Map: "nat", Used: used, Room: 100}},
			"--bpf-map-max nat=":                       {Unassured: datapath.MapUse{Map: "nat", Used: used, Room: 100}},
			"10.0.2.5:53/UDP are taken for forwarded":  {Forwarded: ports},
			"10.0.2.5:53/UDP are taken for masquerade": {Masqueraded: ports},
		} {
			c := &NATCollector{Kernel: &natKernel{use: use}}
			c.scan(t.Context(), time.Now())
			text, err := c.check(t.Context())
			showsUse := err == nil && strings.Contains(text, "79%")
			warns := strings.Contains(fmt.Sprint(err), want)
			if belowLimit, atLimit := used < 80, used == 80; (belowLimit && !showsUse) || (atLimit && !warns) {
				t.Errorf("%s at %d%%: %q, %v", want, used, text, err)
			}
		}
	}
}

func TestCheckFailsAfterNewDropsAndErrors(t *testing.T) {
	k, now := &natKernel{}, time.Now()
	c := &NATCollector{Kernel: k}
	for i, step := range []struct {
		after time.Duration
		drops uint64
		err   error
		want  string
	}{
		{0, 5, nil, "<nil>"}, // from before the start
		{interval, 8, nil, "3 packets"},
		{interval, 9, nil, "4 packets"},
		{interval, 9, nil, "4 packets"},
		{dropsLast, 9, nil, "<nil>"},
		{interval, 9, errors.New("broken"), "expired rows cannot be removed: broken"},
		{interval, 9, nil, "<nil>"},
	} {
		k.drops, k.err, now = step.drops, step.err, now.Add(step.after)
		c.scan(t.Context(), now)
		if _, err := c.check(t.Context()); !strings.HasPrefix(fmt.Sprint(err), step.want) {
			t.Errorf("step %d: %v, want %s", i, err, step.want)
		}
	}
}

package vxlanport

import (
	"log/slog"
	"strings"
	"testing"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/internal/testkit/testns"
)

func TestClaim(t *testing.T) {
	t.Parallel()
	const external = " up type vxlan external dstport 8472"
	for _, tt := range []struct {
		name, device, setup string
		replace, removed    bool
	}{
		{"unused", "cilium_vxlan", external, false, true},
		{"with a hook for programs", "cilium_vxlan", external + "; tc qdisc add dev cilium_vxlan clsact", false, false},
		{"replaced", "cilium_vxlan", external + "; tc qdisc add dev cilium_vxlan clsact", true, true},
		{"with a route", "vx0", external + "; ip route add 10.1.0.0/16 dev vx0 table 7", true, false},
		{"in a bridge", "vx0", external + "; ip link add br0 type bridge; ip link set vx0 master br0", true, false},
		{"flannel", "flannel.1", " up type vxlan id 1 dstport 8472", false, false},
		{"flannel replaced", "flannel.1", " up type vxlan id 1 dstport 8472", true, true},
		{"the host's own", "vx0", " up type vxlan id 7 dstport 8472", true, false},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			ns, err := testns.New("vxlan")
			if err != nil {
				t.Fatal(err)
			}
			defer ns.Close()
			if _, err := ns.Output(t.Context(), "sh", "-ec",
				"ip link add vxlan.calico up type vxlan id 9 dstport 4789; ip link add "+tt.device+tt.setup); err != nil {
				t.Fatal(err)
			}
			refused := ns.Do(func() error {
				h, err := netlink.NewHandle(unix.NETLINK_ROUTE)
				if err != nil {
					return err
				}
				defer h.Close()
				c := Claim{Handle: h, Device: "own", Port: 8472, Replace: tt.replace, Logger: slog.New(slog.DiscardHandler)}
				own := &netlink.Vxlan{LinkAttrs: netlink.LinkAttrs{Name: c.Device}, FlowBased: true, Port: c.Port}
				if err := c.Do(func() error { return h.LinkAdd(own) }); err != nil {
					return err
				}
				return c.Do(func() error { return h.LinkSetUp(own) })
			})
			if tt.removed != (refused == nil) || (refused != nil && !strings.Contains(refused.Error(), "ip link delete "+tt.device)) {
				t.Errorf("error %v; want the device removed (%t), or else named", refused, tt.removed)
			}
			links, err := ns.Output(t.Context(), "ip", "-brief", "link")
			if err != nil || strings.Contains(links, tt.device) == tt.removed || !strings.Contains(links, "vxlan.calico") {
				t.Errorf("want %s removed (%t), and no other device; got (%v):\n%s", tt.device, tt.removed, err, links)
			}
		})
	}
}

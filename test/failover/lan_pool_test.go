package failover

import (
	"context"
	"fmt"
	"net/netip"
	"strings"
	"testing"
)

// The pool is the nodes' network. It leaves out nodes and gateways, and a worker that lists an announced address ends nothing.
func TestPoolIsTheNodesNetwork(t *testing.T) {
	s := newSite(t)
	worker := s.nodes[3]
	says := func(want string, args ...string) {
		t.Helper()
		s.Eventually(want, func(ctx context.Context) error {
			if out, _ := s.up().Varve(ctx, args...); !strings.Contains(out, want) {
				return fmt.Errorf("varve %v:\n%s", args, out)
			}
			return nil
		})
	}
	s.announce()
	s.apply(`{apiVersion: cilium.io/v2alpha1, kind: CiliumL2AnnouncementPolicy, metadata: {name: lan},
 spec: {loadBalancerIPs: true, nodeSelector: {matchLabels: {kubernetes.io/hostname: n2}}}}`)
	before := s.await("one owner", func(o owners) bool { return len(o.of(s.nodes[1])) == len(o) })
	s.answer(before)

	s.Sh(worker.NS, `ip route replace default nexthop via 192.0.2.250 nexthop via 192.0.2.251
		ip route add default via 192.0.2.252 table 7
		ip -6 route replace default via 2001:db8::250`)
	s.apply(`{apiVersion: cilium.io/v2, kind: CiliumLoadBalancerIPPool, metadata: {name: lan},
 spec: {allowFirstLastIPs: "No", blocks: [{cidr: 192.0.2.0/24}, {cidr: "2001:db8::/118"}]}}`)
	says(fmt.Sprint(2*services, " of ", 254+1022-2*len(s.nodes)-4), "service", "edge", "list")

	s.Must(s.steady(before, func() {
		// The worker's kernel must not answer for the addresses: only its description is under test.
		s.Sh(worker.NS, `echo 1 >/proc/sys/net/ipv4/conf/all/arp_ignore
			echo 2 >/proc/sys/net/ipv4/conf/all/arp_announce
			ip address add 192.0.2.100/32 dev lo
			ip address add 2001:db8::100/128 dev lo`)
		says("conflict: node worker has 192.0.2.100, which the service default/s", "status", "-o", "wide")
		s.Sh(s.client.NS, "ip neighbour flush dev eth0")
	}))
	s.answer(owners{netip.MustParseAddr("192.0.2.100"): nil, netip.MustParseAddr("2001:db8::100"): nil})
}

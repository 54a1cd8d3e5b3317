package cluster

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/internal/testkit/testns"
)

func TestDirectServerReturn(t *testing.T) {
	t.Parallel()
	for name, flags := range map[string]func(*testcluster.Machine) []string{
		"tunnel": everywhere(dsr),
		"native": everywhere(dsr, native, "--enable-bpf-masquerade"),
		"IPv6 between the nodes": func(m *testcluster.Machine) []string {
			return []string{dsr, "--node-ip", lanAddrs(m)[1].String()}
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			newSite(newTestCluster(t), flags).returnsDirectly(50)
		})
	}
}

// The kernel computes all checksums, and makes no long packets. Policy and the proxy know the client.
func TestDirectServerReturnWithRules(t *testing.T) {
	t.Parallel()
	s := newSite(newTestCluster(t), everywhere(dsr, native))
	n1, n2, n3 := s.nodes[0], s.nodes[1], s.nodes[2]
	for _, ns := range []*testns.NS{n1.NS, n2.NS, n3.NS, s.router.NS, s.client} {
		if _, err := ns.Output(t.Context(), "ethtool", "-K", "eth0", "tx", "off", "rx", "off", "tso", "off", "gso", "off"); err != nil {
			t.Fatal(err)
		}
	}
	s.backend(n2, "b2")
	s.publish("")
	s.sees("without offloads", true, true, whoPort, siteAddrs...)
	s.sendsMuch("without offloads", 80, siteAddrs...)

	answers := func(path, want string) {
		t.Helper()
		for i, a := range siteAddrs {
			s.eventually(path+" at "+a.String(), func(ctx context.Context) error {
				got, err := s.get(ctx, netip.AddrPortFrom(a, whoPort), path)
				if err == nil && got != want && (want != "" || got != siteClient[i].String()) {
					err = fmt.Errorf("the answer is %q", got)
				}
				return err
			})
		}
	}
	const rule = `{"endpointSelector": {}, "ingress": [{"fromCIDR": [%s], "toPorts": [{"ports": [{"port": "8080", "protocol": "TCP"}], "rules": {"http": [{"path": "/open"}]}}]}]}`
	s.policy(n1, "web", fmt.Sprintf(rule, `"198.51.100.2/32", "2001:db8:c::2/128"`))
	answers("/closed", "403 Forbidden")
	answers("/open", "")
	s.policy(n1, "web", `{"endpointSelector": {}, "ingress": [{"fromEntities": ["cluster"]}, {"fromCIDR": ["198.51.100.3/32"]}]}`)
	s.equal()
	for _, a := range siteAddrs {
		at := netip.AddrPortFrom(a, 80)
		if s.client.ExchangeTCP(at, silence) == nil || s.client.ExchangeUDP(at, silence) == nil {
			t.Errorf("the client reaches %s, although no rule allows it", at)
		}
	}

	s.serve(n3.NS, lanAddrs(n3)...)
	s.tellWho(n3.NS, lanAddrs(n3)...)
	s.varve(n1, "service", "delete", "site")
	s.publish("", lanAddrs(n3)...)
	s.sees("a node is the backend", true, true, whoPort, siteAddrs...)
	s.sendsMuch("a node is the backend", 80, siteAddrs...)
	conns := s.connect(2)
	s.enterAt(n2)
	s.goOn("a node is the backend", conns)
}

// Connections go on while the nodes change their mode, and while backends come and go at the same entry node. If both
// the backends and the entry node change, some get a reset, and none hangs.
func TestDirectServerReturnChanges(t *testing.T) {
	t.Parallel()
	s := newSite(newTestCluster(t), everywhere())
	n1, n2, n3 := s.nodes[0], s.nodes[1], s.nodes[2]
	restart := func(m *testcluster.Machine, flags ...string) {
		t.Helper()
		m.Agent.Stop()
		s.start(m, append(flags, byPackets)...)
		s.equal()
	}
	s.backend(n2, "b0")
	s.publish("")
	s.sees("by default", false, false, whoPort, siteAddrs...)
	conns := s.connect(2)
	s.publish("service.cilium.io/forwarding-mode: dsr")
	s.sees("with the annotation", true, true, whoPort, siteAddrs...)
	conns = append(conns, s.connect(2)...)
	s.publish("")
	restart(n1, "--bpf-lb-mode=hybrid")
	s.sees("hybrid", true, false, whoPort, siteAddrs...)
	s.publish("service.cilium.io/forwarding-mode: snat")
	s.sees("hybrid, with the annotation", false, false, whoPort, siteAddrs...)
	s.goOn("after changes of the mode", conns)

	s.publish("")
	restart(n3, dsr)
	for i := range 3 {
		s.backend(n2, fmt.Sprint("b", i+1))
	}
	s.equal()
	conns = s.connect(100)
	s.backend(n1, "b4")
	s.equal()
	s.goOn("with one more backend", conns)
	s.enterAt(n3)
	lost := slices.DeleteFunc(slices.Clone(conns), func(c net.Conn) bool {
		err := testns.RoundTrip(c, "moved", patience)
		if err != nil && !errors.Is(err, unix.ECONNRESET) {
			t.Fatal(err)
		}
		return err == nil
	})
	if len(lost) == 0 || len(lost) > len(conns)*2/5 { // 7 standard deviations from a fifth
		t.Errorf("%d of %d connections were reset, want about a fifth", len(lost), len(conns))
	}

	s.varve(n1, "endpoint", "delete", "b4")
	restart(n2, "--kube-proxy-replacement=false")
	s.sees("the backends' node takes no part", false, false, whoPort, siteAddrs...)
}

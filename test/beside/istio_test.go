package beside

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/varve-net/varve/internal/demo"
	"github.com/varve-net/varve/internal/testkit/testns"
	"github.com/varve-net/varve/internal/testkit/testwait"
)

// These tests check what docs/networking/istio.md says. internal/cni/plugin has the test for cni.exclusive.

var istioModes = map[string]bool{"sidecar": false, "ambient": true}

func fromClient(port int) string {
	return fmt.Sprintf(`{"fromEndpoints": [{"matchLabels": {"app": "client"}}], "toPorts": [{"ports": [{"port": "%d", "protocol": "TCP"}]}]}`,
		port)
}

// Without socketLB.hostNamespaceOnly, a proxy never learns which Service a pod has dialled.
func TestIstioNeedsHostNamespaceOnly(t *testing.T) {
	for name, ambient := range istioModes {
		t.Run(name, func(t *testing.T) {
			withIstio(t, ambient, "", func(m *istio) {
				web, client, plain := m.pod("web", 2), m.pod("client", 3), m.pod("plain", 4)
				m.service(web, plain)
				m.enrol(web, client)
				m.answers("the Service", client.NS, serviceAddress, true)
				if got := client.dialled.Load(); got != web.port(80) {
					t.Errorf("the proxy has seen %v, want the backend", got)
				}
			})
		})
	}
}

func TestIstio(t *testing.T) {
	for name, ambient := range istioModes {
		for _, flags := range []string{"", "--enable-bpf-masquerade --sockops-enable"} {
			t.Run(name+" "+flags, func(t *testing.T) {
				withIstio(t, ambient, "--bpf-lb-sock-hostns-only "+flags, func(m *istio) { testIstio(m, flags != "") })
			})
		}
	}
}

func testIstio(m *istio, sockOps bool) {
	web, client, other, plain := m.pod("web", 2), m.pod("client", 3), m.pod("other", 4), m.pod("plain", 5)
	if sockOps { // the substitutes are in Go
		for _, name := range []string{"web", "client", "other", "plain"} {
			m.Varve(m.node, "endpoint", "config", name, "SockOps=Always")
		}
	}
	m.service(web, plain)
	m.enrol(web, client, other)
	m.answers("the Service", client.NS, serviceAddress, true)
	if got := client.dialled.Load(); got != serviceAddress {
		m.Errorf("the proxy has seen %v, want the Service", got)
	}
	m.answers("the Service, from outside of the mesh", plain.NS, serviceAddress, true)
	if got := web.proxied.Load(); got != 2 {
		m.Errorf("%d of 2 connections have passed the server's proxy", got)
	}
	m.Echo(m.world.NS, 80, m.world.Addr) // it has no route to pods
	m.answers("the world, masqueraded", client.NS, netip.AddrPortFrom(m.world.Addr, 80), true)
	status, _ := m.node.Varve(m.Context(), "status", "-o", "wide")
	if sockOps && (!strings.Contains(status, "from socket to socket: ") || strings.Contains(status, "from socket to socket: 0 B")) {
		m.Errorf("no data went from socket to socket:\n%s", status)
	}

	m.allow(
		fromClient(80) + `, {"fromEndpoints": [{"matchLabels": {"app": "plain"}}], "toPorts": [{"ports": [{"port": "81", "protocol": "TCP"}]}]}`,
	)
	m.answers("a rule for the real port", client.NS, web.port(80), !m.ambient)
	m.answers("another port", client.NS, web.port(81), false)
	m.answers("from outside of the mesh, with a rule for the real port", plain.NS, web.port(81), true)
	m.answers("from outside of the mesh, another port", plain.NS, web.port(80), false)
	m.answers("another pod", other.NS, web.port(80), false)

	m.allow(fromClient(hbonePort))
	m.answers("a rule for HBONE", client.NS, web.port(80), m.ambient)
	m.answers("a rule for HBONE, another port", client.NS, web.port(81), m.ambient)
	m.answers("a rule for HBONE, another pod", other.NS, web.port(80), false)
	if m.ambient {
		testAmbientProbes(m, web)
	}
}

// testAmbientProbes checks that the node's probes need no rule, and bypass the proxy.
func testAmbientProbes(m *istio, web *meshPod) {
	for family, addr := range web.addrs {
		to := netip.AddrPortFrom(addr, 80)
		m.allow(fromClient(81))
		m.answers("a probe", m.node.NS, to, true)
		if m.Failed() {
			return
		}
		c, err := m.node.NS.DialTCP(m.Context(), to)
		m.Must(err)
		m.allow(fromClient(80))
		m.Must(testns.RoundTrip(c, "after a change of policy", patience))
		m.Must(c.Close())
		if _, ok := web.sources.Load(probeSources[family]); !ok {
			m.Errorf("the server has seen no connection from %s", probeSources[family])
		}
	}
}

// A packet with the source of probes would bypass ztunnel. Only the node may send one, even if policy allows everybody.
func TestIstioProbeSourceIsTheNodes(t *testing.T) {
	withIstio(t, true, "", func(m *istio) {
		web, other := m.pod("web", 2), m.pod("other", 3)
		m.allow(`{"fromEntities": ["all"]}`)
		m.in(m.node.NS, "sysctl -w net.ipv4.conf.all.rp_filter=0 net.ipv4.conf."+demo.LANUplink+".rp_filter=0",
			"ip address add 2001:db8::1/64 nodad dev "+demo.LANUplink)
		m.in(m.world.NS, "ip address add 2001:db8::2/64 nodad dev "+demo.LANUplink,
			"ip route add 10.244.0.0/24 via "+m.node.Addr.String(), "ip route add fd00:10:244::/64 via 2001:db8::1")
		var server net.PacketConn
		m.Must(web.Do(func() (err error) {
			server, err = net.ListenUDP("udp", &net.UDPAddr{IP: net.IPv6unspecified, Port: 80})
			return err
		}))
		defer server.Close()
		for family, source := range probeSources {
			to := net.UDPAddrFromAddrPort(netip.AddrPortFrom(web.addrs[family], 80))
			for _, from := range []struct {
				ns      *testns.NS
				allowed netip.Addr
			}{{m.world.NS, source.Prev()}, {other.NS, other.addrs[family]}} {
				m.in(from.ns, fmt.Sprint("ip address add dev lo nodad ", source), fmt.Sprint("ip address add dev lo nodad ", source.Prev()))
				send := func(addr netip.Addr) {
					m.Must(from.ns.Do(func() error {
						c, err := net.DialUDP("udp", &net.UDPAddr{IP: addr.AsSlice()}, to)
						if err != nil {
							return err
						}
						defer c.Close()
						_, _ = c.Write([]byte(addr.String())) // a drop may give an error
						return nil
					}))
				}
				testwait.Until(t, "the allowed datagram arrives", func(context.Context) error {
					send(source)
					send(from.allowed)
					m.Must(server.SetReadDeadline(time.Now().Add(soon)))
					for text := make([]byte, 64); ; {
						n, _, err := server.ReadFrom(text)
						if string(text[:n]) == source.String() {
							t.Errorf("%s has sent a packet with the source %s", from.ns.Name(), source)
						}
						if err != nil || string(text[:n]) == from.allowed.String() {
							return err
						}
					}
				})
			}
		}
	})
}

// An agent whose cgroup does not have the containers' processes cannot act on their sockets, and says so.
func TestStatusNamesTheWrongCgroup(t *testing.T) {
	withIstio(t, false, "--sockops-enable", func(m *istio) {
		web, client := m.pod("web", 2), m.pod("client", 3)
		m.service(web, client)
		if status := m.Varve(m.node, "status", "-o", "wide"); strings.Contains(status, "not in the cgroup") {
			t.Errorf("the cgroup is right, but status says:\n%s", status)
		}
		empty, err := testns.NewCgroup()
		m.Must(err)
		defer func() { m.Must(empty.Close()) }()
		m.node.Agent.Stop()
		m.start("--sockops-enable", "--dns-proxy", "off", "--enable-ipv6", "--cgroup-root", empty.Path())
		status, err := m.node.Varve(m.Context(), "status", "-o", "wide")
		said := fmt.Sprint(status, err)
		if err == nil || !strings.Contains(said, "socket to socket: the containers' processes are not in the cgroup") ||
			!strings.Contains(said, "--bpf-lb-sock cannot act") {
			t.Errorf("the cgroup is wrong, but status says:\n%s", said)
		}
	})
}

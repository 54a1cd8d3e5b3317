package services

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/internal/testkit/testns"
)

// refused waits until a client outside gets the errors of a closed port.
func (n *node) refused(to string) {
	n.Helper()
	for _, exchange := range []func(netip.AddrPort, time.Duration) error{n.outside.ExchangeTCP, n.outside.ExchangeUDP} {
		n.Eventually(to+" refuses", func(context.Context) error {
			if err := exchange(netip.MustParseAddrPort(to), time.Second); !errors.Is(err, unix.ECONNREFUSED) {
				return fmt.Errorf("%w, want refused", err)
			}
			return nil
		})
	}
}

// The node refuses what it cannot serve at the address of a service. Connections of kube-proxy go on, and so do the other
// ports of machines whose address a service uses.
func TestUnservedPacketsAreRefused(t *testing.T) { //nolint:paralleltest // like all tests with a node
	c := newCast(t, "--kube-proxy-replacement=false")
	c.server("web", "web", "10.244.0.10")
	machine := c.NewHost("machine")
	c.Wire(c.host, "lan", machine, "eth0")
	c.Sh(c.host, "ip link set lan up; ip addr add 192.0.2.1/24 dev lan")
	c.Sh(c.host, "nft 'table ip router { chain c { type filter hook forward priority 0; oifname lan accept; }; }'")
	c.Sh(machine, "ip link set eth0 up; ip addr add 192.0.2.2/24 dev eth0; ip route add default via 192.0.2.1")
	c.Sh(c.outside, "ip route add 192.0.2.0/24 via 198.51.100.1; ip route add 10.96.0.0/16 via 198.51.100.1")
	for _, ns := range []*testns.NS{machine, c.host} {
		echo, err := ns.EchoTCP(netip.MustParseAddrPort("0.0.0.0:22"))
		c.Must(err)
		defer echo.Close()
	}
	c.apply("{apiVersion: v1, kind: Service, metadata: {name: web}, spec: {clusterIP: 10.96.0.80, selector: {app: web}, " +
		"externalIPs: [203.0.113.7, 192.0.2.2, 198.51.100.1], ports: [{port: 80, targetPort: 8080}]}}")
	c.Sh(c.host, "nft 'table ip kube-proxy { chain c { type nat hook prerouting priority -100; "+
		"ip daddr 203.0.113.7 tcp dport 80 dnat to 10.244.0.10:8080; }; }'")
	connect := func() net.Conn {
		conn, err := c.outside.DialTCP(t.Context(), netip.MustParseAddrPort("203.0.113.7:80"))
		c.Must(err)
		t.Cleanup(func() { _ = conn.Close() })
		return conn
	}
	old := connect()
	c.machine.Agent.Stop()
	c.args = nil
	c.start()
	c.refused("203.0.113.7:81")
	c.refused("10.96.0.80:81")
	if err := testns.RoundTrip(old, "varve", limit); err != nil {
		t.Errorf("a connection of kube-proxy: %v", err)
	}
	for _, to := range []string{"192.0.2.2:22", "198.51.100.1:22", "192.0.2.2:80"} {
		if err := c.outside.ExchangeTCP(netip.MustParseAddrPort(to), limit); err != nil {
			t.Errorf("%s: %v", to, err)
		}
	}
}

// UDP sockets that are older than their service reach it, and leave a backend that does not serve.
func TestUDPFindsAServingBackend(t *testing.T) { //nolint:paralleltest // it moves its process into a cgroup
	c := newCast(t)
	const at = "10.96.0.53:53"
	publish := func(endpoints ...string) {
		c.apply("{apiVersion: v1, kind: Service, metadata: {name: dns}, " +
			"spec: {clusterIP: 10.96.0.53, ports: [{port: 53, protocol: UDP}]}}\n---\n" +
			"{apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, " +
			"metadata: {name: dns-1, labels: {kubernetes.io/service-name: dns}}, addressType: IPv4, " +
			"ports: [{port: 8080, protocol: UDP}], endpoints: [" + strings.Join(endpoints, ", ") + "]}")
	}
	reaches := func(what string, conn net.Conn, backend string) {
		t.Helper()
		c.Eventually(what+" reaches "+backend, func(context.Context) error {
			buf := make([]byte, 16)
			_ = conn.SetReadDeadline(time.Now().Add(time.Second))
			if conn.RemoteAddr() == nil {
				_, _ = conn.(*net.UDPConn).WriteToUDPAddrPort([]byte("who"), netip.MustParseAddrPort(at))
			} else {
				_, _ = conn.Write([]byte("who"))
			}
			if size, err := conn.Read(buf); string(buf[:size]) != backend {
				return fmt.Errorf("the answer is %q: %w", buf[:size], err)
			}
			return nil
		})
	}
	var unconnected, ofNode net.Conn
	c.Must(c.cgroup.Do(func() error {
		return errors.Join(
			c.client.Do(func() (err error) { unconnected, err = net.ListenUDP("udp4", nil); return err }),
			c.host.Do(func() (err error) { ofNode, err = new(net.Dialer).DialContext(t.Context(), "udp4", at); return err }))
	}))
	defer unconnected.Close()
	defer ofNode.Close()
	early := c.connectUDP(at)
	if _, err := early.Write([]byte("who")); err != nil {
		t.Fatal(err)
	}
	publish()
	waiting := c.connectUDP(at)
	publish("{addresses: [10.244.0.11]}")
	connected := c.connectUDP(at)
	var lateOfNode net.Conn
	c.Must(c.cgroup.Do(func() error {
		return c.host.Do(func() (err error) { lateOfNode, err = new(net.Dialer).DialContext(t.Context(), "udp4", at); return err })
	}))
	defer lateOfNode.Close()
	following := map[string]net.Conn{
		"a socket older than the service": early, "one older than its backend": waiting, "an unconnected one": unconnected,
		"an old socket of the node": ofNode, "a connected socket": connected, "a connected socket of the node": lateOfNode,
	}
	for what, conn := range following {
		reaches(what, conn, "b1")
	}
	publish("{addresses: [10.244.0.11], conditions: {ready: false, serving: false}}", "{addresses: [10.244.0.12]}")
	for what, conn := range following {
		reaches(what, conn, "b2")
	}
}

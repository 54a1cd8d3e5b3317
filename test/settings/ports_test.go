package settings

import (
	"context"
	"net"
	"net/netip"
	"testing"
	"time"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/testkit/testwait"
)

// With a wide ip_local_port_range, sockets of the host get node ports, and ports that translated clients use too.
func TestWidePortRange(t *testing.T) {
	t.Parallel()
	h, outside := newHosts(t)
	h.sh("sysctl -qw net.ipv4.ip_local_port_range='1024 65535'")
	must(t, h.start())
	_, err := h.Client.Services.Apply(t.Context(), connect.NewRequest(&varvev1.ApplyServicesRequest{Manifest: `
{apiVersion: v1, kind: Service, metadata: {name: dns},
 spec: {type: NodePort, clusterIP: 10.96.0.10, ports: [{protocol: UDP, port: 53, nodePort: 30053}]}}
---
{apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, metadata: {name: dns, labels: {kubernetes.io/service-name: dns}}, addressType: IPv4,
  ports: [{protocol: UDP, port: 7}], endpoints: [{addresses: [` + outside.Addr.String() + `]}]}`}))
	must(t, err)
	echo, err := outside.NS.EchoUDPEverywhere(7)
	must(t, err)
	defer echo.Close()

	ask := func(from host, port int, to netip.AddrPort) {
		t.Helper()
		var conn *net.UDPConn
		must(t, from.NS.Do(func() (err error) {
			conn, err = net.DialUDP("udp4", &net.UDPAddr{Port: port}, net.UDPAddrFromAddrPort(to))
			return err
		}))
		defer conn.Close()
		testwait.Within(t, patience, "an answer to "+conn.LocalAddr().String(), func(context.Context) error {
			must(t, conn.SetDeadline(time.Now().Add(time.Second)))
			_, err := conn.Write([]byte("hello"))
			if err == nil {
				_, err = conn.Read(make([]byte, 16))
			}
			return err
		})
	}
	ask(outside, 0, netip.AddrPortFrom(h.Addr, 30053))
	ask(h, 30053, netip.AddrPortFrom(outside.Addr, 7))
	// The node keeps a client's port if it can, so the host's socket then has the same addresses and ports.
	ask(outside, 62000, netip.AddrPortFrom(h.Addr, 30053))
	ask(h, 62000, netip.AddrPortFrom(outside.Addr, 7))
}

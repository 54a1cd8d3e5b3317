package l2

import (
	"context"
	"errors"
	"net/netip"
	"strings"
	"testing"
	"time"
)

// A pattern of --devices also selects an interface that appears later, and Hubble's metrics count what comes through it.
func TestPatternOfDevices(t *testing.T) {
	t.Parallel()
	s := newSite(t, 1)
	n1 := s.nodes[0]
	n1.Agent.Stop()
	s.Start(n1, "--devices=!lan9,lan+", "--prometheus-serve-addr=127.0.0.1:9962", "--hubble-metrics=tcp icmp port-distribution")
	s.serve(n1)
	s.moveTo(n1)
	for _, n := range []string{"1", "9"} {
		s.Wire(n1.NS, "lan"+n, s.client.NS, "lan"+n)
		s.Sh(n1.NS, "ip link set lan"+n+" up; ip address add 198.18."+n+".1/24 dev lan"+n)
		s.Sh(s.client.NS, "ip link set lan"+n+" up; ip address add 198.18."+n+".2/24 dev lan"+n)
	}
	s.Sh(s.client.NS, "ip route add 192.0.2.100 via 198.18.1.1")
	s.Eventually("the service at lan1", func(context.Context) error {
		return s.client.NS.ExchangeTCP(netip.AddrPortFrom(addresses[0], 80), 2*time.Second)
	})
	s.says(n1, true, "interfaces: lan1")
	if status := s.Varve(n1, "status", "-o", "json"); strings.Contains(status, "lan9") {
		t.Errorf("lan9 is excluded:\n%s", status)
	}
	s.Must(n1.NS.Ping(netip.MustParseAddr(strings.Fields(s.Sh(n1.NS, "ip -4 route | grep 'dev vv'"))[0]), patience))
	s.Eventually("the metrics", func(context.Context) error {
		text := s.Sh(n1.NS, "curl -sS --noproxy '*' http://127.0.0.1:9962/metrics | grep ^hubble || true")
		for _, want := range []string{
			`tcp_flags_total{family="IPv4",flag="SYN"}`, `distribution_total{port="8080",protocol="TCP"}`,
			`icmp_total{family="IPv4",type="EchoRequest"}`,
		} {
			if !strings.Contains(text, want) {
				return errors.New(want + " is not in\n" + text)
			}
		}
		return nil
	})
}

package border

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/protojson"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/testkit/testns"
)

// natRows returns the NAT rows of the container "one" for a protocol.
func (s *stage) natRows(protocol string) []*varvev1.NATRow {
	s.Helper()
	var dump varvev1.DumpResponse
	s.Must(protojson.Unmarshal([]byte(s.Varve(s.node, "bpf", "nat", "list", "--endpoint", "one", "-o", "json")), &dump))
	return slices.DeleteFunc(dump.Nat, func(r *varvev1.NATRow) bool { return r.Protocol != protocol })
}

// Expired rows go, a restart changes the lifetimes of open connections, and the status warns before the room runs out.
func TestNATLifetimesAndPressure(t *testing.T) {
	t.Parallel()
	s := newStage(t)
	echo, err := s.outside.EchoTCP(netip.MustParseAddrPort("[::]:7"))
	s.Must(err)
	defer echo.Close()
	s.start("--bpf-lb-sock=false", "--enable-bpf-masquerade", "--bpf-ct-timeout-regular-any=5s")
	one, at := s.add("one", "10.244.0.9"), netip.AddrPortFrom(netip.MustParseAddr(site4), 7)
	s.masquerades(true)
	send := func() {
		t.Helper()
		c, err := one.DialUDP(t.Context(), at)
		s.Must(err)
		t.Cleanup(func() { _ = c.Close() })
		if _, err := c.Write([]byte("x")); err != nil {
			t.Fatal(err)
		}
	}
	hasUDPRows := func(want bool) error {
		if rows := s.natRows("UDP"); len(rows) > 0 != want {
			return fmt.Errorf("rows: %v", rows)
		}
		return nil
	}
	var held net.Conn
	held, err = one.DialTCP(t.Context(), at)
	s.Must(err)
	defer held.Close()
	s.Eventually("a flow has rows", func(context.Context) error { send(); return hasUDPRows(true) })
	s.Eventually("expired rows are removed", func(context.Context) error { return hasUDPRows(false) })

	s.node.Agent.Stop()
	s.start("--bpf-lb-sock=false", "--enable-bpf-masquerade", "--bpf-ct-timeout-regular-any=1h",
		"--bpf-ct-timeout-regular-tcp=10h", "--bpf-map-max=nat=1024")
	s.Eventually("the open connection has the new lifetime", func(context.Context) error {
		s.Must(testns.RoundTrip(held, "varve", limit))
		if rows := s.natRows("TCP"); len(rows) != 2 || min(rows[0].ExpiresSeconds, rows[1].ExpiresSeconds) < 9*3600 {
			return fmt.Errorf("rows: %v", rows)
		}
		return nil
	})

	for range 420 {
		send()
	}
	s.Eventually("the status names the map", func(context.Context) error {
		if out, err := s.node.Varve(s.Context(), "status", "-o", "wide"); err == nil || !strings.Contains(out+err.Error(), "--bpf-map-max nat=") {
			return fmt.Errorf("status: %s", out)
		}
		return nil
	})
}

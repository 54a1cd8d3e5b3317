package cluster

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"sync"
	"testing"
	"time"

	"github.com/varve-net/varve/internal/testkit/testbin"
	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/internal/testkit/testns"
	"github.com/varve-net/varve/internal/x/timing"
	"github.com/varve-net/varve/internal/x/version"
)

// siteRule admits the client by its address, also through the proxy. The last port only makes the policy another one.
const siteRule = `{"endpointSelector": {"matchLabels": {"site": "yes"}}, "ingress": [
	{"fromEndpoints": [{}]},
	{"fromCIDR": ["198.51.100.2/32", "2001:db8:c::2/128"], "toPorts": [{"ports": [{"port": "80"}, {"port": "%d"}]},
		{"ports": [{"port": "8080", "protocol": "TCP"}], "rules": {"http": [{"path": "/"}]}}]}]}`

// held are connections that stay open.
type held struct {
	*site

	conns []net.Conn
	edits int
}

// An upgrade from the last release keeps each kind of translated connection, also one that opens meanwhile. So does a rollback.
func TestUpgradeKeepsConnections(t *testing.T) {
	t.Parallel()
	older := testbin.Release(t, version.LastRelease())
	for _, mode := range []string{"snat", "dsr"} {
		t.Run(mode, func(t *testing.T) {
			t.Parallel()
			h := held{site: newSite(newTestCluster(t), func(m *testcluster.Machine) []string {
				m.Binary = older
				return []string{"--bpf-lb-mode=" + mode, "--enable-bpf-masquerade"}
			})}
			n1, n2 := h.nodes[0], h.nodes[1]
			pod := h.backend(n1, "b1")
			h.backend(n2, "b2")
			h.Echo(h.client, 80, siteClient...)
			h.publish("")
			for _, upgraded := range [][]*testcluster.Machine{{n1, n2}, {n2, n1}} {
				h.edit()
				h.openAll(pod.NS)
				for _, m := range upgraded {
					h.openDuring(pod.NS, func() { h.restartWith("", m) })
					h.edit()
					h.allWork("after the upgrade of " + m.Name)
				}
				h.restartWith(older, n1)
				h.restartWith(older, n2)
				h.allWork("after the rollback")
				h.conns = nil
			}
		})
	}
}

// While the programs are replaced, some of them have the old maps of conntrack, and some the new ones.
func TestResizeKeepsConnections(t *testing.T) {
	t.Parallel()
	flags := []string{"--enable-bpf-masquerade", "--bpf-ct-max=8192"}
	h := held{site: newSite(newTestCluster(t), everywhere(flags...))}
	n1 := h.nodes[0]
	pod := h.backend(n1, "b1")
	h.backend(h.nodes[1], "b2")
	h.Echo(h.client, 80, siteClient...)
	h.publish("")
	h.edit()
	h.openAll(pod.NS)
	for _, size := range []string{"--bpf-ct-max=65536", "--bpf-map-max=nat=16384", "--bpf-ct-max=4096"} {
		h.openDuring(pod.NS, func() {
			n1.Agent.Stop()
			h.Start(n1, flags[0], byPackets, size)
		})
		h.edit()
		h.allWork("after a start with " + size)
	}
}

// edit makes the nodes judge each flow again.
func (h *held) edit() {
	h.edits++
	file := h.File("rule.json",
		`{"apiVersion": "cilium.io/v2", "kind": "CiliumNetworkPolicy", "metadata": {"name": "site"}, "spec": `+fmt.Sprintf(siteRule, h.edits)+"}")
	h.Eventually("the leader knows what each node can read", func(ctx context.Context) error {
		_, err := h.nodes[2].Change(ctx, "policy", "apply", "-f", file)
		return err
	})
	h.equal()
}

func (h *held) open(dial func(context.Context, netip.AddrPort) (net.Conn, error), to netip.AddrPort) error {
	ctx, cancel := context.WithTimeout(h.Context(), 2*time.Second)
	defer cancel()
	conn, err := dial(ctx, to)
	if err != nil {
		return err
	}
	h.Cleanup(func() { _ = conn.Close() })
	if err := speakOn(conn, 2*time.Second); err != nil {
		return err
	}
	h.conns = append(h.conns, conn)
	return nil
}

// openAll opens enough connections to reach both backends. So the container reaches itself, too.
func (h *held) openAll(pod *testns.NS) {
	const each = 8
	for i, service := range siteAddrs {
		for _, way := range []struct {
			dial func(context.Context, netip.AddrPort) (net.Conn, error)
			to   netip.AddrPort
		}{
			{h.client.DialTCP, netip.AddrPortFrom(service, 80)},
			{h.client.DialTCP, netip.AddrPortFrom(service, whoPort)},
			{h.client.DialUDP, netip.AddrPortFrom(service, 80)},
			{pod.DialTCP, netip.AddrPortFrom(service, 80)},
			{pod.DialTCP, netip.AddrPortFrom(siteClient[i], 80)},
		} {
			for range each {
				h.Eventually("a connection to "+way.to.String(), func(context.Context) error { return h.open(way.dial, way.to) })
			}
		}
	}
}

// openDuring opens connections while fn runs. One may fail to open, and then does not count.
func (h *held) openDuring(pod *testns.NS, fn func()) {
	ctx, cancel := context.WithCancel(h.Context())
	var opening sync.WaitGroup
	opening.Go(func() {
		for range timing.Every(ctx, 25*time.Millisecond) {
			failed := errors.Join(h.open(h.client.DialTCP, netip.AddrPortFrom(siteAddrs[0], 80)),
				h.open(pod.DialTCP, netip.AddrPortFrom(siteClient[0], 80)))
			if failed != nil {
				h.Logf("during the start: %v", failed)
			}
		}
	})
	defer opening.Wait()
	defer cancel()
	fn()
}

func (h *held) allWork(when string) {
	for _, conn := range h.conns {
		if err := speakOn(conn, patience); err != nil {
			h.Fatalf("%s, from %s to %s: %v", when, conn.LocalAddr(), conn.RemoteAddr(), err)
		}
	}
}

// speakOn exchanges a message with the echo server or the HTTP server of a backend.
func speakOn(conn net.Conn, timeout time.Duration) error {
	if netip.MustParseAddrPort(conn.RemoteAddr().String()).Port() != whoPort {
		return testns.RoundTrip(conn, "varve", timeout)
	}
	_, err := conn.Write([]byte("HEAD / HTTP/1.1\r\nHost: site\r\n\r\n"))
	if err := errors.Join(err, conn.SetReadDeadline(time.Now().Add(timeout))); err != nil {
		return err
	}
	var status int
	answer := make([]byte, 4096)
	n, err := conn.Read(answer)
	if _, _ = fmt.Sscanf(string(answer[:n]), "HTTP/1.1 %d", &status); status != 200 {
		return errors.Join(err, fmt.Errorf("the answer is %q", answer[:n]))
	}
	return nil
}

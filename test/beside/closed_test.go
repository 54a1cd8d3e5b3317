package beside

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"strings"
	"syscall"
	"testing"

	"github.com/miekg/dns"

	"github.com/varve-net/varve/internal/testkit/testns"
)

// No socket of the proxies may answer a container, an adopted container, another machine or the host, without any
// policy.
func TestProxiesHaveNoOpenPort(t *testing.T) {
	t.Parallel()
	h := newHost(t)
	h.start()
	adopted := h.container("adopted", "172.17.0.2")
	h.adopt(adopted)
	own, err := testns.New("beside-own")
	h.Must(err)
	defer own.Close()
	h.Varve(h.node, "endpoint", "add", "own", "--netns", own.Path())
	ipv6 := netip.MustParseAddr("2001:db8::1")
	h.Exec(h.node.NS, "ip", "address", "add", "2001:db8::1/64", "dev", "eth0", "nodad")
	if _, err := h.world.NS.Output(t.Context(), "ip", "address", "add", "2001:db8::2/64", "dev", "eth0", "nodad"); err != nil {
		t.Fatal(err)
	}
	h.Echo(h.node.NS, 80, h.node.Addr)
	h.Echo(h.node.NS, 80, ipv6)

	// The proxy for requests has one port, the DNS proxy two. Only their sockets have a mark.
	ports := map[uint16]bool{}
	h.Eventually("the proxies listen", func(context.Context) error {
		out := h.Exec(h.node.NS, "ss", "--no-header", "--listening", "--numeric", "--tcp", "--udp", "--extended")
		for line := range strings.Lines(out) {
			if strings.Contains(line, "fwmark:") {
				at, err := netip.ParseAddrPort(strings.Fields(line)[4])
				if err != nil {
					return err
				}
				ports[at.Port()] = true
			}
		}
		if len(ports) < 3 {
			return errors.New(out)
		}
		return nil
	})
	both := []netip.Addr{h.node.Addr, ipv6}
	for from, addrs := range map[*testns.NS][]netip.Addr{own: both, adopted.NS: both[:1], h.world.NS: both, h.node.NS: both} {
		for _, a := range addrs {
			h.reaches("an open port", from, a, true)
			for port := range ports {
				if err := h.isSilent(from, netip.AddrPortFrom(a, port)); err != nil {
					t.Errorf("%s: %v", from.Name(), err)
				}
			}
		}
	}
}

// isSilent returns an error if a port accepts a connection or answers a DNS question.
func (h *host) isSilent(from *testns.NS, at netip.AddrPort) error {
	if err := from.Do(func() error {
		c, err := dns.DialTimeout("tcp", at.String(), soon)
		if err == nil {
			return errors.Join(fmt.Errorf("%s accepts a connection", at), c.Close())
		}
		return nil
	}); err != nil {
		return err
	}
	return from.Do(func() error {
		client := dns.Client{Timeout: soon}
		_, _, err := client.ExchangeContext(h.Context(), new(dns.Msg).SetQuestion("example.test.", dns.TypeA), at.String())
		if os.IsTimeout(err) || errors.Is(err, syscall.ECONNREFUSED) {
			return nil
		}
		return errors.Join(fmt.Errorf("%s answers a question", at), err)
	})
}

// A policy for the node applies to its adopted containers with their identity, as `policy verdict` says. Other
// containers on their bridge are the world.
func TestNodePolicyBehindBridge(t *testing.T) {
	t.Parallel()
	h := newHost(t)
	h.start()
	adopted, stranger := h.container("adopted", "172.17.0.2"), h.container("stranger", "172.17.0.3")
	h.adopt(adopted)
	bridge := netip.MustParseAddr("172.17.0.1")
	h.Echo(h.node.NS, 80, bridge)
	file := h.File("closed.json", `{"apiVersion": "cilium.io/v2", "kind": "CiliumClusterwideNetworkPolicy", "metadata": {"name": "closed"},
		"spec": {"nodeSelector": {}, "ingress": [{"fromEntities": ["remote-node"]}], "egress": [{"toEntities": ["remote-node"]}]}}`)
	h.Varve(h.node, "policy", "apply", "--wait", file)
	h.reaches("a container that is not adopted", stranger.NS, bridge, false)
	verdict := []string{"policy", "verdict", "--from", "adopted", "--to", bridge.String(), "--port", "80"}
	if out, err := h.node.Varve(t.Context(), verdict...); err == nil {
		t.Errorf("the verdict allows what no rule does: %s", out)
	}
	h.reaches("to the node, without a rule", adopted.NS, bridge, false)
	h.reaches("from the node, without a rule", h.node.NS, adopted.addr, false)

	file = h.File("closed.json", `{"apiVersion": "cilium.io/v2", "kind": "CiliumClusterwideNetworkPolicy", "metadata": {"name": "closed"},
		"spec": {"nodeSelector": {}, "ingress": [{"fromEndpoints": [{}]}], "egress": [{"toEndpoints": [{}]}]}}`)
	h.Varve(h.node, "policy", "apply", "--wait", file)
	h.Varve(h.node, verdict...)
	h.reaches("a container that is not adopted, again", stranger.NS, bridge, false)
	h.reaches("to the node", adopted.NS, bridge, true)
	h.reaches("from the node", h.node.NS, adopted.addr, true)
}

//go:build guest

package cluster

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/test/vm/guest"
)

// A kernel that has none of netfilter's modules lacks nothing: programs masquerade, and lead to services.
func TestWithoutNetfilter(t *testing.T) {
	t.Cleanup(func() {
		if err := guest.LoadModules(); err != nil {
			t.Error(err)
		}
	})
	if err := guest.RemoveNetfilter(); err != nil {
		t.Fatal(err)
	}
	// All processes here are in one cgroup, so programs at sockets would also connect those of the client outside.
	byPrograms := []string{"--enable-bpf-masquerade", "--bpf-lb-sock=false"}
	w := found(t, byPrograms...)
	n1 := w.nodes[0]
	n2 := w.join("n2", byPrograms...)
	a, b, c := w.run(n1, "a"), w.run(n1, "b"), w.run(n2, "c")
	w.speaks("a to b", a.NS, b.addrs...)
	w.speaks("a to c, of another node", a.NS, c.addrs...)
	w.speaks("the node to its container", n1.NS, a.addrs...)
	client := w.AddMachine("client")
	w.Echo(client.NS, 80, client.Addr)
	w.speaks("a to the outside, by the address of its node", a.NS, client.Addr)
	gateway := netip.PrefixFrom(a.addrs[0], 24).Masked().Addr().Next()
	w.dropped(n1, "spoofed address", func() error { return sendAs(client.NS, netip.AddrPortFrom(a.addrs[0], 0), gateway, n1.Addr) })
	w.dropped(n1, "no free port for translation", func() error { return a.NS.Do(func() error { return openMany(client.Addr) }) })
	w.speaks("another container, while one opens too many connections", b.NS, client.Addr)

	file := w.File("service.yaml", `{apiVersion: v1, kind: Service, metadata: {name: c}, spec: {type: NodePort, selector: {app: c}, ports: [
		{name: tcp, port: 80, nodePort: 30080}, {name: udp, protocol: UDP, port: 80, nodePort: 30080}]}}`)
	w.Varve(n1, "service", "apply", "-f", file)
	w.Eventually("a client to the port of the node", func(context.Context) error {
		at := netip.AddrPortFrom(n1.Addr, 30080)
		return errors.Join(client.NS.ExchangeTCP(at, time.Second), client.NS.ExchangeUDP(at, time.Second))
	})
	w.policy(n1, "only-a", `{"endpointSelector": {"matchLabels": {"app": "b"}}, "ingress": [{"fromEndpoints": [{"matchLabels": {"app": "a"}}]}]}`)
	w.speaks("a, which may", a.NS, b.addrs...)
	w.Eventually("c, which may not", func(context.Context) error { return refused(c.NS, b.addrs[0]) })

	w.Eventually("nothing is amiss", func(ctx context.Context) error {
		out, err := n1.Varve(ctx, "status", "--verbose")
		if err == nil && !strings.Contains(out, "no packet passes netfilter") {
			err = errors.New(out)
		}
		return err
	})
	n1.Agent.Stop()
	if out, err := n1.Varve(t.Context(), "cleanup", "--yes", "--state-dir", n1.State(), "--bpf-root", filepath.Join(n1.Dir, "bpf")); err != nil {
		t.Errorf("%v\n%s", err, out)
	}
}

// openMany opens more UDP connections than a container may open at once.
func openMany(to netip.Addr) error {
	const ports = 28
	for range abi.OpenedAtOnce/ports + 64 {
		c, err := net.ListenUDP("udp4", nil)
		if err != nil {
			return err
		}
		for port := range uint16(ports) {
			if _, err = c.WriteToUDPAddrPort([]byte("x"), netip.AddrPortFrom(to, 1000+port)); err != nil {
				break
			}
		}
		if err := errors.Join(err, c.Close()); err != nil {
			return err
		}
	}
	return nil
}

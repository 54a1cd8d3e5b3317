//go:build guest

package cluster

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/netip"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/varve-net/varve/internal/testkit/testns"
)

// Containers with IPVLAN interfaces must be able to connect to each other, to other nodes and to the outside,
// under the same policy. Features that do not work with IPVLAN must be reported.
func TestIPVLAN(t *testing.T) {
	ipvlan := []string{native, "--datapath-mode=ipvlan", "--ipvlan-master-device=eth0", "--enable-bpf-masquerade", "--bpf-lb-sock=false"}
	w := found(t, ipvlan...)
	n1 := w.nodes[0]
	n2 := w.join("n2", ipvlan...)
	a, b, c := w.run(n1, "a"), w.run(n1, "b"), w.run(n2, "c")
	w.routes(n1, n2, true)
	w.routes(n2, n1, true)
	w.speaks("a to b", a.NS, b.addrs...)
	w.speaks("a to c, of another node", a.NS, c.addrs[0])
	w.speaks("the node to its container", n1.NS, a.addrs...)
	client := w.AddMachine("client")
	w.Echo(client.NS, 80, client.Addr)
	w.speaks("a to the outside, by the address of its node", a.NS, client.Addr)

	w.policy(n2, "only-a", `{"endpointSelector": {"matchLabels": {"app": "b"}}, "ingress": [{"fromEndpoints": [{"matchLabels": {"app": "a"}}]}]}`)
	w.speaks("a, which may", a.NS, b.addrs...)
	w.Eventually("c, which may not", func(context.Context) error { return refused(c.NS, b.addrs[0]) })
	w.dropped(n1, "spoofed address", func() error { return sendAs(client.NS, netip.AddrPortFrom(a.addrs[0], 0), b.addrs[0], n1.Addr) })

	file := w.File("service.yaml", `{apiVersion: v1, kind: Service, metadata: {name: b}, spec: {type: NodePort, selector: {app: b}, ports: [
		{name: tcp, port: 80, nodePort: 30080}, {name: udp, protocol: UDP, port: 80, nodePort: 30080}]}}`)
	w.Varve(n1, "service", "apply", "-f", file)
	var got struct {
		Service struct{ Addresses []netip.Addr }
	}
	if err := json.Unmarshal([]byte(w.Varve(n1, "service", "get", "b", "-o", "json")), &got); err != nil || len(got.Service.Addresses) == 0 {
		t.Fatalf("the service has the addresses %v, %v", got.Service.Addresses, err)
	}
	service := netip.AddrPortFrom(got.Service.Addresses[0], 80)
	for _, from := range []*container{a, b} { // b also connects to itself
		w.Eventually(from.name+" to the service", func(context.Context) error {
			return errors.Join(from.ExchangeTCP(service, time.Second), from.ExchangeUDP(service, time.Second))
		})
	}
	w.policy(n1, "only-a", `{"endpointSelector": {"matchLabels": {"app": "b"}}, "ingress": [{"fromEntities": ["world"]}]}`)
	w.Eventually("a client to the port of the node", func(context.Context) error {
		return client.NS.ExchangeTCP(netip.AddrPortFrom(n1.Addr, 30080), time.Second)
	})

	// No frame names a container here, but it does not pass for its node.
	w.Echo(n1.NS, 80, n1.Addr)
	w.policyForNodes("nodes", `{"nodeSelector": {}, "ingress": [{"fromEntities": ["cluster"]}]}`)
	w.speaks("c to another node", c.NS, n1.Addr)
	w.policyForNodes("nodes", `{"nodeSelector": {}, "ingress": [{"fromEntities": ["remote-node"]}]}`)
	w.speaks("a node to another node", n2.NS, n1.Addr)
	w.Eventually("c, which is no node", func(context.Context) error { return refused(c.NS, n1.Addr) })
	w.Varve(n1, "policy", "delete", "ccnp/nodes")

	// Connections that need an unsupported feature must be reported, and stay closed.
	names := w.File("names.json", `{"apiVersion": "cilium.io/v2", "kind": "CiliumNetworkPolicy", "metadata": {"name": "names"}, "spec": {"endpointSelector": {"matchLabels": {"app": "a"}},
		"egress": [{"toEndpoints": [{"matchLabels": {"app": "c"}}], "toPorts": [{"ports": [{"port": "80", "protocol": "TCP"}], "rules": {"http": [{"method": "GET"}]}}]}]}}`)
	for _, want := range []string{"IPVLAN", "keep connections closed"} {
		if out := w.Varve(n1, "policy", "apply", "-f", names, "-o", "json"); !strings.Contains(out, want) {
			t.Errorf("no warning says %q:\n%s", want, out)
		}
	}
	w.Eventually("a, by rules for requests", func(context.Context) error { return refused(a.NS, c.addrs[0]) })
	w.Eventually("status names a", func(ctx context.Context) error {
		out, err := n1.Varve(ctx, "status", "-o", "json")
		if !strings.Contains(out, "default/a") {
			return fmt.Errorf("%w:\n%s", errors.Join(errors.New("it does not"), err), out)
		}
		return nil
	})
	w.Varve(n1, "policy", "delete", "names")

	for _, m := range w.nodes {
		m.Agent.Kill()
	}
	w.speaks("without agents", a.NS, c.addrs[0])
	stop := w.load(a.NS, c.addrs[0])
	w.Start(n1, append(ipvlan, "--bpf-policy-map-max=4096")...)
	t.Logf("%d exchanges while the agent started and replaced its maps", stop())
	w.speaks("after a restart", a.NS, c.addrs[0])
	w.Varve(n1, "endpoint", "delete", "a")
	if out, err := a.NS.Output(t.Context(), "ip", "-br", "link"); err != nil || strings.Contains(out, "eth0") {
		t.Errorf("a deleted endpoint keeps its interface: %q, %v", out, err)
	}

	w.Must(n2.Start("--datapath-mode=ipvlan", "--ipvlan-master-device=eth0"))
	<-n2.Agent.Ended
	for _, setting := range []string{"routing-mode: ", "enable-ipv4-masquerade, "} {
		if !strings.Contains(n2.Agent.Log(), setting) {
			t.Errorf("the agent ends without naming %s\n%s", setting, n2.Agent.Log())
		}
	}
	w.Varve(n2, "cleanup", "--yes", "--state-dir", n2.State(), "--bpf-root", filepath.Join(n2.Dir, "bpf"))
	for _, ns := range []*testns.NS{n2.NS, c.NS} {
		if out, err := ns.Output(t.Context(), "ip", "link", "show", "type", "ipvlan"); err != nil || strings.TrimSpace(out) != "" {
			t.Errorf("cleanup leaves a slave in %s: %q, %v", ns.Name(), out, err)
		}
	}
}

package services

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/varve-net/varve/internal/testkit/testns"
)

const apiService = `
apiVersion: v1
kind: Service
metadata: {name: kubernetes, namespace: default}
spec: {clusterIP: 10.96.0.1, ports: [{name: https, port: 443, targetPort: 6443}]}
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {name: kubernetes, namespace: default, labels: {kubernetes.io/service-name: kubernetes}}
addressType: IPv4
ports: [{name: https, port: 6443}]
endpoints: [{addresses: [%s]}]
`

// The entity kube-apiserver has the backends of its service, whoever translates the service's address.
func TestAPIServerOutside(t *testing.T) {
	for _, flag := range []string{"--bpf-lb-sock=true", "--bpf-lb-sock=false", "--kube-proxy-replacement=false"} {
		t.Run(flag[2:], func(t *testing.T) { apiServerOutside(t, flag) })
	}
}

func apiServerOutside(t *testing.T, flag string) {
	const backend, service, webhook = "198.51.100.2:6443", "10.96.0.1:443", "10.244.0.9:8080"
	n := newNode(t, flag)
	client := n.server("client", "client", "10.244.0.9")
	echo, err := n.outside.EchoTCP(netip.MustParseAddrPort(backend))
	n.Must(err)
	t.Cleanup(func() { _ = echo.Close() })
	n.Sh(n.outside, "ip route add 10.244.0.0/16 via 198.51.100.1")
	if strings.Contains(flag, "kube-proxy") {
		n.Sh(n.host, `nft 'add table ip kube-proxy; add chain ip kube-proxy in { type nat hook prerouting priority -100; }
			add rule ip kube-proxy in ip daddr 10.96.0.1 tcp dport 443 dnat to `+backend+`'`)
	}
	rules := func(text string) {
		path := filepath.Join(n.machine.Dir, "policy.yaml")
		manifest := "{apiVersion: cilium.io/v2, kind: CiliumNetworkPolicy, metadata: {name: api}, spec: {endpointSelector: {}, " + text + "}}"
		n.Must(os.WriteFile(path, []byte(manifest), 0o600))
		n.Varve(n.machine, "policy", "apply", path)
	}
	passes := func(what string, want bool) {
		t.Helper()
		for to, from := range map[string]*testns.NS{backend: client, service: client, webhook: n.outside} {
			n.Eventually(what+", to "+to, func(context.Context) error {
				err := n.cgroup.Do(func() error {
					return from.Do(func() error {
						c, err := (&net.Dialer{Timeout: 300 * time.Millisecond}).DialContext(t.Context(), "tcp4", to)
						if err == nil {
							err = c.Close()
						}
						return err
					})
				})
				if (err == nil) != want {
					return fmt.Errorf("connected: %t (%w)", !want, err)
				}
				return nil
			})
		}
	}
	says := func(text, command string) {
		t.Helper()
		n.Eventually(command, func(context.Context) error {
			if out, err := n.machine.Varve(n.Context(), strings.Fields(command)...); !strings.Contains(out, text) {
				return fmt.Errorf("says %q (%w), want %q", out, err, text)
			}
			return nil
		})
	}

	rules(`ingress: [{fromEntities: [kube-apiserver]}], egress: [{toEntities: [kube-apiserver], toPorts: [{ports: [{port: "6443"}]}]}]`)
	n.apply(fmt.Sprintf(apiService, "198.51.100.2"))
	passes("allowed", true)
	n.Varve(n.machine, "policy", "verdict", "--from", "client", "--to", "10.96.0.1", "--port", "443/tcp")
	says("belongs to the entity kube-apiserver", "audit why -o wide --from client --to 198.51.100.2 --port 6443")
	says("by cnp/default/api egress[0]", "observe")

	rules(`ingress: [{fromEntities: [world]}], egress: [{toCIDR: [0.0.0.0/0]}],
		ingressDeny: [{fromEntities: [kube-apiserver]}], egressDeny: [{toEntities: [kube-apiserver]}]`)
	passes("denied", false)
	n.apply(fmt.Sprintf(apiService, "198.51.100.3"))
	n.Eventually("a former backend", func(context.Context) error { return n.ask(client, backend) })
	n.Varve(n.machine, "status", "--verify")
}

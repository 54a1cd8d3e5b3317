package main

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"

	"connectrpc.com/connect"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/testkit/testcluster"
)

// The two paths without a tunnel.
const staticRoutes, nativeRouting = "IP forwarding", "varve, native"

// runNodes sends packets between containers on two nodes. The nodes are network namespaces with a veth pair between
// them. Both ends run on one CPU.
func runNodes(ctx context.Context, p *plan, out sink) error {
	return p.measurePaths(ctx, "nodes", []*path{
		{name: "flannel", label: "VXLAN and bridges", setup: script(betweenNodes + `
side() { # node, its number, container, the other node, its number
  ip -n $1 link add vx0 type vxlan id 1 local 192.0.2.$2 dev eth0 dstport 8472 nolearning
  ip -n $1 link set vx0 address 02:00:00:00:00:0$2; ip -n $1 link set vx0 up; ip -n $1 addr add 10.1.$2.0/32 dev vx0
  ip -n $1 route add 10.1.$5.0/24 via 10.1.$5.0 dev vx0 onlink
  ip -n $1 neigh add 10.1.$5.0 lladdr 02:00:00:00:00:0$5 dev vx0 nud permanent
  bridge -n $1 fdb add 02:00:00:00:00:0$5 dev vx0 dst 192.0.2.$5 self permanent
  ip -n $1 link add cni0 type bridge; ip -n $1 addr add 10.1.$2.1/24 dev cni0; ip -n $1 link set cni0 mtu 1450 up
  ip -n $1 link add pod type veth peer name eth0 netns $3; ip -n $1 link set pod mtu 1450 master cni0 up
  ip -n $3 link set eth0 mtu 1450 up; ip -n $3 addr add 10.1.$2.2/24 dev eth0; ip -n $3 route add default via 10.1.$2.1
}
side $N 1 $A $M 2; side $M 2 $B $N 1`), to: "10.1.2.2"},
		{name: "static", label: staticRoutes, setup: script(betweenNodes + routedPod + `
pod $A va 10.1.1.2; N=$M pod $B vb 10.1.2.2
ip -n $N route add 10.1.2.0/24 via 192.0.2.2; ip -n $M route add 10.1.1.0/24 via 192.0.2.1`), to: "10.1.2.2"},
		{name: "tunnel", label: "varve, tunnel", setup: p.varveNodes("tunnel")},
		{name: "native", label: nativeRouting, setup: p.varveNodes("native")},
	}, out)
}

// betweenNodes connects the two nodes and turns on IP forwarding.
const betweenNodes = `
ip -n $N link add eth0 type veth peer name eth0 netns $M
ip -n $N addr add 192.0.2.1/24 dev eth0; ip -n $M addr add 192.0.2.2/24 dev eth0
for n in $N $M; do ip -n $n link set eth0 up; ip netns exec $n sysctl -qw net.ipv4.ip_forward=1; done
`

// varveNodes returns a set-up function for a cluster of two nodes with one endpoint each. Policies select both endpoints
// in both directions.
func (p *plan) varveNodes(mode string, more ...string) func(context.Context, *path) (func() error, error) {
	return func(ctx context.Context, pt *path) (down func() error, err error) {
		c, err := testcluster.New(p.varve, filepath.Join(p.dir, pt.name), "bench")
		if err != nil {
			return nil, err
		}
		defer func() {
			if err != nil {
				err = errors.Join(fmt.Errorf("varve, %s: %w", mode, err), c.Close())
			}
		}()
		flags := append([]string{"--log-level", "warn", "--dns-proxy", "off", "--bpf-lb-sock=false", "--routing-mode", mode}, more...)
		var machines [2]*testcluster.Machine
		for i := range machines {
			if machines[i], err = c.Add(fmt.Sprintf("m%d", i+1)); err != nil {
				return nil, err
			}
		}
		first := machines[0]
		if err := first.Cable(ctx, machines[1]); err != nil { // a direct connection, as in the other set-ups
			return nil, err
		}
		for i, namespace := range []string{pt.a(), pt.b()} {
			m := machines[i]
			var join []string
			if i > 0 {
				line, err := first.Varve(ctx, "token", "create", "--voter")
				if err != nil {
					return nil, err
				}
				join = strings.Fields(line)[2:]
			}
			if err := m.Start(append(join, flags...)...); err != nil {
				return nil, err
			}
			start, cancel := context.WithTimeout(ctx, startLimit)
			_, err = m.Ready(start)
			cancel()
			if err != nil {
				return nil, err
			}
			if pt.to, err = addEndpoint(ctx, m.Socket(), fmt.Sprintf("e%d", i+1), namespace); err != nil {
				return nil, err
			}
		}
		_, err = first.Client.Policies.Apply(ctx, connect.NewRequest(&varvev1.ApplyPolicyRequest{Manifest: benchPolicy, Wait: true}))
		return c.Close, err
	}
}

// addEndpoint connects a namespace, and returns its IPv4 address.
func addEndpoint(ctx context.Context, socket, name, namespace string) (string, error) {
	c, err := api.New(socket)
	if err != nil {
		return "", err
	}
	defer c.Close()
	r, err := c.Endpoints.Add(ctx, connect.NewRequest(&varvev1.AddEndpointRequest{
		Name: name, Labels: map[string]string{"app": "bench"}, Netns: "/run/netns/" + namespace,
	}))
	if err != nil {
		return "", err
	}
	return r.Msg.Endpoint.Ipv4, nil
}

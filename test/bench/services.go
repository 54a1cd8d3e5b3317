package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"

	"connectrpc.com/connect"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/testkit/testns"
)

// backendItself is the row with which the others are compared: the same container, reached by its own address.
const backendItself = "no service"

// runServices connects to a container through one of many services, the one in the middle of the list: with varve,
// nftables and iptables, from another container on the same node and from another machine. Both ends run on one CPU, as
// in runDatapath.
func runServices(ctx context.Context, p *plan, out sink) error {
	paths := []*path{{name: "own", label: backendItself, setup: p.varveServices(0)}}
	n := p.size(10*services, 10)
	for _, pt := range []*path{
		{name: "svc", label: "varve", setup: p.varveServices(n)},
		{name: "nft", label: likeNftables, to: serviceIP(middle(n)), setup: firewall("nft -f -", nftablesRules(n), betweenNodes)},
		{name: "ipt", label: likeIptables, to: serviceIP(middle(n)), setup: firewall("iptables-legacy-restore", iptablesRules(n), betweenNodes+ipsetScript())},
	} {
		pt.toOutside = outsideIP(middle(n))
		paths = append(paths, pt)
	}
	down, err := setUp(ctx, paths)
	defer down()
	if err != nil {
		return err
	}
	var outside []*path
	for _, pt := range paths {
		far := *pt
		far.client, far.to = pt.other(), cmp.Or(pt.toOutside, pt.to)
		outside = append(outside, &far)
		if err := pt.shell(ctx, "ip -n $M route add default via 192.0.2.1"); err != nil {
			return err
		}
	}
	short := *p
	short.length /= 2
	for round, out := range p.eachRound(out) {
		for from, paths := range map[string][]*path{"": paths, ", from outside": outside} {
			for mode, metric := range map[string]string{"rr": "TCP_RR", "crr": "TCP_CRR", "udp": "UDP_RR"} {
				at := cell{metric: metric + ", 1/s" + from, column: counted(n, "service")}
				if _, err := short.measureRound(ctx, paths, round, mode, at, out); err != nil {
					return fmt.Errorf("%s: %w", at.metric, err)
				}
			}
		}
	}
	return nil
}

// outsideIP returns the address of a service for other machines.
func outsideIP(i int) string { return "198.18" + strings.TrimPrefix(serviceIP(i), "10.96") }

// middle returns the number of the service that is measured.
func middle(count int) int { return max(1, count/2) }

// varveServices is varvePath with count services. Clients connect to one of them, or to the backend's own address if
// count is 0.
func (p *plan) varveServices(count int) func(context.Context, *path) (func() error, error) {
	return func(ctx context.Context, pt *path) (func() error, error) {
		// The agent's programs must not affect the clients of the other subjects, so this agent gets its own cgroup.
		cgroup, err := testns.NewCgroup()
		if err != nil {
			return nil, err
		}
		pt.cgroup = cgroup.Path()
		if err := pt.shell(ctx, betweenNodes+"ip -n $N route add default via 192.0.2.2"); err != nil {
			return nil, errors.Join(err, cgroup.Close())
		}
		stop, err := p.startVarvePath(ctx, pt, []string{"--cgroup-root", pt.cgroup})
		if err != nil {
			return nil, errors.Join(err, cgroup.Close())
		}
		down := func() error { return errors.Join(stop(), cgroup.Close()) }
		c, err := api.New(filepath.Join(p.dir, pt.name, "s"))
		if err != nil {
			return nil, errors.Join(err, down())
		}
		defer c.Close()
		_, err = c.Policies.Apply(ctx, connect.NewRequest(&varvev1.ApplyPolicyRequest{Manifest: fromOutside}))
		for from := 1; from <= count && err == nil; from += services {
			_, err = c.Services.Apply(ctx, connect.NewRequest(&varvev1.ApplyServicesRequest{Manifest: manifest(from, min(count, from+services-1), pt.to)}))
		}
		if err != nil {
			return nil, errors.Join(fmt.Errorf("varve: services: %w", err), down())
		}
		if count > 0 {
			pt.to = serviceIP(middle(count))
		}
		return down, nil
	}
}

// fromOutside is a policy that allows clients on other machines to reach the backend.
const fromOutside = `
apiVersion: cilium.io/v2
kind: CiliumNetworkPolicy
metadata: {name: from-outside, namespace: default}
spec:
  endpointSelector: {matchLabels: {app: bench}}
  ingress: [{fromEntities: [world]}]
`

// manifest returns the services with numbers first to last. Each has one backend and an address for other machines.
func manifest(first, last int, backend string) string {
	var b strings.Builder
	for i := first; i <= last; i++ {
		fmt.Fprintf(&b, `
---
apiVersion: v1
kind: Service
metadata: {name: s%[1]d}
spec: {clusterIP: %[2]s, externalIPs: [%[5]s], ports: [{name: tcp, port: %[3]d}, {name: udp, protocol: UDP, port: %[3]d}]}
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {name: s%[1]d, labels: {kubernetes.io/service-name: s%[1]d}}
addressType: IPv4
ports: [{name: tcp, port: %[3]d}, {name: udp, protocol: UDP, port: %[3]d}]
endpoints: [{addresses: [%[4]s]}]
`, i, serviceIP(i), trafficPort, backend, outsideIP(i))
	}
	return b.String()
}

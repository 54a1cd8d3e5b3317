package matrix

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/testkit/testbin"
	"github.com/varve-net/varve/internal/testkit/testwait"
)

// The only addresses of the two pools. Those for ARP and NDP are on the switch.
var (
	arpAddrs = onSwitch(80)
	bgpAddrs = parseDual("203.0.113.179", "2001:db8:80::179")
)

// balancerAddrs returns the addresses of the load balancer.
func (x *trial) balancerAddrs() dual {
	switch {
	case x.has(byARP):
		return arpAddrs
	case x.has(byBGP):
		return bgpAddrs
	}
	return loadBalancerAddrs
}

// In these manifests, the arguments are the addresses of the pool, and the router's.
const (
	poolManifest = `{apiVersion: cilium.io/v2, kind: CiliumLoadBalancerIPPool, metadata: {name: %[1]s},
 spec: {blocks: [{start: %[1]q}, {start: %[2]q}], serviceSelector: {matchLabels: {address: %[1]q}}}}
---
`
	arpManifest = `{apiVersion: cilium.io/v2alpha1, kind: CiliumL2AnnouncementPolicy, metadata: {name: there},
 spec: {loadBalancerIPs: true, interfaces: [eth0], nodeSelector: {matchLabels: {name: there}},
 serviceSelector: {matchLabels: {address: %[1]q}}}}`
	bgpManifest = `{apiVersion: cilium.io/v2, kind: CiliumBGPAdvertisement, metadata: {name: services},
 spec: {advertisements: [{advertisementType: Service, service: {addresses: [LoadBalancerIP]}, selector: {matchLabels: {address: %[1]q}}}]}}
---
{apiVersion: cilium.io/v2, kind: CiliumBGPPeerConfig, metadata: {name: router},
 spec: {timers: {connectRetryTimeSeconds: 1},
 families: [{afi: ipv4, safi: unicast, advertisements: {}}, {afi: ipv6, safi: unicast, advertisements: {}}]}}
---
{apiVersion: cilium.io/v2, kind: CiliumBGPClusterConfig, metadata: {name: there}, spec: {nodeSelector: {matchLabels: {name: there}},
 bgpInstances: [{name: one, localASN: 65001, peers: [{name: router, peerAddress: %[3]q, peerASN: 65000, peerConfigRef: {name: router}}]}]}}`
)

// announce calls apply, which makes the trial's service, and waits until the router can find its address.
func (x *trial) announce(apply func()) {
	way, manifest, addrs := byARP, arpManifest, x.balancerAddrs()
	if x.has(byBGP) {
		way, manifest = byBGP, bgpManifest
		// So the next trial cannot take this one's route for its own.
		x.Cleanup(func() { x.Must(testwait.Poll(x.w.Context(), func(context.Context) error { return x.routeIs(false) })) })
	}
	ctx := x.limit(startLimit)
	if !x.w.announces[way] {
		if x.has(byBGP) {
			x.w.startBird()
		}
		manifest = fmt.Sprintf(poolManifest+manifest, addrs[0], addrs[1], routerAddrs[0])
		_, err := x.w.here.Client.Services.Apply(ctx, connect.NewRequest(&varvev1.ApplyServicesRequest{Manifest: manifest}))
		x.Must(err)
		x.w.announces[way] = true
	}
	apply()
	x.Must(testwait.Poll(ctx, func(context.Context) error {
		if x.has(byBGP) {
			return x.routeIs(true)
		}
		got, err := x.w.here.Client.Services.Get(ctx, connect.NewRequest(&varvev1.GetServiceRequest{Address: addrs[x.family].String()}))
		if err == nil && got.Msg.Service.LoadBalancer[x.family].GetOwner().GetNode() != x.w.there.Name {
			err = errors.New("the address has no owner")
		}
		return err
	}))
	x.Must(x.w.settle(ctx, x.w.here))
}

// routeIs returns an error unless the router has a route to the address of the pool, or has none.
func (x *trial) routeIs(wanted bool) error {
	out, err := x.w.router.Output(x.w.Context(), "ip", [...]string{"-4", "-6"}[x.family], "route", "show", bgpAddrs[x.family].String())
	if err == nil && strings.Contains(string(out), "via") != wanted {
		err = fmt.Errorf("the router's route to %s: %q", bgpAddrs[x.family], out)
	}
	return err
}

// speaker puts varve-bgp beside the agents' binary.
var speaker = sync.OnceValue(func() error {
	_, err := testbin.BuildSpeaker(filepath.Dir(binary))
	return err
})

// startBird lets the router take routes from the node there.
func (w *topology) startBird() {
	w.Must(speaker())
	dir, err := os.MkdirTemp("", "bird") // the path of a socket must be short
	w.Must(err)
	w.Cleanup(func() { w.Must(os.RemoveAll(dir)) })
	config := filepath.Join(dir, "conf")
	w.Must(os.WriteFile(config, fmt.Appendf(nil, `router id %s;
		protocol device {}
		protocol kernel { ipv4 { export all; }; }
		protocol kernel { ipv6 { export all; }; }
		protocol bgp { local as 65000; neighbor %s as 65001; passive; error wait time 1, 1;
			ipv4 { import all; export none; }; ipv6 { import all; export none; }; }`, routerAddrs[0], w.there.addrs[0]), 0o600))
	bird, err := testbin.Start(w.router, "bird", "-f", "-c", config, "-s", filepath.Join(dir, "socket"))
	w.Must(err)
	w.Cleanup(bird.Kill)
}

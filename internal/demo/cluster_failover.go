//go:build linux

package demo

import (
	"context"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"time"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/x/timing"
)

// shopManifests give the service shop an address, which all machines but the backend's may announce.
const shopManifests = `apiVersion: cilium.io/v2
kind: CiliumLoadBalancerIPPool
metadata: {name: lan}
spec: {blocks: [{start: 192.0.2.200, stop: 192.0.2.209}]}
---
apiVersion: cilium.io/v2alpha1
kind: CiliumL2AnnouncementPolicy
metadata: {name: lan}
spec:
  loadBalancerIPs: true
  nodeSelector: {matchExpressions: [{key: kubernetes.io/hostname, operator: NotIn, values: [m1]}]}
---
apiVersion: v1
kind: Service
metadata: {name: shop}
spec: {type: LoadBalancer, selector: {app: shop}, ports: [{port: 80}]}
`

var shop = netip.MustParseAddrPort("192.0.2.200:80")

func (t *clusterDemo) stepFailover(ctx context.Context) error {
	t.out.section("A service gets an address, which outlives its machine")
	first := t.machines[0]
	backend, err := t.makeNamespace("shop")
	if err != nil {
		return err
	}
	if _, err := first.Varve(ctx, "endpoint", "add", "shop", "--netns", backend.Path(), "--labels", "app=shop"); err != nil {
		return err
	}
	if err := t.serve(backend, "tcp", shop.Port()); err != nil {
		return err
	}
	client, err := t.cluster.Add("client")
	if err != nil {
		return err
	}
	file := filepath.Join(t.dir, "shop.yaml")
	if err := os.WriteFile(file, []byte(shopManifests), 0o600); err != nil {
		return err
	}
	if _, err := first.Varve(ctx, "service", "apply", "-f", file); err != nil {
		return err
	}
	// reach waits until the client connects through a machine other than gone, and returns that machine.
	reach := func(gone string) (*varvev1.AddressOwner, error) {
		ctx, cancel := context.WithTimeout(ctx, startLimit)
		defer cancel()
		for range timing.Every(ctx, 10*time.Millisecond) {
			r, err := first.Client.Services.Get(ctx, connect.NewRequest(&varvev1.GetServiceRequest{Address: shop.Addr().String()}))
			if err != nil {
				return nil, err
			}
			owner := r.Msg.Service.LoadBalancer[0].Owner
			if owner.GetNode() != "" && owner.Node != gone && client.NS.ExchangeTCP(shop, 100*time.Millisecond) == nil {
				return owner, nil
			}
		}
		return nil, fmt.Errorf("%s does not answer the client: %w", shop, ctx.Err())
	}
	before, err := reach("")
	if err != nil {
		return err
	}
	t.check(true, "a client outside the cluster connects to %s, for which %s answers ARP", shop, before.Node)

	owner, _ := t.find(before.Node)
	began := time.Now()
	if err := owner.Plug(false); err != nil {
		return err
	}
	after, err := reach(owner.Name)
	if err != nil {
		return err
	}
	t.check(true, "the cable of %s is pulled; after %s the client connects again, through %s", owner.Name, ms(time.Since(began)), after.Node)
	for _, at := range []*varvev1.AddressOwner{before, after} {
		args := []string{"service", "get", shop.Addr().String(), "--at", fmt.Sprint(at.Revision)}
		text, err := first.Varve(ctx, args...)
		if err != nil {
			return err
		}
		t.out.printf("\n   %s\n", t.out.paint(faint, "$ varve "+strings.Join(args, " ")))
		for line := range strings.Lines(text) {
			if strings.HasPrefix(line, "Owner") || strings.HasPrefix(line, "Because") {
				t.out.printf("   %s", line)
			}
		}
	}
	t.out.printf("\n")
	if err := owner.Plug(true); err != nil {
		return err
	}
	return t.checkConverged(ctx)
}

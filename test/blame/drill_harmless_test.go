package blame

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/internal/x/timing"
)

const (
	slicedService = `{apiVersion: v1, kind: Service, metadata: {name: web, namespace: NS}, spec: {clusterIP: VIP, ports: [{port: 80}]}}`
	webSlice      = `{apiVersion: discovery.k8s.io/v1, kind: EndpointSlice,
  metadata: {name: web, namespace: NS, labels: {kubernetes.io/service-name: web}},
  addressType: IPv4, ports: [{port: 8080}], endpoints: [%s]}`

	starting    = "{ready: false}"
	ready       = "{ready: true}"
	terminating = "{ready: false, serving: true, terminating: true}"
)

// deployment does for a scene what Kubernetes does: it replaces pods, probes them from their nodes, and keeps the EndpointSlice.
type deployment struct {
	*scene
	replicas []*replica
	probes   sync.WaitGroup
}

type replica struct {
	*pod
	conditions string
	stopProbes context.CancelFunc
}

// rollOutUntil rolls a Deployment out and drains its nodes, until ctx ends. It calls isBuilt when the scene has its clients.
func (s *scene) rollOutUntil(ctx context.Context, isBuilt func()) {
	ctx, stop := context.WithCancel(ctx)
	d := &deployment{scene: s}
	defer d.probes.Wait()
	defer stop()
	s.applyService(slicedService)
	s.undo = append(s.undo, func() { s.deleteService() })
	for i := range 2 {
		d.add(ctx, s.nodes[i%len(s.nodes)], 0)
	}
	s.podsDialWeb()
	s.awaitInForce()
	isBuilt()
	s.startClients()
	for ctx.Err() == nil {
		old := slices.Clone(d.replicas)
		drained := pick(s.r, nil, pick(s.r, s.nodes...))
		for _, r := range old {
			bootTime := pick(s.r, time.Second, 15*time.Second, 25*time.Second)
			switch {
			case drained == nil: // a rollout starts the new pod first
				d.add(ctx, r.node, bootTime)
				d.remove(ctx, r)
			case r.node == drained: // an eviction does not
				d.remove(ctx, r)
				d.add(ctx, s.nodes[(slices.Index(s.nodes, drained)+1)%len(s.nodes)], bootTime)
			}
		}
	}
}

// add starts a pod that refuses its probes for some time, and then becomes ready.
func (d *deployment) add(ctx context.Context, node *testcluster.Machine, bootTime time.Duration) {
	probing, stop := context.WithCancel(ctx)
	r := &replica{pod: d.startPod("web", node), stopProbes: stop}
	d.replicas = append(d.replicas, r)
	d.setConditions(r, starting)
	d.probes.Go(func() {
		for timing.Sleep(probing, time.Second) {
			_ = httpGet(probing, node.NS, netip.AddrPortFrom(r.addr, 8080)) // it fails while the pod starts
		}
	})
	timing.Sleep(ctx, bootTime)
	d.listen(r.pod)
	d.setConditions(r, ready)
}

// remove takes a pod out of the Service, lets its requests end, and deletes it.
func (d *deployment) remove(ctx context.Context, r *replica) {
	d.setConditions(r, terminating)
	d.awaitInForce()
	if !timing.Sleep(ctx, requestLimit) {
		return
	}
	r.stopProbes()
	d.Must(r.listener.Close())
	d.stopPod(r.pod)
	d.replicas = slices.DeleteFunc(d.replicas, func(other *replica) bool { return other == r })
	d.writeSlice()
}

func (d *deployment) setConditions(r *replica, conditions string) {
	r.conditions = conditions
	d.writeSlice()
}

func (d *deployment) writeSlice() {
	var endpoints []string
	for _, r := range d.replicas {
		endpoints = append(endpoints, fmt.Sprintf("{addresses: [%s], nodeName: %s, conditions: %s}", r.addr, r.node.Name, r.conditions))
	}
	d.applyService(fmt.Sprintf(webSlice, strings.Join(endpoints, ", ")))
}

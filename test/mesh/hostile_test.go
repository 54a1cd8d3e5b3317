package mesh

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/log/eventpb"
)

// liar is a cluster that claims addresses of others.
type liar struct{ says *eventpb.ClusterChanged }

func (l liar) Follow(ctx context.Context, _ *connect.Request[varvev1.FollowClusterRequest], stream *connect.ServerStream[varvev1.FollowClusterResponse]) error {
	if err := stream.Send(&varvev1.FollowClusterResponse{Begins: true, Complete: true, Changed: l.says}); err != nil {
		return err
	}
	<-ctx.Done()
	return ctx.Err()
}

// A connected cluster claims the addresses of a machine that joins later, of containers here and of backends.
// It must get none of them, and must be reported. Its nodes do not exist, which must be reported as a problem of the tunnel.
func TestHostileCluster(t *testing.T) {
	t.Parallel()
	w := newMeshClusters(t)
	hub := w.found("hub", 8)
	web, client := w.run(hub, "web", "web"), w.run(hub, "client", "client")
	w.Apply(hub, "service", `{apiVersion: v1, kind: Service, metadata: {name: web, annotations: {service.cilium.io/global: "true"}}, spec: {selector: {app: web}, ports: [{port: 80}]}}`)
	next := netip.AddrFrom4([4]byte{192, 0, 2, 2}) // address of the second machine
	own := web.IPv4.AsSlice()
	labels := func(more ...string) *eventpb.LabelSet {
		return &eventpb.LabelSet{Labels: append(more, "k8s:io.kubernetes.pod.namespace=default")}
	}
	endpoint := func(name, node string, identity uint32, address []byte) *eventpb.RemoteEndpoint {
		return &eventpb.RemoteEndpoint{Ref: &eventpb.EndpointRef{Namespace: "default", Name: name}, Node: node, Addresses: [][]byte{address}, Identity: identity, Revision: 1}
	}
	w.add(hub, w.simulate(hub, 0, liar{&eventpb.ClusterChanged{
		Revision: 1, Chain: slices.Repeat([]byte{1}, 32),
		Nodes: []*eventpb.RemoteNode{
			{Name: "honest", TunnelAddresses: [][]byte{{198, 18, 0, 1}}, EndpointCidrs: []string{"10.100.0.0/24"}},
			{Name: "squatter", TunnelAddresses: [][]byte{next.AsSlice()}, EndpointCidrs: []string{"10.100.1.0/24"}},
			{Name: "thief", TunnelAddresses: [][]byte{{198, 18, 0, 3}}, EndpointCidrs: []string{"10.8.0.0/24"}},
		},
		Identities: []*eventpb.LabelSet{
			labels("k8s:app=web", "k8s:io.cilium.k8s.policy.cluster=sim-0"), labels("k8s:app=web", "k8s:io.cilium.k8s.policy.cluster=default"), labels("reserved:host"),
		},
		Endpoints: []*eventpb.RemoteEndpoint{
			endpoint("honest", "honest", 0, []byte{10, 100, 0, 2}), endpoint("local", "honest", 1, []byte{10, 100, 0, 3}),
			endpoint("host", "honest", 2, []byte{10, 100, 0, 4}), endpoint("stolen", "honest", 0, own),
		},
		Backends: []*eventpb.BackendsChanged{{
			Ref: &eventpb.BackendsRef{Namespace: "default", Name: "web-1"}, Service: "web", Ports: &eventpb.BackendPorts{Ports: []*eventpb.BackendPort{{Protocol: 6, Port: 81}}},
			Changed: []*eventpb.Backend{{Address: own, Ready: true, Serving: true}, {Address: []byte{192, 0, 2, 1}, Ready: true, Serving: true}},
		}},
	}}))
	w.Eventually("all that it may not say to be named", func(ctx context.Context) error {
		x, err := w.other(ctx, hub)
		if err != nil {
			return err
		}
		problems := strings.Join(x.Problems, "\n")
		for _, name := range []string{`"thief"`, "default/local", "default/host", "default/stolen", "default/web", "no answer through the tunnel from node honest"} {
			if !strings.Contains(problems, name) {
				return fmt.Errorf("%s is not in\n%s", name, problems)
			}
		}
		if x.Endpoints != 1 || x.Nodes != 2 {
			return fmt.Errorf("%d endpoints and %d nodes are known", x.Endpoints, x.Nodes)
		}
		return nil
	})
	for range 20 {
		if err := client.ExchangeTCP(netip.AddrPortFrom(w.serviceAddress(hub, "web"), 80), 10*time.Second); err != nil {
			t.Fatalf("the service: %v", err)
		}
	}
	second := w.join(hub, "second")
	if second.Addr != next {
		t.Fatalf("the second machine has the address %s", second.Addr)
	}
	far := w.run(second, "far", "far")
	w.Eventually("a container of the machine whose address was claimed", func(context.Context) error { return reaches(client, far.Addrs()...) })
}

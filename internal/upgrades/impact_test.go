package upgrades_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/testkit/testevent"
	"github.com/varve-net/varve/internal/upgrades"
	"github.com/varve-net/varve/log/eventpb"
)

// cluster has the pod web on n1, and db on n2. db has a host port, and n2 has the further address 192.0.2.77. The API server is
// outside. It has the corrections before x.
func cluster(t *testing.T, x fsm.Correction, spec string) fsm.View {
	t.Helper()
	state := fsm.New("default")
	w := testevent.Writer{T: t, Cluster: "default", State: state}
	w.Admin(&eventpb.Event{Payload: &eventpb.Event_CorrectionsEnabled{
		CorrectionsEnabled: &eventpb.CorrectionsEnabled{Corrections: fsm.NameCorrections(fsm.Corrections()[:x-1]...)},
	}})
	for i, cidr := range []string{"10.0.0.0/25", "10.0.0.128/26"} {
		name := fmt.Sprint("n", i+1)
		w.Node(name, testevent.Node(name, func(n *eventpb.NodeJoined) {
			n.TunnelAddresses = [][]byte{{192, 0, 2, byte(i + 1)}}
			n.Addresses = [][]byte{{192, 0, 2, byte(i + 1)}, {192, 0, 2, 77}}[:i+1]
			n.EndpointCidrs = []string{cidr}
		}))
	}
	w.Node("n1", testevent.Endpoint("n1", "web", 2))
	w.Node("n2", testevent.Endpoint("n2", "db", 130, func(e *eventpb.EndpointCreated) {
		e.HostPorts = []*eventpb.HostPort{{Protocol: 6, Port: 443, ContainerPort: 8443}}
	}))
	w.Admin(&eventpb.Event{Payload: &eventpb.Event_ServiceSet{ServiceSet: &eventpb.ServiceSet{
		Ref: &eventpb.ServiceRef{Namespace: "default", Name: "kubernetes"}, Type: eventpb.ServiceType_CLUSTER_IP, Headless: true,
	}}})
	w.Admin(&eventpb.Event{Payload: &eventpb.Event_BackendsChanged{BackendsChanged: &eventpb.BackendsChanged{
		Ref: &eventpb.BackendsRef{Namespace: "default", Name: "kubernetes"}, Service: "kubernetes", Ports: new(eventpb.BackendPorts),
		Changed: []*eventpb.Backend{{Address: []byte{198, 51, 100, 1}, Ready: true}},
	}}})
	manifest := `{apiVersion: cilium.io/v2, kind: CiliumClusterwideNetworkPolicy, metadata: {name: p}, spec: {` + spec + `}}`
	w.Admin(testevent.Policies(t, manifest)...)
	return state.View()
}

func TestOnlyRealWorkloadsCount(t *testing.T) {
	const (
		web      = "endpointSelector: {matchLabels: {app: web}}, "
		nobody   = "endpointSelector: {matchLabels: {app: nobody}}, "
		negative = `ingress: [{fromEntities: [all]}],
			ingressDeny: [{fromEndpoints: [{matchExpressions: [{key: "reserved:host", operator: DoesNotExist}]}],
				toPorts: [{ports: [{port: "22"}]}]}]`
		http = `enableDefaultDeny: {ingress: false},
			ingress: [{toPorts: [{ports: [{port: "80", protocol: TCP}], rules: {http: [{path: /a}]}}]}]`
		toDB = "egress: [{toEndpoints: [{matchLabels: {app: db}}]}]"
	)
	denies := func(cidr string) string {
		return `egress: [{toEntities: [all]}], egressDeny: [{toCIDR: [` + cidr + `], toPorts: [{ports: [{port: "22", protocol: TCP}]}]}]`
	}
	for _, c := range []struct {
		x          fsm.Correction
		spec, want string
	}{
		{fsm.CorrectionExactPeers, web + negative, "world -> default/web on 22/TCP, 22/UDP, 22/SCTP would be allowed"},
		{fsm.CorrectionExactPeers, nobody + negative, ""},
		{
			fsm.CorrectionExactPeers, "nodeSelector: {}, ingress: [{fromEntities: [remote-node]}]",
			"default/web -> node n2 (192.0.2.2) on 1-65535/TCP",
		},
		{fsm.CorrectionExactPeers, "nodeSelector: {}, ingress: [{fromEntities: [remote-node]}, {fromEndpoints: [{}]}]", ""},
		{fsm.CorrectionExactPeers, "nodeSelector: {matchLabels: {role: none}}, ingress: [{fromEntities: [remote-node]}]", ""},
		{fsm.CorrectionL7WithoutIsolation, web + http, "its peers -> default/web on 80/TCP would allow every request"},
		{fsm.CorrectionL7WithoutIsolation, nobody + http, ""},
		{fsm.CorrectionFloatingHostPorts, web + toDB, "default/web -> default/db at node n2 (192.0.2.77) on 443/TCP would be denied"},
		{fsm.CorrectionFloatingHostPorts, web + "egress: [{toEntities: [cluster]}]", ""},
		{fsm.CorrectionFloatingHostPorts, nobody + toDB, ""},
		{
			fsm.CorrectionStrictHostFirewall, "nodeSelector: {}, ingress: [{fromEntities: [remote-node]}]",
			"default/web -> node n1 (192.0.2.1) on 1-",
		},
		{fsm.CorrectionStrictHostFirewall, "nodeSelector: {}, ingress: [{fromEntities: [cluster]}]", ""},
		{fsm.CorrectionCIDRsOfNodes, web + denies("192.0.2.64/26"), "default/web -> node n2 (192.0.2.77) on 22/TCP would be denied (ccnp/p)"},
		{fsm.CorrectionCIDRsOfNodes, web + denies("192.0.2.128/26"), ""},
		{fsm.CorrectionCIDRsOfNodes, nobody + denies("192.0.2.0/24"), ""},
		{fsm.CorrectionCIDRsOfNodes, web + "egress: [{toEntities: [world]}], egressDeny: [{toCIDR: [192.0.2.0/24]}]", ""},
		{
			fsm.CorrectionClusterAPIServer, web + "egress: [{toEntities: [all]}], egressDeny: [{toEntities: [cluster]}]",
			"default/web -> API server 198.51.100.1 on 1-65535/TCP",
		},
		{fsm.CorrectionClusterAPIServer, web + "egress: [{toEntities: [cluster, kube-apiserver]}]", ""},
		{fsm.CorrectionClusterAPIServer, nobody + "egress: [{toEntities: [cluster]}]", ""},
	} {
		view := cluster(t, c.x, c.spec)
		digest := view.Digest()
		changes, err := upgrades.ImpactOf(t.Context(), view, c.x, 100)
		got := fmt.Sprint(changes)
		if err != nil || !strings.Contains(got, c.want) || (c.want == "") != (len(changes) == 0) {
			t.Errorf("%s with %s:\ngot  %s, %v\nwant %q", c.x, c.spec, got, err, c.want)
		}
		if view.Corrected(c.x) || view.Digest() != digest {
			t.Errorf("%s: the comparison has changed the View", c.x)
		}
	}
}

package genhistory

import (
	"fmt"
	"net/netip"
	"slices"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/service/servicespec"
	"github.com/varve-net/varve/log/eventpb"
)

// This file has the steps of EveryKind for services, their backends, and the announcement of their addresses.

func serviceRef(r fsm.ServiceRef) *eventpb.ServiceRef {
	return &eventpb.ServiceRef{Namespace: r.Namespace, Name: r.Name}
}

// setService sets a service. The first two select pods, and the others have listed backends.
func (w *kindsWriter) setService(i int) {
	ref := fsm.ParseEndpointRef(Services[i])
	spec, annotations := "", "service.cilium.io/global: \"$BOOL\""
	port := "name: http, port: " + pick(w, "80", "80", "80", "443")
	if i < 2 {
		spec += "selector: {app: " + pick(w, ref.Name, ref.Name, ref.Name, "$APP") + "}, "
		port += ", targetPort: " + pick(w, "80", "80", "8080", "http")
	}
	if !w.oneIn(3) {
		annotations += ", " + servicespec.AnnotationHealthCheck + ": tcp"
	}
	clusterIP := pick(w, fmt.Sprintf("clusterIP: 10.96.0.%d, ", 100+i),
		fmt.Sprintf("clusterIP: 10.96.0.%d, ", 100+i), "ipFamilyPolicy: PreferDualStack, ")
	switch w.rand.IntN(12) {
	case 0:
		spec, annotations = "type: ExternalName, externalName: api.example.com, ", ""
	case 1:
		spec += "clusterIP: None, "
	case 2, 3:
		spec += clusterIP + pick(w, "", "internalTrafficPolicy: Local, ")
	case 4, 5:
		spec += clusterIP + fmt.Sprintf("type: NodePort, externalIPs: [203.0.113.%d], ", 100+i)
		port += fmt.Sprint(", nodePort: ", 30080+i)
	default:
		spec += clusterIP + "type: LoadBalancer, " + pick(w, "", "", "externalTrafficPolicy: Local, ", "loadBalancerSourceRanges: [$CIDR], ")
		port += fmt.Sprint(", nodePort: ", 30080+i)
	}
	read := w.parse(fmt.Sprintf(`{apiVersion: v1, kind: Service, spec: {%sports: [{%s}]},
  metadata: {namespace: %s, name: %s, labels: {public: %q}, annotations: {%s}}}`,
		spec, port, ref.Namespace, ref.Name, pick(w, "yes", "no"), annotations))
	for _, set := range read.Services {
		w.admin(&eventpb.Event{Payload: &eventpb.Event_ServiceSet{ServiceSet: set}})
	}
}

func (w *kindsWriter) parse(manifest string) servicespec.Manifests {
	manifest = w.expand(manifest)
	read, err := servicespec.Parse(manifest, []byte(manifest))
	w.failed(err)
	return read
}

// withService calls do with a service that exists, if there is one.
func (w *kindsWriter) withService(do func(*fsm.Service)) {
	if x := pick(w, slices.Collect(w.view().Services())...); x != nil {
		do(x)
	}
}

func (w *kindsWriter) deleteService() {
	w.withService(func(x *fsm.Service) {
		w.admin(&eventpb.Event{Payload: &eventpb.Event_ServiceDeleted{ServiceDeleted: &eventpb.ServiceDeleted{Ref: serviceRef(x.Ref)}}})
	})
}

func (w *kindsWriter) export() {
	w.withService(func(x *fsm.Service) {
		w.admin(&eventpb.Event{Payload: &eventpb.Event_ServiceExported{ServiceExported: &eventpb.ServiceExported{
			Ref: serviceRef(x.Ref), SinceUnixNs: w.view().TimeNS(),
		}}})
	})
}

func (w *kindsWriter) unexport() {
	if x := pick(w, slices.Collect(w.view().Exports())...); x != nil {
		w.admin(&eventpb.Event{Payload: &eventpb.Event_ServiceUnexported{ServiceUnexported: &eventpb.ServiceUnexported{Ref: serviceRef(x.Ref)}}})
	}
}

func (w *kindsWriter) backendPorts() *eventpb.BackendPorts {
	return &eventpb.BackendPorts{Ports: []*eventpb.BackendPort{{Name: "http", Protocol: 6, Port: pick[uint32](w, 80, 80, 80, 8080)}}}
}

// changeBackends lists a pod or an outside machine as a backend.
func (w *kindsWriter) changeBackends() {
	ref := fsm.ParseEndpointRef(pick(w, Services[2], Services[2], Services[3], Services[0]))
	b := &eventpb.Backend{Address: ip(pick(w, Outside...)), Ready: !w.oneIn(4)}
	b.Serving, b.Terminating = b.Ready || w.oneIn(2), !b.Ready && w.oneIn(2)
	if w.oneIn(2) {
		w.withPod(func(e *fsm.Endpoint) { b.Address, b.Node, b.Name = e.IPv4.AsSlice(), e.Node, e.Ref.Name })
	}
	w.admin(&eventpb.Event{Payload: &eventpb.Event_BackendsChanged{BackendsChanged: &eventpb.BackendsChanged{
		Ref:     &eventpb.BackendsRef{Namespace: ref.Namespace, Name: ref.Name + "-1"},
		Service: ref.Name,
		Ports:   w.backendPorts(),
		Replace: w.oneIn(2),
		Changed: []*eventpb.Backend{b},
	}}})
}

func (w *kindsWriter) deleteBackends() {
	listed := slices.DeleteFunc(slices.Collect(w.view().BackendLists()), func(l *fsm.BackendList) bool {
		return l.Ref.Selected() || l.Cluster() != ""
	})
	if l := pick(w, listed...); l != nil {
		w.admin(&eventpb.Event{Payload: &eventpb.Event_BackendsDeleted{BackendsDeleted: &eventpb.BackendsDeleted{
			Ref: &eventpb.BackendsRef{Namespace: l.Ref.Namespace, Name: l.Ref.Name},
		}}})
	}
}

// checkBackends reports that all backends of a list with a health check have failed, or that they have recovered.
func (w *kindsWriter) checkBackends() {
	checked := slices.DeleteFunc(slices.Collect(w.view().BackendLists()), func(l *fsm.BackendList) bool {
		x, ok := w.view().Service(l.ServiceRef())
		return !ok || x.Set.HealthCheck == nil || l.Cluster() != ""
	})
	l := pick(w, checked...)
	if l == nil {
		return
	}
	report := &eventpb.BackendsChecked{Node: Nodes[0], Service: serviceRef(l.ServiceRef()), InPlace: true}
	var addrs []netip.Addr
	to := &report.Failed
	for b := range w.view().Backends() {
		if b.List != l.Ref {
			continue
		}
		addrs = append(addrs, b.Addr)
		if b.FailedBy != "" {
			to = &report.Recovered
		}
	}
	slices.SortFunc(addrs, netip.Addr.Compare)
	for _, a := range addrs {
		*to = append(*to, a.AsSlice())
	}
	w.fact(report.Node, &eventpb.Event{Payload: &eventpb.Event_BackendsChecked{BackendsChecked: report}})
}

var edgeManifests = map[eventpb.EdgeKind]string{
	eventpb.EdgeKind_ADDRESS_POOL: `CiliumLoadBalancerIPPool, metadata: {name: lan}, spec: {blocks: [$BLOCK], serviceSelector: $SERVICES}`,
	eventpb.EdgeKind_L2_POLICY: `CiliumL2AnnouncementPolicy, metadata: {name: lan},
  spec: {loadBalancerIPs: $BOOL, externalIPs: $BOOL, serviceSelector: $SERVICES, nodeSelector: $NODES}`,
	eventpb.EdgeKind_BGP_CLUSTER: `CiliumBGPClusterConfig, metadata: {name: rack}, spec: {nodeSelector: $NODES,
  bgpInstances: [{name: i, localASN: 65001, peers: [{name: tor, peerAddress: 192.0.2.254, peerASN: 65000, peerConfigRef: {name: tor}}]}]}`,
	eventpb.EdgeKind_BGP_PEER_CONFIG: `CiliumBGPPeerConfig, metadata: {name: tor},
  spec: {gracefulRestart: {enabled: $BOOL}, families: [{afi: ipv4, safi: unicast, advertisements: {}}]}`,
	eventpb.EdgeKind_BGP_ADVERTISEMENT: `CiliumBGPAdvertisement, metadata: {name: services},
  spec: {advertisements: [{advertisementType: Service, service: {addresses: [LoadBalancerIP, ExternalIP]}, selector: $SERVICES}]}`,
	eventpb.EdgeKind_BGP_OVERRIDE: `CiliumBGPNodeConfigOverride, metadata: {name: n1}, spec: {bgpInstances: [{name: i, localPort: 1$NUMBER}]}`,
}

func (w *kindsWriter) setEdge(kind eventpb.EdgeKind) {
	for _, set := range w.parse("{apiVersion: cilium.io/v2alpha1, kind: " + edgeManifests[kind] + "}").Edge {
		w.admin(&eventpb.Event{Payload: &eventpb.Event_EdgeSet{EdgeSet: set}})
	}
}

func (w *kindsWriter) deleteEdge() {
	var objects []*fsm.VIPConfig
	for kind := range len(eventpb.EdgeKind_name) - 1 {
		objects = slices.AppendSeq(objects, w.view().VIPConfigs(eventpb.EdgeKind(kind+1)))
	}
	if o := pick(w, objects...); o != nil {
		w.admin(&eventpb.Event{Payload: &eventpb.Event_EdgeDeleted{EdgeDeleted: &eventpb.EdgeDeleted{Ref: o.Set.Ref}}})
	}
}

// moveAddress gives an address of a service to a node, or to nobody.
func (w *kindsWriter) moveAddress() {
	var exposed []netip.Addr
	for x := range w.view().Services() {
		exposed = slices.Concat(exposed, x.LoadBalancerIPs, x.ExternalIPs)
	}
	if a := pick(w, exposed...); a.IsValid() {
		w.add(&eventpb.Event{Payload: &eventpb.Event_AddressesMoved{AddressesMoved: &eventpb.AddressesMoved{
			Moves: []*eventpb.AddressMove{
				{Addresses: [][]byte{a.AsSlice()}, Node: pick(w, "n1", "n2", "n1", ""), Reason: "its owner does not answer"},
			},
		}}}, eventpb.Role_ROLE_ADMIN, "leader:"+Nodes[0], Nodes[0])
	}
}

// assessNode lets the leader find something wrong with a node, or nothing.
func (w *kindsWriter) assessNode() {
	found := pick(w, &eventpb.NodeAssessed{}, &eventpb.NodeAssessed{}, &eventpb.NodeAssessed{Dead: true},
		&eventpb.NodeAssessed{Leaving: true, NoSession: true, Stale: []string{"203.0.113.0/24"}, StaleReason: "a backend is gone"})
	found.Name = pick(w, "n1", "n2")
	w.add(&eventpb.Event{Payload: &eventpb.Event_NodeAssessed{NodeAssessed: found}}, eventpb.Role_ROLE_ADMIN, "leader:"+Nodes[0], Nodes[0])
}

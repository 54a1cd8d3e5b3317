package fsm

import (
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
)

func connectTo(name string, ranges ...string) *eventpb.Event {
	return admin(&eventpb.Event{Payload: &eventpb.Event_ClusterConnected{ClusterConnected: &eventpb.ClusterConnected{
		Name: name, OwnName: "default", Authority: []byte("authority of " + name), Addresses: []string{"192.0.2.1:4747"}, Ranges: ranges,
	}}}, nil)
}

func disconnect(name string) *eventpb.Event {
	return admin(&eventpb.Event{Payload: &eventpb.Event_ClusterDisconnected{ClusterDisconnected: &eventpb.ClusterDisconnected{Name: name}}}, nil)
}

func silent(name string, is bool) *eventpb.Event {
	return admin(&eventpb.Event{Payload: &eventpb.Event_ClusterChecked{ClusterChecked: &eventpb.ClusterChecked{Name: name, Silent: is}}}, nil)
}

func clusterChanged(name string, what *eventpb.ClusterChanged) *eventpb.Event {
	what.Name, what.Revision, what.Chain = name, 7, slices.Repeat([]byte{7}, 32)
	return admin(&eventpb.Event{Payload: &eventpb.Event_ClusterChanged{ClusterChanged: what}}, nil)
}

func remoteNodeAt(name, tunnel string, ranges ...string) *eventpb.RemoteNode {
	return &eventpb.RemoteNode{Name: name, TunnelAddresses: [][]byte{ip(tunnel)}, EndpointCidrs: ranges}
}

func remoteAt(node, name, address string) *eventpb.RemoteEndpoint {
	return &eventpb.RemoteEndpoint{Ref: &eventpb.EndpointRef{Namespace: "shop", Name: name}, Node: node, Addresses: [][]byte{ip(address)}, Revision: 5}
}

func labelsIn(cluster string, more ...string) *eventpb.LabelSet {
	all := []policy.Label{{Source: "k8s", Key: policy.KeyCluster, Value: cluster}}
	for _, app := range more {
		all = append(all, policy.Label{Source: "k8s", Key: "app", Value: app})
	}
	set := new(eventpb.LabelSet)
	for _, l := range policy.NewLabels(all...) {
		set.Labels = append(set.Labels, l.String())
	}
	return set
}

// west returns a cluster's report of one node, with one endpoint that is also a backend of
// a global service.
func west() *eventpb.ClusterChanged {
	return &eventpb.ClusterChanged{
		Nodes:      []*eventpb.RemoteNode{remoteNodeAt("w1", "192.0.2.1", "10.8.0.0/24")},
		Identities: []*eventpb.LabelSet{labelsIn("west", "web")},
		Endpoints:  []*eventpb.RemoteEndpoint{remoteAt("w1", "web-1", "10.8.0.5")},
		Backends: []*eventpb.BackendsChanged{{
			Ref: &eventpb.BackendsRef{Namespace: "default", Name: "~web"}, Service: "web", Ports: &eventpb.BackendPorts{Ports: []*eventpb.BackendPort{{Protocol: 6, Port: 80}}},
			Changed: []*eventpb.Backend{{Address: ip("10.8.0.5"), Ready: true, Serving: true, Node: "w1", ForZones: []string{"z"}}},
		}},
	}
}

func globalWeb(annotations ...string) *eventpb.Event {
	return plainService("web", func(set *eventpb.ServiceSet) {
		set.Annotations = labels(append([]string{"service.cilium.io/global", "true"}, annotations...)...)
	})
}

func TestAnotherClustersFactsAreItsOwn(t *testing.T) {
	f := newFold(t)
	f.ok(join("n1", []string{"192.0.2.9"}), connectTo("west", "10.8.0.0/16"), clusterChanged("west", west()))
	e, ok := f.View().Endpoint(EndpointRef{"west/shop", "web-1"})
	if !ok || e.Cluster() != "west" || e.Identity < minRemoteIdentity || e.Node != "west/w1" {
		t.Fatalf("endpoint %+v", e)
	}
	if own := slices.Collect(f.View().Endpoints()); len(own) != 0 {
		t.Errorf("%d endpoints count as this cluster's", len(own))
	}
	if own := slices.Collect(f.View().Nodes()); len(own) != 1 {
		t.Errorf("%d nodes count as this cluster's", len(own))
	}

	// Reports about addresses of others are skipped, and the others are stored.
	wrong := &eventpb.ClusterChanged{
		Nodes: []*eventpb.RemoteNode{
			remoteNodeAt("w2", "192.0.2.9", "10.8.1.0/24"),   // the address of n1
			remoteNodeAt("w3", "192.0.2.3", "10.244.7.0/24"), // a range of this cluster
			remoteNodeAt("w4", "192.0.2.4", "10.8.0.0/25"),   // a part of w1's
			remoteNodeAt("w5", "192.0.2.5", "10.8.5.0/24"),
		},
		Identities: []*eventpb.LabelSet{labelsIn("default", "db"), labelsIn("west", "db"), {Labels: []string{"reserved:host="}}},
		Endpoints:  []*eventpb.RemoteEndpoint{remoteAt("w5", "a", "10.8.5.1"), remoteAt("w5", "b", "10.8.0.9"), remoteAt("w5", "c", "10.8.5.3"), remoteAt("w5", "d", "10.8.5.4"), remoteAt("w5", "e", "10.8.5.5")},
	}
	wrong.Endpoints[1].Identity, wrong.Endpoints[2].Identity, wrong.Endpoints[3].Identity, wrong.Endpoints[4].Identity = 1, 1, 2, 9
	f.ok(clusterChanged("west", wrong))
	var nodes, endpoints []string
	for n := range f.View().AllNodes() {
		nodes = append(nodes, n.Name)
	}
	for e := range f.View().AllEndpoints() {
		endpoints = append(endpoints, e.Ref.String())
	}
	if got, want := strings.Join(append(nodes, endpoints...), " "), "n1 west/w1 west/w5 west/shop/c west/shop/web-1"; got != want {
		t.Errorf("there are %s, want %s", got, want)
	}
	sameViews(t, "restored", restore(t, snapshot(t, f.View())).View(), f.View())

	f.ok(disconnect("west"))
	if all := slices.Collect(f.View().AllNodes()); len(all) != 1 || len(slices.Collect(f.View().AllEndpoints())) != 0 || len(slices.Collect(f.View().BackendLists())) != 0 {
		t.Error("a disconnected cluster has left rows behind")
	}
	sameViews(t, "restored", restore(t, snapshot(t, f.View())).View(), f.View())
}

func TestBackendsOfOtherClustersServeGlobalServices(t *testing.T) {
	f := newFold(t)
	f.ok(join("n1", nil), connectTo("west", "10.8.0.0/16"), clusterChanged("west", west()), plainService("web", func(*eventpb.ServiceSet) {}))
	count := func() (n int) {
		for range f.View().BackendsOf(ServiceRef{"default", "web"}) {
			n++
		}
		return n
	}
	if n := count(); n != 0 {
		t.Errorf("%d backends of another cluster serve a service that is not global", n)
	}
	before := f.View()
	f.ok(globalWeb())
	if n := count(); n != 1 {
		t.Errorf("a global service has %d backends of the other cluster, want 1", n)
	}
	changes, _ := f.View().ChangesSince(before)
	if !slices.ContainsFunc(changes, func(c Change) bool { return c.Kind == ChangeBackend }) {
		t.Error("the journal does not list the backend, which is used now")
	}
	if f.View().Hinted(ServiceRef{"default", "web"}).Zones {
		t.Error("topology hints of another cluster are used")
	}
	f.ok(silent("west", true))
	if x, _ := f.View().RemoteCluster("west"); !x.Silent {
		t.Error("the cluster is not marked as silent")
	}
}

func TestClustersThatCannotBeConnected(t *testing.T) {
	f := newFold(t)
	f.ok(join("n1", []string{"192.0.2.9"}), connectTo("west", "10.8.0.0/16"))
	same := connectTo("north", "10.9.0.0/16")
	same.GetClusterConnected().Authority = []byte("authority of west")
	other := connectTo("west", "10.8.0.0/16")
	other.GetClusterConnected().Authority = []byte("a new one")
	for want, e := range map[string]*eventpb.Event{
		"this cluster is":                     connectTo(testCluster, "10.9.0.0/16"),
		"overlaps 10.244.0.0/17":              connectTo("east", "10.244.0.0/17"),
		"overlaps 192.0.2.0/24":               connectTo("east", "192.0.2.0/24"),
		"cluster west: 10.8.0.0/16":           connectTo("east", "10.8.7.0/24"),
		"widest allowed is /8":                connectTo("east", "0.0.0.0/0"),
		"connected under the name west":       same,
		"already the name of another cluster": other,
	} {
		if r := f.do(e); r.Outcome != log.OutcomeRejected || !strings.Contains(r.Reason, want) {
			t.Errorf("%v %s, want %q", r.Outcome, r.Reason, want)
		}
	}
	if r := f.do(configure("10.0.0.0/8", 24, "", 0)); r.Outcome != log.OutcomeRejected {
		t.Error("a pool with addresses of another cluster is accepted")
	}
}

// drawCluster draws an event about another cluster.
func drawCluster(t *rapid.T) *eventpb.Event {
	small := func(name string, most int) int { return rapid.IntRange(0, most).Draw(t, name) }
	name := rapid.SampledFrom([]string{"west", "west", "north"}).Draw(t, "cluster")
	second := map[string]string{"west": "8", "north": "9"}[name]
	switch small("about clusters", 9) {
	case 0, 1:
		return connectTo(name, "10."+second+".0.0/16")
	case 2:
		return disconnect(name)
	case 3:
		return silent(name, small("silent", 1) == 1)
	}
	node := rapid.SampledFrom([]string{"w1", "w2"}).Draw(t, "remote node")
	what := &eventpb.ClusterChanged{Identities: []*eventpb.LabelSet{labelsIn(name, "a"), labelsIn(name, "b")}}
	r := "10." + second + "." + node[1:] + "."
	if small("node", 1) == 1 {
		what.Nodes = append(what.Nodes, remoteNodeAt(node, addr(small("address", 3)+1), r+"0/24"))
	}
	if small("no node", 9) == 9 {
		what.NodesRemoved = append(what.NodesRemoved, node)
	}
	for _, x := range []string{"x", "y"}[:small("endpoints", 2)] {
		e := remoteAt(node, x, r+string(rune('1'+small("host", 3))))
		e.Identity = uint32(small("identity", 2))
		what.Endpoints = append(what.Endpoints, e)
	}
	if small("gone", 4) == 4 {
		what.EndpointsRemoved = append(what.EndpointsRemoved, &eventpb.EndpointRef{Namespace: "shop", Name: "x"})
	}
	switch small("backends", 3) {
	case 1:
		what.Backends = append(what.Backends, &eventpb.BackendsChanged{
			Ref: &eventpb.BackendsRef{Namespace: "default", Name: "~w"}, Service: "w", Ports: &eventpb.BackendPorts{Ports: []*eventpb.BackendPort{{Protocol: 6, Port: 80}}},
			Changed: []*eventpb.Backend{{Address: ip(r + "1"), Ready: small("ready", 1) == 1, Node: node}},
		})
	case 2:
		what.BackendsRemoved = append(what.BackendsRemoved, &eventpb.BackendsRef{Namespace: "default", Name: "~w"})
	}
	switch small("exports", 5) {
	case 1, 2:
		what.Exports = append(what.Exports, exported("w", int64(small("since", 3)), &eventpb.ServicePort{Protocol: 6, Port: uint32(small("port", 2))}))
	case 3:
		what.ExportsRemoved = append(what.ExportsRemoved, &eventpb.ServiceRef{Namespace: "default", Name: "w"})
	}
	return clusterChanged(name, what)
}

// exported returns a service as another cluster describes it.
func exported(name string, since int64, ports ...*eventpb.ServicePort) *eventpb.ServiceExport {
	return &eventpb.ServiceExport{SinceUnixNs: since, Service: &eventpb.ServiceSet{
		Ref: &eventpb.ServiceRef{Namespace: "default", Name: name}, Type: eventpb.ServiceType_CLUSTER_IP, Ports: ports,
	}}
}

func exports(name string, since int64) *eventpb.Event {
	return admin(&eventpb.Event{Payload: &eventpb.Event_ServiceExported{ServiceExported: &eventpb.ServiceExported{
		Ref: &eventpb.ServiceRef{Namespace: "default", Name: name}, SinceUnixNs: since,
	}}}, nil)
}

func unexports(name string) *eventpb.Event {
	return admin(&eventpb.Event{Payload: &eventpb.Event_ServiceUnexported{ServiceUnexported: &eventpb.ServiceUnexported{
		Ref: &eventpb.ServiceRef{Namespace: "default", Name: name},
	}}}, nil)
}

// Exports of other clusters are stored as long as those clusters are connected. A hostile
// cluster cannot add addresses with them.
func TestExports(t *testing.T) {
	f := newFold(t)
	f.ok(exports("w", 7), connectTo("west", "10.8.0.0/16"))
	forged := exported("forged", 5)
	forged.Service.ClusterIps = [][]byte{ip("10.96.0.1")}
	said := west()
	said.Exports = []*eventpb.ServiceExport{exported("w", 5, &eventpb.ServicePort{Protocol: 6, Port: 80}), forged, exported("timeless", 0)}
	f.ok(clusterChanged("west", said))
	known := func() (out []string) {
		for x := range f.View().Exports() {
			out = append(out, x.Cluster+":"+x.Ref.Name)
		}
		return out
	}
	if got := known(); !slices.Equal(got, []string{":w", "west:w"}) {
		t.Errorf("exports are %q", got)
	}
	sameViews(t, "restored", restore(t, snapshot(t, f.View())).View(), f.View())
	f.ok(unexports("w"), disconnect("west"))
	if got := known(); len(got) > 0 {
		t.Errorf("exports are %q after all were taken back", got)
	}
	if r := f.do(unexports("w")); r.Outcome != log.OutcomeRejected {
		t.Errorf("an export that does not exist was removed: %v", r)
	}
}

// Another cluster cannot claim addresses of this one's machines, endpoints and services.
func TestAnotherClusterBlocksNobody(t *testing.T) {
	f := newFold(t)
	f.ok(joinServer("n1", "s1", false, []string{"10.244.0.0/24"}), connectTo("west", "10.8.0.0/16"))
	said := west()
	said.Nodes = append(said.Nodes, remoteNodeAt("w2", "10.244.0.7", "10.8.1.0/24"))
	f.ok(clusterChanged("west", said))
	if n, ok := f.View().Node("west/w2"); ok {
		t.Errorf("a node of another cluster has the address of an endpoint: %+v", n)
	}
	f.ok(join("n2", []string{"192.0.2.1"})) // w1 of cluster west claims this address
	if n, ok := f.View().Node("west/w1"); ok {
		t.Errorf("a node of another cluster keeps the address of one that joined: %+v", n)
	}
	if e, ok := f.View().Endpoint(EndpointRef{"west/shop", "web-1"}); ok {
		t.Errorf("an endpoint without its node: %+v", e)
	}
}

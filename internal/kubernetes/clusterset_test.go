//go:build apiserver

package kubernetes

import (
	"context"
	"fmt"
	"log/slog"
	"net/netip"
	"strings"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/varve-net/varve/cluster/clusterset"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/testkit/testlog"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// After a ServiceExport, all clusters must have one common service that the DNS of Kubernetes finds: by a
// ServiceImport with an address, or for a headless service by EndpointSlices with the backends in other
// clusters.
func TestExportedServicesInKubernetes(t *testing.T) {
	s := newAPIServer(t)
	l, _ := testlog.Open(t)
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan struct{})
	f := &Follower{
		Client: s.client(), Log: l, Cluster: testlog.Cluster, Node: "n1", Authority: "authority", Addresses: func() []string { return []string{"192.0.2.1:4747"} },
		Logger: slog.New(slog.DiscardHandler),
	}
	go func() { defer close(done); f.Run(ctx) }()
	defer func() { cancel(); <-done }()
	c := s.client()
	get := func(resource schema.GroupVersionResource, name string) string {
		o, err := c.objects.Resource(resource).Namespace(defaultNS).Get(t.Context(), name, metav1.GetOptions{})
		if err != nil {
			return err.Error()
		}
		text, err := o.MarshalJSON()
		return string(text) + fmt.Sprint(err)
	}
	has := func(resource schema.GroupVersionResource, name string, parts ...string) {
		t.Helper()
		last := ""
		defer func() {
			if t.Failed() {
				t.Logf("%s %s is %s", resource.Resource, name, last)
			}
		}()
		s.await(fmt.Sprintf("%s %s with %q", resource.Resource, name, parts), func() bool {
			last = get(resource, name)
			for _, p := range parts {
				if !strings.Contains(last, p) {
					return false
				}
			}
			return true
		})
	}
	add := func(e *eventpb.Event) {
		t.Helper()
		e.Actor, e.Origin = &eventpb.Actor{Role: eventpb.Role_ROLE_ADMIN}, &eventpb.Origin{Cluster: testlog.Cluster}
		if _, err := log.AppendOne(t.Context(), l, e); err != nil {
			t.Fatal(err)
		}
	}
	s.await("the definition of exports", func() bool {
		_, err := c.objects.Resource(exportsResource).List(t.Context(), metav1.ListOptions{})
		return err == nil
	})

	s.apply(c, exportsResource, `{"apiVersion": "multicluster.x-k8s.io/v1alpha1", "kind": "ServiceExport", "metadata": {"namespace": "default", "name": "web"}}`)
	has(exportsResource, "web", "NoService")
	s.apply(c, servicesResource, `{"apiVersion": "v1", "kind": "Service", "metadata": {"namespace": "default", "name": "web"}, "spec": {"selector": {"app": "web"}, "ports": [{"port": 80}]}}`)
	has(exportsResource, "web", "NoConflicts", `"Exported"`)
	derived := clusterset.DerivedName(fsm.ServiceRef{Namespace: defaultNS, Name: "web"})
	has(servicesResource, derived, `"app":"web"`, `"service.cilium.io/global":"true"`)
	has(importsResource, "web", `"type":"ClusterSetIP"`, `"ips":["10.96.`, `"cluster":"`+testlog.Cluster)

	// West also exports a service with this name, and a headless one that exists only there.
	service := func(name string, headless bool) *eventpb.ServiceSet {
		return &eventpb.ServiceSet{
			Ref: &eventpb.ServiceRef{Namespace: defaultNS, Name: name}, Type: eventpb.ServiceType_CLUSTER_IP, Headless: headless, Ipv4FromPool: !headless,
			Ports: []*eventpb.ServicePort{{Protocol: 6, Port: 81}},
		}
	}
	db := clusterset.DerivedName(fsm.ServiceRef{Namespace: defaultNS, Name: "db"})
	add(&eventpb.Event{Payload: &eventpb.Event_ClusterConnected{ClusterConnected: &eventpb.ClusterConnected{
		Name: "west", OwnName: "west", Authority: []byte("w"), Addresses: []string{"192.0.2.9:4747"}, Ranges: []string{"10.8.0.0/16", "fd00:8::/48"},
	}}})
	add(&eventpb.Event{Payload: &eventpb.Event_ClusterChanged{ClusterChanged: &eventpb.ClusterChanged{
		Name: "west", Revision: 7, Chain: make([]byte, 32),
		Exports: []*eventpb.ServiceExport{{Service: service("web", false), SinceUnixNs: 1}, {Service: service("db", true), SinceUnixNs: 1}},
		Backends: []*eventpb.BackendsChanged{{
			Ref: &eventpb.BackendsRef{Namespace: defaultNS, Name: "db-1"}, Service: db, Ports: &eventpb.BackendPorts{Ports: []*eventpb.BackendPort{{Protocol: 6, Port: 81}}},
			Changed: []*eventpb.Backend{{Address: []byte{10, 8, 0, 5}, Ready: true, Serving: true, Hostname: "db-0"}},
		}, {
			Ref: &eventpb.BackendsRef{Namespace: defaultNS, Name: "cache-1"}, Service: "cache", Ports: &eventpb.BackendPorts{Ports: []*eventpb.BackendPort{{Protocol: 6, Port: 81}}},
			Changed: []*eventpb.Backend{
				{Address: []byte{10, 8, 0, 6}, Ready: true, Serving: true},
				{Address: netip.MustParseAddr("fd00:8::6").AsSlice(), Ready: true, Serving: true},
			},
		}},
	}}})
	has(exportsResource, "web", "PortConflict")
	has(importsResource, "web", `"port":81`, `"cluster":"west"`)
	has(importsResource, "db", `"type":"Headless"`)
	s.await("a slice of what answers in west", func() bool {
		list, err := c.objects.Resource(slicesResource).Namespace(defaultNS).List(t.Context(), metav1.ListOptions{LabelSelector: clusterset.LabelService + "=db," + labelSourceCluster + "=west"})
		if err != nil || len(list.Items) != 1 {
			return false
		}
		text := fmt.Sprint(list.Items[0].Object)
		return strings.Contains(text, "10.8.0.5") && strings.Contains(text, "db-0")
	})

	// An IPv4-only headless service must not get an EndpointSlice with IPv6 addresses.
	s.apply(c, servicesResource, `{"apiVersion": "v1", "kind": "Service", "metadata": {"namespace": "default", "name": "cache", "annotations": {"service.cilium.io/global": "true"}},
		"spec": {"clusterIP": "None", "selector": {"app": "cache"}, "ports": [{"port": 81}]}}`)
	s.await("an EndpointSlice with the backends in west", func() bool {
		list, err := c.objects.Resource(slicesResource).Namespace(defaultNS).List(t.Context(), metav1.ListOptions{LabelSelector: "kubernetes.io/service-name=cache"})
		if err != nil || len(list.Items) == 0 {
			return false
		}
		if text := fmt.Sprint(list.Items); len(list.Items) != 1 || !strings.Contains(text, "10.8.0.6") {
			t.Errorf("the slices of an IPv4 service are %s", text)
		}
		return true
	})

	// The objects that varve creates for other clusters must not count as this cluster's own services.
	for list := range l.View().BackendLists() {
		if list.Cluster() == "" && list.Service == db {
			t.Errorf("the log has %s of the cluster's own", list.Ref)
		}
	}
	add(&eventpb.Event{Payload: &eventpb.Event_ClusterDisconnected{ClusterDisconnected: &eventpb.ClusterDisconnected{Name: "west"}}})
	for _, resource := range []schema.GroupVersionResource{exportsResource, servicesResource} {
		if err := c.objects.Resource(resource).Namespace(defaultNS).Delete(t.Context(), "web", metav1.DeleteOptions{}); err != nil {
			t.Fatal(err)
		}
	}
	has(importsResource, "db", "not found")
	has(importsResource, "web", "not found")
	has(servicesResource, derived, "not found")
}

package server

import (
	"testing"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/testkit/testevent"
	"github.com/varve-net/varve/log/eventpb"
)

func TestAWorkloadWithTwoAddressesIsOneBackend(t *testing.T) {
	k := newKit(t)
	const manifest = `
{apiVersion: v1, kind: Service, metadata: {name: web}, spec: {clusterIP: 10.96.0.9, ports: [{port: 80}]}}
---
{apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, metadata: {name: web-4, labels: {kubernetes.io/service-name: web}}, addressType: IPv4, ports: [{port: 80}],
 endpoints: [{addresses: [10.2.0.1], targetRef: {kind: Pod, name: both}}, {addresses: [10.2.0.2]}, {addresses: [10.2.0.3]}]}
---
{apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, metadata: {name: web-6, labels: {kubernetes.io/service-name: web}}, addressType: IPv6, ports: [{port: 80}],
 endpoints: [{addresses: ["fd00::1"], targetRef: {kind: Pod, name: both}}]}`
	if _, err := k.Services.Apply(t.Context(), connect.NewRequest(&varvev1.ApplyServicesRequest{Manifest: manifest})); err != nil {
		t.Fatal(err)
	}
	r, err := k.Services.Get(t.Context(), connect.NewRequest(&varvev1.GetServiceRequest{Address: "10.96.0.9"}))
	if err != nil {
		t.Fatal(err)
	}
	if s := r.Msg.Service; len(s.Backends) != 4 || s.Usable != 3 {
		t.Errorf("%d addresses and %d usable backends, want 4 and 3", len(s.Backends), s.Usable)
	}
}

func TestAListThatContainsItself(t *testing.T) {
	_, err := newKit(t).Services.Apply(t.Context(), connect.NewRequest(&varvev1.ApplyServicesRequest{Manifest: "&a {apiVersion: v1, kind: List, items: [*a]}"}))
	if connect.CodeOf(err) != connect.CodeInvalidArgument {
		t.Errorf("%v", err)
	}
}

func TestARejectedRequestFailsAgain(t *testing.T) {
	k := newKit(t)
	for attempt := range 2 {
		missing := &varvev1.DeleteServiceRequest{Ref: &eventpb.ServiceRef{Namespace: "default", Name: "none"}, RequestId: "r1"}
		if _, err := k.Services.Delete(t.Context(), connect.NewRequest(missing)); connect.CodeOf(err) != connect.CodeNotFound {
			t.Errorf("attempt %d: %v", attempt, err)
		}
	}
}

func TestApplyWarnsOfATargetPortThatNoBackendDeclares(t *testing.T) {
	k := newKit(t)
	k.node(t, testevent.Endpoint(testNode, "api", 9, func(e *eventpb.EndpointCreated) {
		e.Labels["app"], e.Addresses, e.NamedPorts = "api", [][]byte{{10, 1, 0, 9}}, []*eventpb.NamedPort{{Name: "http", Protocol: 6, Port: 8080}}
	}))
	for port, want := range map[string]int{
		"port: 8080": 0, "port: 80, targetPort: 8080": 0, "port: 80, targetPort: http": 0,
		"port: 80": 1, "port: 80, targetPort: 8081": 1, "port: 80, targetPort: web": 1, "port: 8080, protocol: UDP": 1,
	} {
		manifest := "{apiVersion: v1, kind: Service, metadata: {name: api}, spec: {selector: {app: api}, ports: [{" + port + "}]}}"
		r, err := k.Services.Apply(t.Context(), connect.NewRequest(&varvev1.ApplyServicesRequest{Manifest: manifest, DryRun: true}))
		if err != nil || len(r.Msg.Warnings) != want {
			t.Errorf("%s: %v, %v; want %d warnings", port, r, err, want)
		}
	}
}

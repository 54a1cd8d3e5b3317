package servicespec

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/testing/protocmp"

	"github.com/varve-net/varve/log/eventpb"
)

func TestParse(t *testing.T) {
	got, err := Parse("web.yaml", []byte(`
apiVersion: v1
kind: Service
metadata:
  name: web
  annotations: {service.varve.net/health-check: "http:8081/healthz", other: "x"}
  creationTimestamp: "2026-12-18T00:00:00Z"
spec:
  type: NodePort
  selector: {app: web}
  sessionAffinity: ClientIP
  ports: [{name: http, port: 80, targetPort: http}, {name: dns, port: 53, protocol: UDP, targetPort: 5353}]
---
apiVersion: v1
kind: List
items:
- apiVersion: discovery.k8s.io/v1
  kind: EndpointSlice
  metadata: {name: db-1, namespace: shop, labels: {kubernetes.io/service-name: db}}
  addressType: IPv4
  ports: [{port: 5432}]
  endpoints:
  - {addresses: [192.0.2.9], conditions: {ready: false, serving: true, terminating: true}}
  - {addresses: [192.0.2.8], hints: {forZones: [{name: b}, {name: a}]}, targetRef: {kind: Pod, name: db-0}}
  - {addresses: [192.0.2.9]}
`))
	if err != nil {
		t.Fatal(err)
	}
	want := Manifests{
		Services: []*eventpb.ServiceSet{{
			Ref: &eventpb.ServiceRef{Namespace: "default", Name: "web"}, Type: eventpb.ServiceType_NODE_PORT,
			Annotations: map[string]string{AnnotationHealthCheck: "http:8081/healthz"},
			Selector:    map[string]string{"app": "web"}, SelectEndpoints: true, AffinitySeconds: 10800,
			Ports: []*eventpb.ServicePort{
				{Name: "http", Protocol: 6, Port: 80, TargetName: "http"}, {Name: "dns", Protocol: 17, Port: 53, TargetPort: 5353},
			},
			HealthCheck: &eventpb.HealthCheck{Port: 8081, HttpPath: "/healthz"}, Ipv4FromPool: true, NodePortsFromPool: true,
		}},
		Lists: []*eventpb.BackendsChanged{{
			Ref: &eventpb.BackendsRef{Namespace: "shop", Name: "db-1"}, Service: "db", Replace: true,
			Ports: &eventpb.BackendPorts{Ports: []*eventpb.BackendPort{{Protocol: 6, Port: 5432}}},
			Changed: []*eventpb.Backend{
				{Address: []byte{192, 0, 2, 8}, Ready: true, Serving: true, ForZones: []string{"a", "b"}, Name: "db-0"},
				{Address: []byte{192, 0, 2, 9}, Ready: true, Serving: true},
			},
		}},
	}
	if diff := cmp.Diff(want, got, protocmp.Transform()); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}

func TestParseRefuses(t *testing.T) {
	service := func(spec string) string {
		return "apiVersion: v1\nkind: Service\nmetadata: {name: web}\nspec:\n  ports: [{port: 80}]\n" + spec
	}
	for name, c := range map[string]struct{ text, want string }{
		"not YAML":           {"a: [", "web.yaml:1: not YAML"},
		"nothing":            {"---\n", "the input has no service"},
		"another kind":       {"apiVersion: v1\nkind: Pod", `web.yaml:1: kind: "Pod" of "v1" is not supported`},
		"unknown field":      {service("  clusterIp: 10.96.0.1"), "web.yaml:6: spec.clusterIp: unknown field; did you mean clusterIP?"},
		"type":               {service("  type: Balancer"), `web.yaml:6: spec.type: "Balancer": want`},
		"address":            {service("  clusterIP: ten"), `spec.clusterIPs[0]: "ten"`},
		"wrong type":         {service("  externalIPs: 10.0.0.1"), "web.yaml:6: spec.externalIPs: must be a list"},
		"protocol":           {"apiVersion: v1\nkind: Service\nmetadata: {name: web}\nspec:\n  ports:\n  - port: 80\n  - port: 81\n    protocol: ICMP", `web.yaml:8: spec.ports[1].protocol: "ICMP"`},
		"slice, no service":  {"apiVersion: discovery.k8s.io/v1\nkind: EndpointSlice\nmetadata: {name: a}\naddressType: IPv4\nendpoints: []\nports: []", "kubernetes.io/service-name"},
		"health check":       {strings.Replace(service(""), "name: web", "name: web, annotations: {service.varve.net/health-check: ping}", 1), "want tcp"},
		"unknown annotation": {strings.Replace(service(""), "name: web", "name: web, annotations: {service.varve.net/heath-check: tcp}", 1), "unknown annotation"},
	} {
		if _, err := Parse("web.yaml", []byte(c.text)); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: %v, want %s", name, err, c.want)
		}
	}
}

// A printed service can be applied again, and means the same.
func TestPrintedServiceCanBeParsed(t *testing.T) {
	for _, text := range []string{`
apiVersion: v1
kind: Service
metadata: {name: web, namespace: shop, labels: {app: web}}
spec:
  type: LoadBalancer
  clusterIPs: [10.96.0.7, "fd00:10:96::7"]
  externalIPs: [198.51.100.1]
  loadBalancerSourceRanges: [203.0.113.0/24]
  externalTrafficPolicy: Local
  internalTrafficPolicy: Local
  trafficDistribution: PreferSameNode
  sessionAffinity: ClientIP
  sessionAffinityConfig: {clientIP: {timeoutSeconds: 60}}
  healthCheckNodePort: 31000
  publishNotReadyAddresses: true
  allocateLoadBalancerNodePorts: false
  ports: [{name: a, port: 80, targetPort: 8080, nodePort: 30080, appProtocol: http}, {name: b, port: 81, protocol: SCTP, targetPort: b}]
status: {loadBalancer: {ingress: [{ip: 198.51.100.2}, {ip: 198.51.100.3, ipMode: Proxy}, {hostname: x}]}}
`, "apiVersion: v1\nkind: Service\nmetadata: {name: a}\nspec: {type: ExternalName, externalName: a.io}", "apiVersion: v1\nkind: Service\nmetadata: {name: a}\nspec: {clusterIP: None, selector: {a: b}}"} {
		first, err := Parse("", []byte(text))
		if err != nil {
			t.Fatal(err)
		}
		printed, err := json.Marshal(ToKubernetes(first.Services[0]))
		if err != nil {
			t.Fatal(err)
		}
		second, err := Parse("", printed)
		if err != nil {
			t.Fatalf("%v in\n%s", err, printed)
		}
		// The printed manifest has its ports, so it does not ask for some from the pool.
		first.Services[0].NodePortsFromPool, second.Services[0].NodePortsFromPool = false, false
		if diff := cmp.Diff(first, second, protocmp.Transform()); diff != "" {
			t.Errorf("(-first +second):\n%s\n%s", diff, printed)
		}
	}
}

package suggest

import (
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"github.com/varve-net/varve/policy"
)

func TestPolicies(t *testing.T) {
	web := Workload{"shop", map[string]string{"app": "web"}}
	daily := Workload{"shop", map[string]string{"app": "web", "track": "daily"}}
	db := Workload{"data", map[string]string{"app": "db"}}
	flows := []Flow{
		{Party{Workload: &web}, Party{Workload: &db}, "TCP", 5432, Evidence{}},
		{Party{Workload: &web}, Party{CIDR: "192.0.2.1/32"}, "TCP", 443, Evidence{}},
		{Party{Workload: &web}, Party{CIDR: "192.0.2.2/32"}, "TCP", 443, Evidence{}},
		{Party{Entity: "remote-node"}, Party{Workload: &web}, "TCP", 80, Evidence{}},
		{Party{Entity: "remote-node"}, Party{Workload: &web}, "ICMP", 8, Evidence{}},
	}
	var text strings.Builder
	enc := yaml.NewEncoder(&text)
	for _, p := range Policies(flows, []Workload{web, daily, db}) {
		if err := enc.Encode(p); err != nil {
			t.Fatal(err)
		}
	}
	want := `apiVersion: cilium.io/v2
kind: CiliumNetworkPolicy
metadata:
    name: seen-db
    namespace: data
spec:
    endpointSelector:
        matchLabels:
            app: db
    ingress:
        - fromEndpoints:
            - matchLabels:
                app: web
                io.kubernetes.pod.namespace: shop
              matchExpressions:
                - key: track
                  operator: DoesNotExist
          toPorts:
            - ports:
                - port: "5432"
                  protocol: TCP
    egress:
        - {}
---
apiVersion: cilium.io/v2
kind: CiliumNetworkPolicy
metadata:
    name: seen-web
    namespace: shop
spec:
    endpointSelector:
        matchLabels:
            app: web
        matchExpressions:
            - key: track
              operator: DoesNotExist
    ingress:
        - fromEntities:
            - remote-node
          icmps:
            - fields:
                - type: 8
                  family: IPv4
        - fromEntities:
            - remote-node
          toPorts:
            - ports:
                - port: "80"
                  protocol: TCP
    egress:
        - toEndpoints:
            - matchLabels:
                app: db
                io.kubernetes.pod.namespace: data
          toPorts:
            - ports:
                - port: "5432"
                  protocol: TCP
        - toCIDR:
            - 192.0.2.1/32
            - 192.0.2.2/32
          toPorts:
            - ports:
                - port: "443"
                  protocol: TCP
`
	if got := text.String(); got != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
	if all, _, err := policy.Parse("suggested", []byte(text.String()), policy.Options{}); err != nil || len(all) != 2 {
		t.Errorf("%d policies, %v", len(all), err)
	}
}

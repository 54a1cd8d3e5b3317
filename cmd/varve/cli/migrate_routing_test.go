package cli

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/varve-net/varve/internal/migrate"
)

func TestMigrateKeepsTheVIPsOfGatewaysAndIngresses(t *testing.T) {
	t.Parallel()
	gateway := func(spec string) string {
		return manifestOf("gateway.networking.k8s.io/v1", "Gateway", "name: a, namespace: shop",
			"gatewayClassName: cilium, listeners: [{port: 80}, {port: 443}]"+spec)
	}
	ingress := func(metadata string) string {
		return manifestOf("networking.k8s.io/v1", "Ingress", "name: a, namespace: shop"+metadata, "ingressClassName: cilium")
	}
	const served = "---\n{apiVersion: v1, kind: Service, metadata: {name: cilium-gateway-a, namespace: shop}, " +
		"status: {loadBalancer: {ingress: [{ip: 192.0.2.3}]}}}\n"
	for _, c := range []struct {
		values, objects string
		says            []string
	}{
		{"", gateway(", addresses: [{value: 192.0.2.1}]"),
			[]string{"spec.gatewayClassName", "80,443", "spec.addresses", "ips=192.0.2.1,", "shop/cilium-gateway-a"}},
		{"", gateway(", infrastructure: {annotations: {io.cilium/lb-ipam-ips: 192.0.2.2}}"), []string{"lbipam.cilium.io/ips=192.0.2.2,"}},
		{"", gateway("") + served, []string{"ips=192.0.2.3,"}},
		{"", gateway(""), []string{"--live shows"}},
		{"", ingress(", annotations: {lbipam.cilium.io/ips: 192.0.2.4}"),
			[]string{"spec.ingressClassName", "ips=192.0.2.4,", "shop/cilium-ingress-a"}},
		{", loadbalancerMode: shared, service: {loadBalancerIP: 192.0.2.5}", ingress(""), []string{"ips=192.0.2.5,", "Service cilium-ingress"}},
		{", loadbalancerMode: shared, service: {annotations: {lbipam.cilium.io/ips: 192.0.2.6}}", ingress(""), []string{"ips=192.0.2.6,"}},
	} {
		values := writeConfig(t, "{gatewayAPI: {enabled: true}, ingressController: {enabled: true"+c.values+"}}")
		r := checkMigration(t, c.objects, "--values", values, "-f", "-")
		at := slices.IndexFunc(r.Lines, func(l migrate.Line) bool { return strings.HasSuffix(l.Subject, " shop/a") })
		for _, words := range c.says {
			if at < 0 || !strings.Contains(r.Lines[at].Note, words) {
				t.Errorf("%s: no %q in %v", c.objects, words, r.Lines)
			}
		}
	}
}

func TestMigratePrintsTheEntityIngress(t *testing.T) {
	t.Parallel()
	values := writeConfig(t, "{gatewayAPI: {enabled: true}}")
	allows := ciliumPolicyOf("endpointSelector: {}, ingress: [{fromEntities: [ingress]}]")
	nginx := manifestOf("apps/v1", "Deployment", "name: a, namespace: edge",
		"template: {metadata: {labels: {app.kubernetes.io/name: ingress-nginx}}}")
	for objects, want := range map[string]string{
		allows:         "map[namespace:traefik podSelector:app.kubernetes.io/name=traefik]",
		allows + nginx: "map[namespace:edge podSelector:app.kubernetes.io/name=ingress-nginx]",
		ciliumPolicyOf("endpointSelector: {}, " +
			"ingressDeny: [{fromEntities: [ingress]}]"): "map[namespace:traefik podSelector:app.kubernetes.io/name=traefik]",
		ciliumPolicyOf("endpointSelector: {}, ingress: [{fromEntities: [world]}]"): "<nil>",
	} {
		if got := fmt.Sprint(checkMigration(t, objects, "--values", values, "-f", "-").Values["ingressEntity"]); got != want {
			t.Errorf("%s: ingressEntity is %s, want %s", objects, got, want)
		}
	}
}

func TestMigrateSaysThatNetkitBecomesVeth(t *testing.T) {
	t.Parallel()
	for _, values := range []string{"{bpf: {datapathMode: netkit}}", "{extraConfig: {datapath-mode: netkit-l2}}"} {
		r := checkMigration(t, "", "--values", writeConfig(t, values))
		if !slices.ContainsFunc(r.Lines, func(l migrate.Line) bool { return strings.Contains(l.Note, "netkit becomes veth") }) {
			t.Errorf("%s: %v", values, r.Lines)
		}
	}
}

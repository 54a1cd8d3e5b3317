package cli

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/varve-net/varve/internal/migrate"
)

// decisions returns the verdicts that need a decision, sorted.
func decisions(r migrate.Report) string {
	var all []string
	for _, l := range r.Lines {
		if l.Verdict != migrate.Carries && l.Verdict != migrate.Tuning {
			all = append(all, string(l.Verdict))
		}
	}
	slices.Sort(all)
	return strings.Join(slices.Compact(all), " ")
}

// Each case has values of Cilium, the verdicts that need a decision, and the printed values.
var partialValues = [][3]string{
	{`k8sServiceHost: "${API}", k8sServicePort: 6443`, "unknown", `k8sServicePort: 6443`},
	{`k8sServiceHost: auto, k8sServicePort: 6443`, "lacks", `k8sServicePort: 6443`},
	{`k8sServiceHost: "https://api.example", k8sServicePort: 6443`, "invalid", `k8sServicePort: 6443`},
	{`k8sServicePort: 6443`, "", ``},
	{`devices: ["eth0 eth1"], hubble: {metrics: {enabled: ["tcp icmp"]}}`, "",
		`devices: [eth0, eth1], hubble: {metrics: {enabled: [tcp, icmp]}}, prometheus: {enabled: true}`},
	{`routingMode: "${MODE}", autoDirectNodeRoutes: true, MTU: 1400`, "unknown", `MTU: 1350`},
	{`MTU: 1450, routingMode: native`, "", `MTU: 1450, routingMode: native`},
	{`MTU: 9000, encryption: {enabled: true, type: ipsec}`, "",
		`MTU: 8908, encryption: {enabled: true, ipsec: {secretName: cilium-ipsec-keys}}`},
	{`MTU: "${MTU}"`, "unknown", ``},
	{`routingMode: native, tunnelProtocol: geneve`, "", `routingMode: native`},
	{`encryption: {enabled: "${ON}", ipsec: {secretName: keys}}`, "unknown", `encryption: {ipsec: {secretName: keys}}`},
	{`extraConfig: {enable-ipsec: "${ON}"}`, "unknown", `encryption: {ipsec: {secretName: cilium-ipsec-keys}}`},
	{`hubble: {metrics: {enabled: [drop, tcp, icmp, port-distribution], serviceMonitor: {enabled: true, labels: {release: a}}}}`, "",
		`hubble: {metrics: {enabled: [drop, tcp, icmp, port-distribution]}}, ` +
			`prometheus: {enabled: true, serviceMonitor: {enabled: true, labels: {release: a}}}`},
	{`hubble: {metrics: {enabled: [kafka, flow, "httpV2:exemplars=true;labelsContext=source_ip,source_workload_kind", "dns:${X}"]}}`,
		"lacks unknown",
		`hubble: {metrics: {enabled: [flow, "httpV2:labelsContext=source_ip", dns]}}, prometheus: {enabled: true}`},
	{`hubble: {metrics: {enabled: [dns, "dns:query"], tls: {enabled: true}}}`,
		"invalid lacks", `hubble: {metrics: {enabled: [dns]}}, prometheus: {enabled: true}`},
	{`hubble: {enabled: false, ui: {enabled: true}, metrics: {enabled: [http]}}`, "", `hubble: {enabled: false}`},
	{`devices: "!eth1 eth+ ${LAN}"`, "unknown", `devices: ["!eth1", eth+]`},
	{`devices: "{{ .Device }}"`, "unknown", ``},
	{`devices: bond+, forceDeviceDetection: true`, "lacks", `devices: [bond+]`},
	{`devices: ["!wg+", "!eth1"], forceDeviceDetection: true`, "", `devices: ["!wg+", "!eth1"]`},
	{`bandwidthManager: {enabled: true, bbr: true, bbrHostNamespaceOnly: true}`,
		"", `bandwidthManager: {bbr: true, bbrHostNamespaceOnly: true}`},
	{`bandwidthManager: {bbr: true}`, "", ``},
	{`policyCIDRMatchMode: [nodes, pods]`, "unknown", `policyCIDRMatchMode: [nodes, pods]`},
	{`policyCIDRMatchMode: [pods]`, "unknown", `policyCIDRMatchMode: [pods, cilium]`},
	{`policyCIDRMatchMode: nodes`, "", `policyCIDRMatchMode: nodes`},
	{`podAnnotations: {a: b, c: "${D}"}, extraEnv: [{name: CILIUM_X}, {name: TZ}]`,
		"unknown", `podAnnotations: {a: b}, extraEnv: [{name: TZ}]`},
	{`ipMasqAgent: {enabled: true, config: {nonMasqueradeCIDRs: ["${LAN}", 10.0.0.0/8, 10.0.0.0/88]}}`, "invalid unknown",
		`ipMasqAgent: {enabled: true, config: {nonMasqueradeCIDRs: [10.0.0.0/8]}}`},
	{`ipv4NativeRoutingCIDR: 300.0.0.0/8, bpf: {ctTcpMax: 4294967296}, dnsProxy: {proxyResponseMaxDelay: 0s}`, "invalid", ``},
	{`extraVolumes: [{name: "${V}"}], extraVolumeMounts: [{name: a, mountPath: /a}]`, "unknown", ``},
	{`ipam: {mode: cluster-pool, ` +
		`operator: {clusterPoolIPv4PodCIDRList: [10.1.0.0/16, 10.2.0.0/16], clusterPoolIPv6PodCIDRList: ["fd00::/104"]}}`, "lacks",
		`ipam: {mode: cluster-pool, operator: {clusterPoolIPv4PodCIDRList: [10.1.0.0/16]}}`},
	{`ipam: {mode: cluster-pool, operator: {clusterPoolIPv4PodCIDRList: [10.1.0.0/25]}}`, "invalid", `ipam: {mode: cluster-pool}`},
	{`ipam: {mode: "${MODE}", operator: {clusterPoolIPv4PodCIDRList: [10.1.0.0/16]}}`,
		"unknown", `ipam: {operator: {clusterPoolIPv4PodCIDRList: [10.1.0.0/16]}}`},
}

func withBase(values string) string { return "ipam: {mode: kubernetes}\n---\n{" + values + "}" }

func TestMigrateKeepsWhatStillMatters(t *testing.T) {
	t.Parallel()
	for _, c := range partialValues {
		t.Run(c[0], func(t *testing.T) {
			report := checkMigration(t, withBase(c[0]), "--values", "-")
			if got := decisions(report); got != c[1] {
				t.Errorf("%q, want %q: %v", got, c[1], report.Lines)
			}
			wantValues(t, report, "{kubeProxyReplacement: false, ipv6: {enabled: false}, "+c[2]+"}")
		})
	}
}

func TestChartAcceptsPartialValues(t *testing.T) {
	t.Parallel()
	for _, values := range []string{
		`k8sServiceHost: "${API}", k8sServicePort: 6443, routingMode: "${MODE}", autoDirectNodeRoutes: true, devices: "!eth1 eth+ ${LAN}",
  hubble: {metrics: {enabled: [http, tcp, tcp, "httpV2:exemplars=true;labelsContext=source_ip"], serviceMonitor: {enabled: true}}}`,
		`ipam: {mode: cluster-pool, operator: {clusterPoolIPv4PodCIDRList: [10.1.0.0/16, 10.2.0.0/16]}}, ipv4NativeRoutingCIDR: 300.0.0.0/8,
  bandwidthManager: {enabled: true, bbr: "${ON}", bbrHostNamespaceOnly: true}, extraVolumes: [{name: "${V}"}],
  extraVolumeMounts: [{name: a, mountPath: /a}]`,
	} {
		checkPod(t, mustRender(t, chartDir, []byte(varve(t, nil, withBase(values), "migrate", "check", "--values", "-", "-o", "values").stdout)))
	}
}

func manifestOf(apiVersion, kind, metadata, spec string) string {
	return fmt.Sprintf("---\n{apiVersion: %s, kind: %s, metadata: {%s}, spec: {%s}}\n", apiVersion, kind, metadata, spec)
}

func ciliumPolicyOf(spec string) string {
	return manifestOf("cilium.io/v2", "CiliumNetworkPolicy", "name: a, namespace: shop", spec)
}

func TestMigrateBlocksOnlyFeaturesInUse(t *testing.T) {
	t.Parallel()
	const gateways = "gateway.networking.k8s.io/v1"
	class := manifestOf(gateways, "GatewayClass", "name: edge", "controllerName: io.cilium/gateway-controller")
	harmless := class + manifestOf(gateways, "Gateway", "name: a", "gatewayClassName: traefik") +
		manifestOf("networking.k8s.io/v1", "Ingress", "name: a", "ingressClassName: nginx") +
		ciliumPolicyOf("endpointSelector: {matchLabels: {authentication: a}}, ingress: [{}]")
	for _, c := range [][2]string{
		{"gatewayAPI: {enabled: true, enableAlpn: true}", manifestOf(gateways, "Gateway", "name: b", "gatewayClassName: edge")},
		{"gatewayAPI: {enabled: true}", manifestOf(gateways, "HTTPRoute", "name: b", "parentRefs: [{kind: Service, name: b}]")},
		{"ingressController: {enabled: true, default: true}", manifestOf("networking.k8s.io/v1", "Ingress", "name: b", "")},
		{"extraConfig: {enable-ipv4-egress-gateway: 'true'}", manifestOf("cilium.io/v2", "CiliumEgressGatewayPolicy", "name: b", "")},
		{"localRedirectPolicy: true", manifestOf("cilium.io/v2", "CiliumLocalRedirectPolicy", "name: b", "")},
		{"localRedirectPolicies: {enabled: true}", manifestOf("cilium.io/v2", "CiliumLocalRedirectPolicy", "name: b", "")},
		{"envoy: {enabled: true}, envoyConfig: {enabled: true}", manifestOf("cilium.io/v2", "CiliumEnvoyConfig", "name: b", "")},
		{"authentication: {mutual: {spire: {enabled: true}}}",
			ciliumPolicyOf("endpointSelector: {}, ingress: [{authentication: {mode: required}}]")},
		{"loadBalancer: {l7: {backend: envoy}}", manifestOf("v1", "Service", "name: b, annotations: {service.cilium.io/lb-l7: enabled}", "")},
		{"nodeIPAM: {enabled: true}", manifestOf("v1", "Service", "name: b", "type: LoadBalancer, loadBalancerClass: io.cilium/node")},
	} {
		values := writeConfig(t, "{"+c[0]+"}")
		for _, step := range []struct {
			objects string
			verdict migrate.Verdict
			says    string
		}{
			{"", migrate.Unknown, "give the manifests"}, {manifestOf("v1", "Secret", "name: a", ""), migrate.Unknown, "give the manifests"},
			{harmless, migrate.Tuning, "no object that was read"},
			{harmless + "---\na: [", migrate.Unknown, "could not be read"}, {c[1] + harmless, migrate.Lacks, " uses it; "},
		} {
			r := checkMigration(t, step.objects, "--values", values, "-f", "-")
			if r.OK != (step.verdict == migrate.Tuning) || !slices.ContainsFunc(r.Lines, func(l migrate.Line) bool {
				return l.Source == values && l.Verdict == step.verdict && strings.Contains(l.Note, step.says)
			}) {
				t.Errorf("%s: want %s, %q: %v", c[0], step.verdict, step.says, r.Lines)
			}
		}
	}
}

func TestMigratePassesOnlyObjectsThatWork(t *testing.T) {
	t.Parallel()
	const rules = "endpointSelector: {}, ingress: [{}]"
	named := func(metadata string) string {
		return manifestOf("cilium.io/v2", "CiliumNetworkPolicy", metadata, rules)
	}
	selects := func(label string) string {
		return ciliumPolicyOf("endpointSelector: {matchLabels: {" + label + "}}, ingress: [{}]")
	}
	egress := func(rule string) string { return ciliumPolicyOf("endpointSelector: {}, egress: [{" + rule + "}]") }
	ports := func(port string) string {
		return manifestOf("networking.k8s.io/v1", "NetworkPolicy", "name: a", "podSelector: {}, ingress: [{ports: [{"+port+"}]}]")
	}
	service := func(metadata, spec string) string { return manifestOf("v1", "Service", "name: a, "+metadata, spec) }
	for want, objects := range map[string][]string{
		"": {
			named(`name: a, annotations: {link: "https://${DOMAIN}"}`),
			ciliumPolicyOf(rules + `, description: "${APP}"`), selects(`a: "yes"`), ports("port: http"),
			service(`annotations: {hostname: "a.${DOMAIN}"}`, "ports: [{port: 80, targetPort: web}]"), service("", "ports: [{port: {{ .Port }}}]"),
		},
		"invalid": {
			named("name: a, labels: {a: true}"), named("name: a, labels: {a: b c}"),
			named("name: a, annotations: {a: 1}"), named("name: a, lables: {}"),
			"{apiVersion: cilium.io/v2, kind: CiliumNetworkPolicy, metadata: {name: a}, spec: {" + rules + "}, egress: [{}]}",
			selects("a: yes"), selects("io.kubernetes.pod.namespace: other"),
			egress("toPorts: [{ports: [{port: 80}]}]"), egress(`toPorts: [{ports: [{port: "80", protocol: tcp}]}]`),
			egress(`toPorts: [{ports: [{port: "80", endPort: "90"}]}]`),
			egress(`toPorts: [{ports: [{port: "53"}], rules: {dns: [{matchName: a.b, matchPattern: "*.b"}]}}]`), egress("toEntities: [world-ipv4]"),
			ports(`port: "80"`), service("", "type: loadbalancer"), service("", "ports: [{port: 99999}]"),
			service("annotations: {service.cilium.io/global: true}", ""),
		},
		"unknown": {
			named(`name: "${APP}"`), selects(`app: "${APP}"`), selects("kubernetes.io/metadata.name: shop"),
			egress(`toFQDNs: [{matchName: "a.${DOMAIN}"}]`), ports(`port: "${PORT}"`),
			service(`annotations: {lbipam.cilium.io/ips: "${IP}"}`, "type: LoadBalancer"),
			manifestOf("cilium.io/v2alpha1", "CiliumL2AnnouncementPolicy", "name: a", `interfaces: ["${LAN}"]`),
			manifestOf("networking.k8s.io/v1", "Ingress", "name: a", `ingressClassName: "${CLASS}"`),
			selects("kubernetes.io/team: a") + // Cilium ignores this label
				manifestOf("apps/v1", "Deployment", "name: a, namespace: shop", "template: {metadata: {labels: {kubernetes.io/team: a}}}"),
			egress("toEntities: [ingress]"), egress(`toEndpoints: [{matchLabels: {"reserved:ingress": ""}}]`),
		},
		"lacks unknown": {
			manifestOf("cilium.io/v2", "CiliumClusterwideNetworkPolicy", "name: a",
				`endpointSelector: {matchLabels: {"reserved:ingress": ""}}, ingress: [{}]`),
		},
	} {
		for _, o := range objects {
			if r := checkMigration(t, o, "-f", "-"); decisions(r) != want {
				t.Errorf("%s: want %q: %v", o, want, r.Lines)
			}
		}
	}
}

func TestMigrateLetsSingleValuesWin(t *testing.T) {
	t.Parallel()
	release := manifestOf("helm.toolkit.fluxcd.io/v2", "HelmRelease", "name: cilium",
		"valuesFrom: [{kind: ConfigMap, name: a, valuesKey: mtu, targetPath: MTU}], values: {MTU: 1400, ipam: {mode: kubernetes}}")
	for _, objects := range []string{
		release + "---\n{apiVersion: v1, kind: ConfigMap, metadata: {name: a}, data: {mtu: '1300'}}",
		manifestOf("argoproj.io/v1alpha1", "Application", "name: a", `source: {chart: cilium, helm: {parameters: [{name: MTU, `+
			`value: "1300"}], valuesObject: {MTU: 1400, ipam: {mode: kubernetes}}, values: "policyEnforcementMode: always"}}`),
		manifestOf("helm.cattle.io/v1", "HelmChart", "name: cilium", `set: {MTU: 1300, ipam.mode: kubernetes}, valuesContent: "MTU: 1400"`),
	} {
		r := checkMigration(t, objects, "-f", "-")
		if wantValues(t, r, "{MTU: 1280, kubeProxyReplacement: false, ipv6: {enabled: false}}"); !r.OK {
			t.Error(r.Lines)
		}
	}
	r := checkMigration(t, release, "-f", "-", "--values", writeConfig(t, "MTU: 1200"))
	if decisions(r) != "unknown" || r.Values["MTU"] != nil {
		t.Errorf("a value that is not at hand: %v", r)
	}
}

func TestMigrateFollowsValuesFrom(t *testing.T) {
	t.Parallel()
	release := func(spec string) string {
		return manifestOf("helm.toolkit.fluxcd.io/v2", "HelmRelease", "name: cilium", spec)
	}
	refers := release("values: {MTU: 1400}, valuesFrom: [{kind: ConfigMap, name: shared}]")
	const values = "{MTU: 1300, ipam: {mode: kubernetes}}"
	for _, r := range []migrate.Report{
		checkMigration(t,
			refers+"---\n{apiVersion: v1, kind: ConfigMap, metadata: {name: shared}, data: {values.yaml: '"+values+"'}}", "-f", "-"),
		checkMigration(t, refers, "-f", "-", "--values", writeConfig(t, values)),
	} {
		if wantValues(t, r, "{MTU: 1350, kubeProxyReplacement: false, ipv6: {enabled: false}}"); !r.OK {
			t.Error(r.Lines)
		}
	}
	for _, objects := range []string{refers, release("values: {MTU: 1400}") + release("values: {MTU: 1300}")} {
		if r := checkMigration(t, objects, "-f", "-"); decisions(r) != "unknown" {
			t.Errorf("%s: %v", objects, r.Lines)
		}
	}
}

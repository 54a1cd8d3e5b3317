package cli

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/varve-net/varve/internal/kit/cli/exit"
)

func tierPolicy(name string, priority int, rules string) string {
	return fmt.Sprintf("---\n{apiVersion: policy.networking.k8s.io/v1alpha1, kind: AdminNetworkPolicy, "+
		"metadata: {name: %s}, spec: {priority: %d, subject: {namespaces: {}}, %s}}\n", name, priority, rules)
}

// Each changed rule gives a row, or is undecided, or has no effect. An unrelated edit changes nothing about that.
func TestPolicyDiffAccountsForEachRule(t *testing.T) {
	t.Parallel()
	db := func(rules string) string { return policyOfApp("db", "db", rules) }
	web := func(rules string) string { return policyOfApp("web", "web", "egress: ["+rules+"]") }
	port := func(name string) string { return fmt.Sprintf("toPorts: [{ports: [{port: %q, protocol: TCP}]}]", name) }
	from := func(entity, name string) string {
		return "ingress: [{fromEntities: [" + entity + "], " + port(name) + "}]"
	}
	host := func(rules string) string {
		return "---\n{apiVersion: cilium.io/v2, kind: CiliumClusterwideNetworkPolicy, " +
			"metadata: {name: host}, spec: {nodeSelector: {matchLabels: {role: a}}, " + rules + "}}\n"
	}
	group := func(cidr string) string {
		return "---\n{apiVersion: cilium.io/v2, kind: CiliumCIDRGroup, metadata: {name: g, labels: {a: b}}, spec: {externalCIDRs: [" +
			cidr + "]}}\n"
	}
	team := func(name string) string {
		return "---\n{apiVersion: v1, kind: Namespace, metadata: {name: x, labels: {team: " + name + "}}}\n"
	}
	const (
		optional = "enableDefaultDeny: {ingress: false, egress: false}, "
		fromWeb  = "{fromEndpoints: [{matchLabels: {app: web}}]}"
		toDB     = "{toEndpoints: [{matchLabels: {app: db}}]}"
		isolated = "---\n{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: deny}, spec: {podSelector: {}}}\n"
		denyWeb  = "{action: Deny, from: [{pods: {namespaceSelector: {}, podSelector: {matchLabels: {app: web}}}}]}"
		passWeb  = "{action: Pass, from: [{pods: {namespaceSelector: {}, podSelector: {matchLabels: {app: web}}}}]}"
		allowJob = "{action: Allow, from: [{pods: {namespaceSelector: {}, podSelector: {matchLabels: {role: job}}}}]}"
		denyPods = "{action: Deny, to: [{namespaces: {}}]}"
		allowNet = "{action: Allow, to: [{networks: [10.0.0.0/8]}]}"
		dns      = `{toEndpoints: [{matchLabels: {app: dns}}], ` +
			`toPorts: [{ports: [{port: "53", protocol: UDP}], rules: {dns: [{matchPattern: "*"}]}}]}`
	)
	allDNS := strings.Replace(policyOfApp("dns", "any", "egress: ["+dns+"]"), "{matchLabels: {app: any}}", "{}", 1)
	optOut := ""
	for i := range 12 {
		optOut += strings.Replace(policyOfApp(fmt.Sprint("p", i), "any", "egress: ["+dns+"]"),
			"matchLabels: {app: any}", fmt.Sprintf("matchExpressions: [{key: no%d, operator: DoesNotExist}]", i), 1)
	}
	tiered := deployment("web", "app: web, tier: front", "")
	for _, c := range []struct {
		name, both, before, after string
		want                      string // a part of the output, with | between columns; "" for exit code 0
		flags                     []string
	}{
		{name: "a named port", before: db(from("cluster", "sql")), after: db(from("all", "sql")), want: "world|default/{app=db}|sql/TCP\n"},
		{
			name: "a name that the workload lacks", both: diffShop, before: db(from("cluster", "x")),
			after: db(from("all", "x")), want: "world|default/{app=db}|x/TCP\n",
		},
		{name: "all but a named port", after: db(from("all", "sql")), want: "|all ports but sql/TCP\n"},
		{
			name:   "a named port in a range",
			before: web(`{toEntities: [cluster], toPorts: [{ports: [{port: "1024", endPort: 65535, protocol: TCP}]}]}`),
			after:  web(`{toEntities: [cluster], toPorts: [{ports: [{port: "1024", endPort: 65535, protocol: TCP}, {port: x, protocol: TCP}]}]}`),
			want:   "|x/TCP\n",
		},
		{
			name: "isolated elsewhere", before: db(optional + from("cluster", "1")), after: db(optional + from("all", "1")),
			want: "world|default/{app=db}|1/TCP|another policy isolates the server\n",
		},
		{
			name: "names, isolated elsewhere", after: policyOfApp("web", "web", optional+"egress: [{toFQDNs: [{matchName: a.io}]}]"),
			want: "name a.io|all ports|another policy isolates the client\n",
		},
		{
			name:  "ICMP, isolated elsewhere",
			after: db(optional + "ingress: [{fromEntities: [world], icmps: [{fields: [{type: 8}]}]}]"), want: "|8/ICMP|another policy",
		},
		{
			name: "a node, isolated elsewhere", after: host(optional + from("world", "22")),
			want: "world|node {role=a}|22/TCP|another policy isolates the server\n",
		},
		{
			name: "allowed elsewhere", both: isolated, after: db("ingressDeny: [" + fromWeb + "]"),
			want: "default/{app=web}|default/{app=db}|all ports|another policy allows it\n",
		},
		{
			name: "hidden by the server", both: diffShop + isolated + "--- " + treeRelease, before: web("{}"), after: web(toDB),
			want: "default/web|default/db|all ports|the server's ingress allows it|may be reversed by HelmRelease cache\n",
		},
		{
			name: "hidden by the client", both: diffShop + web("{}") + "--- " + treeRelease, before: db("ingress: [{}]"),
			after: db("ingress: [" + fromWeb + "]"),
			want:  "default/web|default/db|all ports|the client's egress allows it|may be reversed by HelmRelease cache\n",
		},
		{
			name: "hidden, beside a new workload", both: isolated + "--- " + treeRelease, after: diffShop + web(toDB),
			want: "default/web|default/db|all ports|the server's ingress allows it|may be reversed by HelmRelease cache\n",
		},
		{name: "shadowed for known pods", both: tiered + policyOfApp("front", "db", "ingress: [{fromEndpoints: [{matchLabels: {tier: front}}]}]"),
			after: db("ingress: [" + fromWeb + "]"), want: "default/{app=web}|default/{app=db}|all ports\n"},
		{name: "known pods only", both: tiered + diffShop[strings.LastIndex(diffShop, "---"):] +
			policyOfApp("front", "db", "ingress: [{fromEndpoints: [{matchLabels: {tier: front}}]}]"),
			after: db("ingress: [" + fromWeb + "]"),
			want:  "cnp/default/db ingress[0]|it concerns only pods or nodes that are not known", flags: []string{"--known-only"}},
		{name: "all but some pods", both: diffShop, before: db("ingress: [" + fromWeb + "]"),
			after: db("ingress: [{fromEndpoints: [{matchLabels: {app: web}, matchExpressions: [{key: v, operator: NotIn, values: [a]}]}]}]"),
			want:  "default/{app=web,v=a}|"},
		{
			name: "a service account", both: diffShop,
			before: db("ingress: [{fromEndpoints: [{matchLabels: {app: web, io.cilium.k8s.policy.serviceaccount: default}}]}]"),
			after:  db("ingress: [" + fromWeb + "]"), want: "default/{app=web}|default/db|all ports\n",
		},
		{name: "other clusters", both: diffShop, before: db("ingress: [" + fromWeb + "]"),
			after: db(
				"ingress: [{fromEndpoints: [{matchLabels: {app: web}, matchExpressions: [{key: io.cilium.k8s.policy.cluster, operator: Exists}]}]}]",
			),
			want: "(other)/default/{app=web}|default/db"},
		{
			name:   "labels of a namespace",
			both:   db(optional + "ingress: [{fromEndpoints: [{matchLabels: {io.cilium.k8s.namespace.labels.team: a}}]}]"),
			before: team("b"), after: team("a"), want: "x/{}|default/{app=db}|all ports|another policy isolates the server\n",
		},
		{
			name: "labels of a namespace, and a rewritten rule",
			before: team("b") + db("ingress: [{fromEndpoints: [{matchLabels: {io.cilium.k8s.namespace.labels.team: a}}], "+
				strings.Replace(port("1"), "}]}]", ", endPort: 2}]}]", 1)+"}]"),
			after: team("a") + db("ingress: [{fromEndpoints: [{matchLabels: {io.cilium.k8s.namespace.labels.team: a}}], "+
				strings.Replace(port("1"), "}]}]", `}, {port: "2", protocol: TCP}]}]`, 1)+"}]"), want: "x/{}|default/{app=db}|1-2/TCP\n",
		},
		{
			name: "pods can opt out of many policies", both: optOut, after: web("{}"),
			want: "Closes:\nFROM|TO|PORTS\ndefault/{app=web,no0=(other),no1=",
		},
		{
			name: "labels of a workload", both: db(optional + "ingress: [" + fromWeb + "]"),
			before: deployment("web", "app: www", ""), after: tiered,
			want: "default/web|default/{app=db}|all ports|another policy isolates the server\n",
		},
		{
			name: "ports of a workload", both: db(optional + from("world", "sql")),
			before: diffShop, after: strings.Replace(diffShop, "5432", "1", 1),
			want: "world|default/db|1/TCP|another policy isolates the server\n",
		},
		{
			name: "a group without a policy", before: group("192.0.2.0/25"),
			after: group("192.0.2.0/24"), want: "no policy of the input refers to this group",
		},
		{
			name: "the API server on the own node", before: web("{toEntities: [remote-node]}"),
			after: web("{toEntities: [remote-node, kube-apiserver]}"), want: "where the API server runs",
		},
		{name: "no pod", after: strings.Replace(host(from("world", "80")), "nodeSelector: {matchLabels: {role: a}}",
			`endpointSelector: {matchLabels: {"reserved:ingress": ""}}`, 1), want: "cannot judge in full"},
		{
			name: "an unknown group", before: web("{toEntities: [world-ipv6]}"),
			after: web("{toEntities: [world-ipv6]}, {toCIDRSet: [{cidrGroupRef: g}]}"),
			want:  "cnp/default/web egress[1]|the members of cidrgroup:g are not known",
		},
		{
			name: "an unknown service", before: web("{toEntities: [cluster]}"),
			after: web("{toEntities: [cluster]}, {toServices: [{k8sService: {serviceName: s, namespace: default}}]}"),
			want:  "the members of service:default/s are not known",
		},
		{name: "groups by label", both: group("192.0.2.0/24"),
			before: web("{toCIDRSet: [{cidrGroupRef: g}]}"),
			after:  web("{toCIDRSet: [{cidrGroupSelector: {matchLabels: {a: b}}}]}"), want: "{cidrgroup:with"},
		{
			name: "Pass", both: tierPolicy("b", 2, "ingress: ["+allowJob+"]"),
			after: tierPolicy("a", 1, "ingress: ["+passWeb+"]"), want: "{app=web,role=job}|",
		},
		{
			name: "a name decides the order", both: tierPolicy("b", 1, "ingress: ["+allowJob+"]"),
			before: tierPolicy("c", 1, "ingress: ["+denyWeb+"]"),
			after:  tierPolicy("a", 1, "ingress: ["+denyWeb+"]"), want: "{app=web,role=job}|",
		},
		{name: "0.0.0.0/0 leaves IPv6", before: tierPolicy("a", 1, "egress: [{action: Deny, to: [{networks: [0.0.0.0/0]}]}]"),
			after: tierPolicy("a", 1, "egress: [{action: Deny, to: [{networks: [0.0.0.0/0]}]}, "+denyPods+"]"), want: "the addresses of pods"},
		{
			name: "pods in a network", before: tierPolicy("a", 1, "egress: ["+denyPods+", "+allowNet+"]"),
			after: tierPolicy("a", 1, "egress: ["+allowNet+", "+denyPods+"]"), want: "the addresses of pods",
		},

		{name: "a label that no rule names", both: dbFrom("web", "1", ""), before: deployment("web", "app: web", ""), after: tiered},
		{name: "split ports", before: web(`{toEntities: [kube-apiserver], toPorts: [{ports: [{port: "1", endPort: 2}]}]}`),
			after: web(`{toEntities: [kube-apiserver], toPorts: [{ports: [{port: "1"}, {port: "2"}]}]}`)},
		{
			name: "split", before: db("ingress: [{fromEntities: [world, cluster]}]"),
			after: db("ingress: [{fromEntities: [cluster]}]") + policyOfApp("more", "db", "ingress: [{fromEntities: [world]}]"),
		},
		{name: "split ranges", before: web("{toCIDR: [10.0.0.0/8]}"), after: web("{toCIDR: [10.128.0.0/9]}, {toCIDR: [10.0.0.0/9]}")},
		{name: "split values", before: db("ingress: [{fromEndpoints: [{matchExpressions: [{key: app, operator: In, values: [a, b]}]}]}]"),
			after: db("ingress: [{fromEndpoints: [{matchLabels: {app: a}}, {matchLabels: {app: b}}]}]")},
		{name: "shadowed for all pods", both: policyOfApp("all", "db", "ingress: [{fromEntities: [cluster]}]"), after: dbFrom("web", "sql", "")},
		{name: "a repeated DNS rule", both: allDNS, after: web(dns)},
		{
			name: "a name within a pattern", before: web(`{toFQDNs: [{matchPattern: "*.a.io"}]}`),
			after: web(`{toFQDNs: [{matchPattern: "*.a.io"}, {matchName: x.a.io}]}`),
		},
		{
			name: "an unknown group in the world", before: web("{toEntities: [world]}"),
			after: web("{toEntities: [world]}, {toCIDRSet: [{cidrGroupRef: g}]}"),
		},
		{
			name: "other priorities", before: tierPolicy("a", 1, "egress: ["+denyPods+", "+allowNet+"]"),
			after: tierPolicy("b", 7, "egress: ["+denyPods+", "+allowNet+"]"),
		},
		{name: "an order without meaning", before: tierPolicy("a", 1, "ingress: ["+denyWeb+", "+strings.Replace(allowJob, "role", "app", 1)+"]"),
			after: tierPolicy("a", 1, "ingress: ["+strings.Replace(allowJob, "role", "app", 1)+", "+denyWeb+"]")},
		{name: "as a NetworkPolicy", before: db("ingress: [{fromEntities: [all], " + port("sql") + "}]"),
			after: "{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: x}, " +
				"spec: {podSelector: {matchLabels: {app: db}}, ingress: [{ports: [{port: sql}]}]}}\n"},
	} {
		t.Run(c.name, func(t *testing.T) {
			unrelated := func(port string) string {
				return strings.Replace(dbFrom("client", port, ""), "name: db", "name: db, namespace: unrelated", 1)
			}
			for _, more := range [][2]string{{unrelated("1"), unrelated("1")}, {unrelated("1"), unrelated("2")}} {
				got := diffOf(t, c.before+c.both+more[0], c.after+c.both+more[1], c.flags...)
				silent := c.want == "" && more[0] == more[1]
				if !strings.Contains(diffColumns.ReplaceAllString(got.stdout, "|"), c.want) ||
					got.code != map[bool]int{true: exit.Yes, false: exit.No}[silent] ||
					strings.Contains(got.stdout, "No connection opens or closes") != silent {
					t.Errorf("exit code %d, want %q:\n%s%s", got.code, c.want, got.stdout, got.stderr)
				}
			}
		})
	}
}

func TestPolicyDiffNamesPortsInJSON(t *testing.T) {
	t.Parallel()
	rule := func(entity string) string {
		return policyOfApp("db", "db",
			"enableDefaultDeny: {ingress: false}, ingress: [{fromEntities: ["+entity+"], toPorts: [{ports: [{port: sql, protocol: TCP}]}]}]")
	}
	var doc struct {
		Changes []struct {
			Kind, If          string
			Ports, NamedPorts []map[string]any
		}
	}
	got := diffOf(t, rule("cluster"), rule("all"), "-o", "json")
	const want = "[{would-open another policy isolates the server [] [map[name:sql protocol:tcp]]}]"
	if err := json.Unmarshal([]byte(got.stdout), &doc); err != nil || fmt.Sprint(doc.Changes) != want {
		t.Errorf("got %v, want %s: %v", doc.Changes, want, err)
	}
}

// What Markdown leaves out, it admits, and the remedy shows it.
func TestPolicyDiffMarkdownAdmitsCuts(t *testing.T) {
	t.Parallel()
	const remedy = "with `-o wide` in place of `-o markdown`"
	egress := func(n int, format string) string {
		var rules []string
		for i := range n {
			rules = append(rules, fmt.Sprintf(format, 1000+2*i))
		}
		return policyOfApp("web", "web", "egress: ["+strings.Join(rules, ", ")+"]")
	}
	for _, c := range []struct{ name, after, last string }{
		{"rows", egress(500, "{toFQDNs: [{matchName: n%d."+strings.Repeat("long.", 40)+"io}]}"), "n1998."},
		{"names", egress(100, `{toCIDR: ["2001:db8::%d/128"]}`), "::1198/"},
		{"a long cell", egress(300, `{toEntities: [world], toPorts: [{ports: [{port: "%d", protocol: TCP}]}]}`), "1300/TCP"},
	} {
		before := egress(1, `{toEntities: [host], toPorts: [{ports: [{port: "%d"}]}]}`)
		got := diffOf(t, before, c.after, "-o", "markdown").stdout
		explainsCut := strings.Contains(got, "does not show all that opens") && strings.Contains(got, remedy)
		if len(got) > 60_000 || strings.Contains(got, c.last) || !explainsCut {
			t.Errorf("%s: %d bytes:\n%.1500s", c.name, len(got), got)
		}
		if got := diffOf(t, before, c.after, "-o", "wide").stdout; !strings.Contains(got, c.last) || strings.Contains(got, " more") {
			t.Errorf("%s: -o wide leaves something out:\n%.1500s", c.name, got)
		}
	}
	if got := diffOf(t, dbFrom("web", "1", ""), dbFrom("web", "2", ""), "-o", "markdown").stdout; strings.Contains(got, remedy) {
		t.Errorf("a whole report has a remedy:\n%s", got)
	}
}

package migrate

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/varve-net/varve/deploy/helm"
	"github.com/varve-net/varve/internal/kit/cilium"
	"github.com/varve-net/varve/internal/kubernetes"
	"github.com/varve-net/varve/internal/x/input"
)

// shop has web, whose port http is 8080, db without named ports, and a node port for web.
const shop = `
{apiVersion: apps/v1, kind: Deployment, metadata: {name: web, namespace: shop}, spec: {template: {metadata: {labels: {app: web, tier: a}},
  spec: {containers: [{name: c, ports: [{name: http, containerPort: 8080}]}]}}}}
---
{apiVersion: apps/v1, kind: Deployment, metadata: {name: db, namespace: shop}, spec: {template: {metadata: {labels: {app: db}},
  spec: {containers: [{name: c}]}}}}
---
{apiVersion: v1, kind: Service, metadata: {name: web, namespace: shop}, spec: {type: NodePort, selector: {app: web},
  ports: [{port: 80, targetPort: 8080, nodePort: 30080}]}}
---
{apiVersion: cilium.io/v2, kind: CiliumCIDRGroup, metadata: {name: office, labels: {trust: low}}, spec: {externalCIDRs: [192.0.2.0/24]}}
`

func cnpFor(app, rules string) string {
	const format = "{apiVersion: cilium.io/v2, kind: CiliumNetworkPolicy, metadata: {name: p, namespace: shop}, " +
		"spec: {endpointSelector: {matchLabels: {app: %s}}, %s}}"
	return fmt.Sprintf(format, app, rules)
}

const blockOfDB = `{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: p, namespace: shop},
  spec: {podSelector: {matchLabels: {app: db}}, ingress: [{from: [{ipBlock: {cidr: 192.0.2.0/24}}], ports: [{port: 5432}]}]}}`

func checkMove(t *testing.T, values string, manifests ...string) *Report {
	t.Helper()
	return checkMoveOf(t, "manifests", values, manifests...)
}

func checkMoveOf(t *testing.T, source, values string, manifests ...string) *Report {
	t.Helper()
	in := Installation{Values: []input.File{{Name: "values", Text: []byte(values)}}, Preview: kubernetes.Preview}
	for _, text := range manifests {
		in.Manifests = append(in.Manifests, input.File{Name: source, Text: []byte(text)})
	}
	r, err := Check(in, helm.Files)
	if err != nil {
		t.Fatal(err)
	}
	return r
}

func TestEachDifferenceNamesItsConnections(t *testing.T) {
	t.Parallel()
	const (
		tcp80    = `toPorts: [{ports: [{port: "80", protocol: TCP}]}]`
		notHost  = `{matchExpressions: [{key: "reserved:host", operator: DoesNotExist}]}`
		notLow   = `{cidrGroupSelector: {matchExpressions: [{key: trust, operator: NotIn, values: [low]}]}}`
		anywhere = "{apiVersion: cilium.io/v2, kind: CiliumCIDRGroup, metadata: {name: all}, spec: {externalCIDRs: [0.0.0.0/0]}}\n---\n"
		ofNodes  = `{apiVersion: cilium.io/v2, kind: CiliumClusterwideNetworkPolicy, metadata: {name: p},
			spec: {nodeSelector: {}, ingress: [{fromEntities: [cluster], ` + tcp80 + `}]}}`
	)
	ranged := func(port string) string {
		return cnpFor("web", `ingress: [{fromEndpoints: [{}], toPorts: [{ports: [{port: "`+port+`", endPort: 9000, protocol: TCP}]}]}]`)
	}
	cases := map[string]struct{ values, policy, want string }{
		"ingress-ip-block": {"", blockOfDB, "closed: shop/db, shop/web -> shop/db on 5432/TCP"},
		"unlisted-section": {
			"", strings.Replace(blockOfDB, "ingress:", "policyTypes: [Egress], ingress:", 1), "opened: ",
		},
		"missing-service": {
			"", cnpFor("web", "egress: [{toServices: [{k8sService: {serviceName: gone, namespace: shop}}], "+tcp80+"}]"), "closed: shop/web -> ",
		},
		"deny-services": {
			"", cnpFor("db", "egress: [{toEntities: [all]}], egressDeny: [{toServices: [{k8sService: {serviceName: web, namespace: shop}}]}]"),
			"closed: shop/db -> ",
		},
		"egress-port-name": {
			"", cnpFor("web", "egress: [{toEndpoints: [{matchLabels: {app: db}}], toPorts: [{ports: [{port: http}]}]}]"),
			"closed: shop/web -> shop/db on 8080/TCP",
		},
		"range-from-name": {"", ranged("http"), "-> shop/web on 8081-9000/TCP"},
		"range-from-0":    {"", ranged("0"), "9001-65535/TCP"},
		"icmp-type-0": {
			"", cnpFor("db", "ingress: [{fromEndpoints: [{}], icmps: [{fields: [{type: 0}]}]}]"), "closed: shop/db, shop/web -> ",
		},
		"negative-selector": {
			"", cnpFor("db", "egress: [{toEntities: [all]}], egressDeny: [{toEndpoints: ["+notHost+"]}]"), "opened: shop/db -> ",
		},
		"negative-group-selector": {"", cnpFor("db", "egress: [{toCIDRSet: ["+notLow+"]}]"), "closed: shop/db -> "},
		"whole-range-group": {
			"ipv6: {enabled: true}", anywhere + cnpFor("db", "egress: [{toCIDRSet: [{cidrGroupRef: all}]}]"), "opened: shop/db -> ",
		},
		"ignored-labels": {
			`labels: "!tier"`, cnpFor("db", "ingress: [{fromEndpoints: [{matchLabels: {tier: a}}]}]"), "opened: shop/web -> shop/db on all ports",
		},
		"refused":       {"", cnpFor("db", "ingress: [{fromNodes: [{matchLabels: {pool: a}}]}]"), "closed: "},
		"open-on-nodes": {"hostFirewall: {enabled: true}", ofNodes, "on 8472/UDP, which carries"},
		"node-port": {
			"kubeProxyReplacement: true\nk8sServiceHost: api\nk8sServicePort: 6443", cnpFor("web", "ingress: [{fromCIDR: [192.0.2.0/24]}]"),
			"opened: 192.0.2.0 -> shop/web-0 on 8080/TCP",
		},
	}
	manual, err := os.ReadFile("../../docs/reference/cilium.md")
	if err != nil {
		t.Fatal(err)
	}
	for _, d := range append(cilium.Differences(), cilium.OpenOnNodes, cilium.NodePort) {
		t.Run(d.Name, func(t *testing.T) {
			t.Parallel()
			c, isTested := cases[d.Name]
			if !isTested || !strings.Contains(string(manual), "| `"+d.Name+"` |") {
				t.Fatal("it needs a case here, and a row in the manual")
			}
			r := checkMoveOf(t, Cluster, "image: {tag: v1.19.4}\n"+c.values, shop, c.policy)
			wantLine(t, r, Lacks, "("+d.Name+" in ")
			wantLine(t, r, Lacks, c.want)
		})
	}
}

func TestADifferenceCountsOnlyIfItChangesAConnection(t *testing.T) {
	t.Parallel()
	const faulty = "image: {tag: v1.19.4}"
	const admitsAll = `{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: all, namespace: shop},
		spec: {podSelector: {}, ingress: [{from: [{podSelector: {}}]}]}}`
	const agent = `{apiVersion: apps/v1, kind: DaemonSet, metadata: {name: cilium, namespace: kube-system},
		spec: {template: {spec: {hostNetwork: true, containers: [{name: agent, image: "registry.example/cilium/cilium:v1.20.2"}]}}}}`
	wantNoDecision(t, checkMove(t, faulty, shop, blockOfDB, admitsAll))
	wantNoDecision(t, checkMove(t, "image: {tag: v1.19.5}", shop, blockOfDB))
	wantNoDecision(t, checkMove(t, "{}", shop, blockOfDB, agent))
	wantNoDecision(t, checkMove(t, faulty, shop, cnpFor("db", "egress: [{toEndpoints: [{matchLabels: {app: web}}], "+
		"toPorts: [{ports: [{port: http}]}]}]")))
	wantLine(t, checkMove(t, "{}", shop, blockOfDB), Unknown, "its version is not known")
	wantLine(t, checkMove(t, faulty, blockOfDB), Unknown, "give the workloads")
	for _, l := range checkMove(t, faulty, shop, blockOfDB).Lines {
		if l.Subject == "NetworkPolicy shop/p" && l.Verdict == Carries {
			t.Errorf("the policy also carries over: %+v", l)
		}
	}
}

// Neither difference shows alone, since the other end denies the connection.
func TestTwoDifferencesThatActOnlyTogetherAreFound(t *testing.T) {
	t.Parallel()
	egress := strings.Replace(cnpFor("web", `egress: [{toServices: [{k8sService: {serviceName: gone, namespace: shop}}],
		toPorts: [{ports: [{port: "5432", protocol: TCP}]}]}]`), "name: p", "name: q", 1)
	wantLine(t, checkMoveOf(t, Cluster, "image: {tag: v1.19.4}", shop, blockOfDB, egress), Lacks, "shop/web -> shop/db on 5432/TCP")
}

func TestNoDifferenceHidesBehindAFirstExample(t *testing.T) {
	t.Parallel()
	const values = "{hostFirewall: {enabled: true}, nodeSelectorLabels: true, kubeProxyReplacement: true, image: {tag: v1.19.4}}"
	node := func(name, role string) string {
		return "{apiVersion: v1, kind: Node, metadata: {name: " + name + ", labels: {role: " + role + "}}}"
	}
	const ofControl = `{apiVersion: cilium.io/v2, kind: CiliumClusterwideNetworkPolicy, metadata: {name: p},
		spec: {nodeSelector: {matchLabels: {role: control}}, ingress: [{fromNodes: [{matchLabels: {role: control}}]}]}}`
	wantLine(t, checkMove(t, values, node("a", "control"), node("b", "control"), node("c", "worker"), ofControl), Lacks, "open-on-nodes")
	for _, ranges := range []string{"{cidr: 9.0.0.0/8, except: [9.0.0.0/24]}", "{cidr: 0.0.0.0/0, except: [9.9.9.0/24]}"} {
		wantLine(t, checkMove(t, values, shop, cnpFor("web", "ingress: [{fromCIDRSet: ["+ranges+"]}]")), Lacks, "node-port")
	}
	wantLine(t, checkMove(t, values, shop, cnpFor("web", "ingress: [{fromCIDR: ['2001:db8::/32']}]")), Unknown, "IPv6")
}

func TestWhatFilesCannotShowIsNotChecked(t *testing.T) {
	t.Parallel()
	const faulty = "image: {tag: v1.19.4}"
	byPodName := cnpFor("web", "ingress: [{fromEndpoints: [{matchLabels: {statefulset.kubernetes.io/pod-name: db-0}}]}]")
	wantLine(t, checkMove(t, faulty, shop, byPodName), Unknown, "ignored-labels")
	toAPI := cnpFor("web", `egress: [{toServices: [{k8sService: {serviceName: kubernetes, namespace: default}}],
		toPorts: [{ports: [{port: "6443"}]}]}]`)
	wantLine(t, checkMove(t, faulty, shop, toAPI), Unknown, "missing-service")
	harmless := strings.Replace(blockOfDB, "{ipBlock: {cidr: 192.0.2.0/24}}", "{podSelector: {}}", 1)
	wantLine(t, checkMove(t, faulty, shop, blockOfDB, harmless), Unknown, "a later policy has the same name")
}

func TestAWorkloadOfAnotherKindIsNotChecked(t *testing.T) {
	t.Parallel()
	const rollout = `{apiVersion: argoproj.io/v1alpha1, kind: Rollout, metadata: {name: api, namespace: shop},
		spec: {template: {metadata: {labels: {app: api}}, spec: {containers: [{name: c}]}}}}`
	ofAPI := strings.Replace(blockOfDB, "app: db", "app: api", 1)
	wantLine(t, checkMove(t, "image: {tag: v1.19.4}", shop, rollout, ofAPI), Unknown, "Rollout shop/api")
}

func TestCiliumWithoutICMPRulesRefusesThePolicy(t *testing.T) {
	t.Parallel()
	pings := cnpFor("web", "ingress: [{icmps: [{fields: [{type: 8}]}]}]")
	wantLine(t, checkMove(t, `{image: {tag: v1.19.4}, extraConfig: {enable-icmp-rules: "false"}}`, shop, pings), Lacks, "closed: ")
}

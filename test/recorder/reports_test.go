//go:build apiserver

package recorder

import (
	"fmt"
	"strings"
	"testing"
)

// report is a public thread about dropped traffic, rebuilt with own objects. Its namespace is $NS, and its pods are in $NET.
type report struct {
	thread string // below github.com
	// objects are added to the pods client (n1, $NET.1) and server (n2, $NET.2).
	objects  []string
	question string
	passes   bool   // in the thread's cluster
	names    string // a text by which the answer points to the thread's cause
}

const (
	toServer  = "--from $NS/client --to $NS/server --port 80"
	toService = "--from $NS/client --to service:$NS/server --port 80"
	toAPI     = "--from $NS/client --to 192.0.2.2 --port 6443"
	fromHost  = "--from $NS/router --to $NS/server --port 80"

	clients     = "{podSelector: {matchLabels: {app: client}}}"
	toKubeDNS   = "{matchLabels: {io.kubernetes.pod.namespace: kube-system, k8s-app: kube-dns}}"
	hostNetwork = "pod $NS/router n1 192.0.2.1 hostNetwork: true"
)

func object(version, kind, spec string) string {
	return fmt.Sprintf("{apiVersion: %s, kind: %s, metadata: {name: p%d, namespace: $NS}, spec: {%s}}", version, kind, len(spec), spec)
}

func np(spec string) string     { return object("networking.k8s.io/v1", "NetworkPolicy", spec) }
func cnp(spec string) string    { return object("cilium.io/v2", "CiliumNetworkPolicy", spec) }
func calico(spec string) string { return object("crd.projectcalico.org/v1", "NetworkPolicy", spec) }
func admits(rule string) string {
	return np("podSelector: {matchLabels: {app: server}}, ingress: [" + rule + "]")
}
func leaves(rule string) string {
	return np("podSelector: {}, policyTypes: [Egress], egress: [" + rule + "]")
}

// service returns a Service with one backend. port is like "80, protocol: TCP".
func service(name, clusterIP, port, target, backend string) string {
	namespace, name, _ := strings.Cut(name, "/")
	return fmt.Sprintf(`{apiVersion: v1, kind: Service, metadata: {name: %[1]s, namespace: %[2]s},
 spec: {clusterIP: %[3]s, ports: [{name: p, targetPort: %[5]s, port: %[4]s}]}}
---
{apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, addressType: IPv4, endpoints: [{addresses: [%[6]s]}],
 metadata: {name: %[1]s, namespace: %[2]s, labels: {kubernetes.io/service-name: %[1]s}}, ports: [{name: p, port: %[5]s%[7]s}]}`,
		name, namespace, clusterIP, port, target, backend, strings.TrimLeft(port, "0123456789"))
}

var server = service("$NS/server", "$VIP", "80", "8080", "$NET.2")

var ciliumReports = []report{
	{"cilium/cilium/issues/9998", []string{admits("{from: [{ipBlock: {cidr: 10.1.0.0/16}}]}")}, toServer, false, "10.1.0.0/16"},
	{"cilium/cilium/issues/33525", []string{leaves("{to: [{ipBlock: {cidr: 192.0.2.2/32}}], ports: [{port: 6443}]}")}, toAPI, false, "node"},
	{"cilium/cilium/issues/46571", []string{leaves("{to: [{ipBlock: {cidr: 192.0.0.0/8}}]}")},
		"--from $NS/client --to 192.0.2.1 --port 4318", false, "node"},
	{"cert-manager/cert-manager/issues/8285", []string{leaves("{to: [{ipBlock: {cidr: 0.0.0.0/0}}]}")}, toAPI, false, "node"},
	{"rwlove/home-ops/pull/11516", []string{server,
		cnp(`endpointSelector: {}, ingress: [{fromEndpoints: [{}], toPorts: [{ports: [{port: "80"}]}]}]`)}, toService, false, "target port 8080"},
	{"cilium/cilium/issues/13308", []string{service("$NS/dns", "$VIP", "53, protocol: UDP", "8053", "$NET.2"),
		cnp(`endpointSelector: {}, egress: [{toEndpoints: [{}], toPorts: [{ports: [{port: "53"}]}]}]`)},
		"--from $NS/client --to service:$NS/dns --port 53/udp", false, "8053"},
	{"cilium/cilium/issues/26010", []string{cnp("endpointSelector: {}, egress: [{toEndpoints: [" + toKubeDNS + "]}]")},
		"--from $NS/client --to 169.254.25.10 --port 53/udp", false, "169.254.25.10"},
	{"cilium/cilium-cli/pull/995", []string{server, "pod $NS/cache n1 $NET.3", leaves("{to: [{podSelector: {matchLabels: {app: server}}}]}"),
		redirect("serviceMatcher: {serviceName: server, namespace: $NS}")}, toService, false, "The local redirect"},
	{"gardener/gardener/pull/9790", []string{admits(""),
		np("podSelector: {matchLabels: {statefulset.kubernetes.io/pod-name: server}}, ingress: [{}]")}, toServer, false, "leaves that label out"},
	{"cilium/cilium/issues/36509", []string{service("$NS/cilium-gateway-gw", "$VIP", "80", "9999", "192.192.192.192"), admits("")},
		"--from $NS/client --to $VIP --port 80", false, "--from reserved:ingress"},
	{"cilium/cilium/issues/18865", []string{cnp(`endpointSelector: {matchLabels: {app: server}},
 ingress: [{fromEndpoints: [{matchLabels: {io.cilium.k8s.namespace.labels.kubernetes.io/metadata.name: shop}}]}]`),
		"pod shop/web n1 $NET.3"}, "--from shop/web --to $NS/server --port 80", false, "before 1.16"},
}

func redirect(frontend string) string {
	return object("cilium.io/v2", "CiliumLocalRedirectPolicy", "redirectFrontend: {"+frontend+`},
 redirectBackend: {localEndpointSelector: {matchLabels: {app: cache}}, toPorts: [{port: "8080", protocol: TCP}]}`)
}

var calicoReports = []report{
	{"projectcalico/calico/issues/8049", []string{server, leaves("{to: [{podSelector: {}}], ports: [{port: 80}]}")},
		toService, false, "target port 8080"},
	{"projectcalico/felix/issues/2836", []string{server, admits("{ports: [{port: 30644}]}")}, toService, false, "30644"},
	{"charmed-kubernetes/bundle/issues/765", []string{hostNetwork, admits("{from: [{namespaceSelector: {}}]}")},
		fromHost, false, "in the host's network"},
	{"projectcalico/felix/issues/1361", []string{hostNetwork, np("podSelector: {}, policyTypes: [Ingress]")},
		"--from $NS/client --to $NS/router --port 80", true, "node:n1"},
	{"rancher/rke2/issues/1227", []string{hostNetwork, admits("{from: [{podSelector: {}}], ports: [{port: 80}]}")},
		fromHost, false, "in the host's network"},
	{"projectcalico/calico/issues/3801", []string{calico("selector: app == 'server', types: [Ingress], ingress: [{action: Log}]")},
		toServer, false, "of crd.projectcalico.org"},
	{"projectcalico/calico/issues/8812", []string{server}, "--from 198.51.100.1 --to $VIP --port 80", true, "routes"},
	{"kubernetes-sigs/kubespray/issues/1012", []string{"pod $NS/other n1 10.2.0.1", server, admits("{from: [{podSelector: {}}]}")},
		"--from $NS/other --to service:$NS/server --port 80", false, "kube-proxy"},
}

var flannelReports = []report{
	{"flannel-io/flannel/issues/2183", []string{"pod shop/web n1 $NET.3", admits("{from: [" + clients + "]}")},
		"--from shop/web --to $NS/server --port 80", true, "No policy is enforced"},
	{"flannel-io/flannel/issues/1293", []string{np("podSelector: {}, policyTypes: [Ingress, Egress]")}, toServer, true, "runs flannel"},
}

// TestPublicReports builds each report before the recorder starts. No answer may be certain and wrong, or offer to undo.
func TestPublicReports(t *testing.T) {
	t.Parallel()
	decided, total := 0, 0
	for _, cni := range []struct {
		reports []report
		objects []string
	}{
		{ciliumReports, []string{daemonSetOf("cilium", "image: cilium/cilium:v1.15.5"), ciliumConfig(`enable-local-redirect-policy: "true"`),
			definition("cilium.io", "v2", "CiliumNetworkPolicy", "ciliumnetworkpolicies"), redirectDefinition}},
		{calicoReports, []string{daemonSet("calico-node"), daemonSetOf("kube-proxy", "image: x, args: [--cluster-cidr=10.1.0.0/16]"),
			definition("crd.projectcalico.org", "v1", "NetworkPolicy", "networkpolicies")}},
		{flannelReports, []string{daemonSet("kube-flannel-ds")}},
	} {
		t.Run(strings.Split(cni.reports[0].thread, "/")[0], func(t *testing.T) {
			c := newCluster(t)
			c.apply(cni.objects...)
			for i, r := range cni.reports {
				c.build(i, r.objects...)
			}
			c.record()
			for i, r := range cni.reports {
				total++
				if r.judge(c, placed(i, r.question)) {
					decided++
				}
			}
		})
	}
	t.Logf("%d of %d are decided", decided, total)
	if decided*4 < total*3 {
		t.Error("less than three quarters are decided")
	}
}

func (r report) judge(c *cluster, question string) (decided bool) {
	answer := c.output(c.Context(), "audit why "+question)
	c.Logf("%s\n%s", r.thread, answer)
	answer = strings.Join(strings.Fields(answer), " ")
	truth := map[bool]string{true: "allowed ", false: "denied "}[r.passes]
	decided = !strings.HasPrefix(answer, "undecided ")
	if decided && !strings.HasPrefix(answer, truth) {
		c.Errorf("%s: the answer is certain and wrong", r.thread)
	}
	if !strings.Contains(answer, r.names) {
		c.Errorf("%s: the answer lacks %q", r.thread, r.names)
	}
	for _, harm := range []string{"Undo:", "kubectl delete", "Cause:", "has gaps"} {
		if strings.Contains(answer, harm) {
			c.Errorf("%s: the answer has %q", r.thread, harm)
		}
	}
	return decided
}

// placed gives a text the namespace and the addresses of a number.
func placed(i int, text string) string {
	return strings.NewReplacer("$NS", fmt.Sprint("r", i), "$NET", fmt.Sprint("10.1.", i), "$VIP", fmt.Sprint("10.96.0.", 100+i)).Replace(text)
}

// build adds a namespace with two pods, and some objects. "pod NAME NODE ADDRESS [SPEC]" is one too.
func (c *cluster) build(i int, objects ...string) {
	c.apply(placed(i, "{apiVersion: v1, kind: Namespace, metadata: {name: $NS}}"))
	for _, text := range append(objects, "pod $NS/client n1 $NET.1", "pod $NS/server n2 $NET.2") {
		text = placed(i, text)
		words := strings.SplitN(text+" ", " ", 5)
		if words[0] != "pod" {
			c.apply(text)
			continue
		}
		_, name, _ := strings.Cut(words[1], "/")
		c.podOn(words[2], words[1], words[3], "statefulset.kubernetes.io/pod-name: "+name, words[4])
	}
}

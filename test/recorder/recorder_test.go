//go:build apiserver

package recorder

import (
	"fmt"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/varve-net/varve/internal/x/timing"
)

const fromAPI = "{podSelector: {matchLabels: {app: api}}}"

func newShop(t *testing.T) *cluster {
	c := newCluster(t)
	c.pod("shop/web", "10.1.0.1", "statefulset.kubernetes.io/pod-name: web-0", "")
	c.pod("shop/db", "10.1.0.2", "", "")
	return c
}

func TestAListingIsAState(t *testing.T) {
	t.Parallel()
	c := newShop(t)
	c.apply(daemonSet("kube-router"), ingress("db", fromAPI))
	c.record()
	c.why("shop/web", "shop/db", "denied at revision", "shop/db was already so when recording began", "last written by argo", "app=api",
		"!Cause", "!varve undo")
	c.Exec(c.ns, "curl", "--fail", "--no-progress-meter", "--noproxy", "*", "http://127.0.0.1:9962/readyz")

	c.recorder.Stop()
	// The log gets the policies before the label. In between, the connection would be allowed.
	c.apply(ingress("db", "{podSelector: {matchExpressions: [{key: tier, operator: DoesNotExist}]}}"), ingress("web", fromAPI))
	c.kubectl("-n", "shop", "label", "pod", "web", "tier=front")
	c.record()
	c.why("shop/web", "shop/db", "denied at revision", "from a listing after a gap", "!Cause", "!varve undo")
	c.why("shop/db", "shop/web", "denied since", "found that late, in a listing", "!Cause", "!varve undo")

	c.kubectl("-n", "shop", "delete", "networkpolicy", "web")
	c.why("shop/db", "shop/web", "allowed since")
	c.Must(c.recorder.Cmd.Process.Signal(syscall.SIGSTOP))
	c.apply(ingress("web", fromAPI))
	during := time.Now().UTC().Format(time.RFC3339Nano)
	timing.Sleep(t.Context(), 3*time.Second)
	c.kubectl("-n", "shop", "delete", "networkpolicy", "web")
	c.Must(c.recorder.Cmd.Process.Signal(syscall.SIGCONT))
	c.says("audit why --from shop/db --to shop/web --port 80 --at "+during, "undecided", "may have missed changes")
	c.apply(ingress("web", fromAPI))
	c.why("shop/db", "shop/web", "denied since", "Cause: ", "varve undo")
}

func TestEachCNIJudgesInItsWay(t *testing.T) {
	t.Parallel()
	c := newShop(t)
	c.pod("shop/router", "192.0.2.2", "", "hostNetwork: true")
	c.apply(ingress("db", "{ipBlock: {cidr: 0.0.0.0/0}}"), ingress("web", "{podSelector: {matchLabels: {app: router}}}"))
	c.record()
	c.says("status", notEnforcedOn+"n2")
	c.why("shop/web", "shop/db", "undecided", "no DaemonSet of a known policy engine")
	c.why("shop/router", "shop/db", "allowed", "node:n2")

	c.apply(daemonSet("kube-router"))
	c.why("shop/web", "shop/db", "undecided", "CNIs differ")

	c.kubectl("-n", "kube-system", "delete", "daemonset", "kube-router")
	c.apply(daemonSet("calico-node"))
	c.says("status -o wide", "Calico (DaemonSet kube-system/calico-node)")
	c.why("shop/web", "shop/db", "allowed ", "!undecided")
	c.why("node:n1", "shop/db", "allowed ", "!undecided")

	c.apply(definition("crd.projectcalico.org", "v1", "NetworkPolicy", "networkpolicies"))
	calico := func(selector string) string {
		return `{apiVersion: crd.projectcalico.org/v1, kind: NetworkPolicy, metadata: {name: own, namespace: shop}, spec: {selector: "` +
			selector + `"}}`
	}
	c.apply(calico("app == 'cache' || has(gpu)"))
	c.says("status -o wide", "NetworkPolicy shop/own")
	c.why("shop/web", "shop/db", "allowed ", "!undecided")
	c.apply(calico("app == 'db'"))
	c.why("shop/web", "shop/db", "undecided", "argo", "changed NetworkPolicy shop/own", "+ selector: app == 'db'",
		"own policies, it is allowed")
	c.kubectl("-n", "shop", "delete", "networkpolicies.crd.projectcalico.org", "own")
	c.why("shop/web", "shop/db", "allowed ", "!undecided")

	c.kubectl("-n", "kube-system", "delete", "daemonset", "calico-node")
	c.apply(daemonSet("kube-flannel-ds"))
	c.why("shop/db", "shop/web", "allowed ", "No policy is enforced: the cluster runs flannel")
}

func TestCiliumsSettingsCount(t *testing.T) {
	t.Parallel()
	c := newShop(t)
	c.apply(daemonSetOf("cilium", "image: 'cilium:v1.19.5'"), definition("cilium.io", "v2", "CiliumNode", "ciliumnodes"),
		ciliumConfig("policy-cidr-match-mode: nodes"),
		ingress("db", "{podSelector: {matchLabels: {statefulset.kubernetes.io/pod-name: web-0}}}, {ipBlock: {cidr: 0.0.0.0/0}}"))
	c.apply(`{apiVersion: cilium.io/v2, kind: CiliumNode, metadata: {name: n2}, spec: {addresses: [{type: CiliumInternalIP, ip: 10.1.0.99}]}}`)
	c.apply(ingress("web", fromAPI))
	c.record()
	c.why("shop/web", "shop/db", "denied ", "Cilium leaves that label out", "!undecided")
	c.why("node:n1", "shop/db", "allowed ", "!undecided")
	c.why("10.1.0.99", "shop/web", "allowed ", "!undecided")
	c.why("10.1.0.98", "shop/web", "denied ", "!undecided")
	c.why("shop/web", "203.0.113.1", "allowed ")

	c.apply(daemonSetOf("cilium", "image: 'cilium:v1.19.4'"))
	c.why("shop/web", "shop/db", "undecided", "ingress-ip-block")

	c.kubectl("-n", "kube-system", "patch", "configmap", "cilium-config", "-p", `{"data": {"enable-policy": "always"}}`)
	c.says("status -o wide", "enable-policy=always")
	c.why("shop/web", "203.0.113.1", "denied ", "!undecided")
}

func TestALocalRedirectIsFollowed(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	c.apply(daemonSet("cilium"), ciliumConfig(`enable-local-redirect-policy: "true"`), redirectDefinition)
	c.build(0, server, "pod $NS/cache n1 $NET.3", leaves("{to: [{podSelector: {matchLabels: {app: server}}}]}"))
	c.record()
	c.why("r0/client", "service:r0/server", "allowed ", "!undecided")
	c.apply(placed(0, redirect("serviceMatcher: {serviceName: server, namespace: $NS}")))
	c.why("r0/client", "service:r0/server", "denied since", "sends it to r0/cache", "argo", "CiliumLocalRedirectPolicy/r0", "!Undo",
		"!already so")
	c.why("r0/server", "service:r0/server", "undecided") // its node has no such pod
	c.kubectl("-n", "r0", "delete", "ciliumlocalredirectpolicies", "--all")
	c.why("r0/client", "service:r0/server", "allowed since")

	c.apply(placed(0, redirect(`addressMatcher: {ip: 169.254.169.1, toPorts: [{port: "80", protocol: TCP}]}`)))
	c.apply(placed(0, leaves("{to: [{podSelector: {matchLabels: {app: cache}}}], ports: [{port: 8080}]}")))
	c.why("r0/client", "169.254.169.1", "allowed since", "sends it to r0/cache")
	c.kubectl("-n", "kube-system", "patch", "configmap", "cilium-config", "-p", `{"data": {"enable-local-redirect-policy": "false"}}`)
	c.why("r0/client", "169.254.169.1", "denied ", "!undecided")
}

func TestADNSCacheMayDecide(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	cache := daemonSetOf("node-local-dns", "image: x, args: [-localip, 169.254.20.10]")
	cache = strings.Replace(cache, "containers", "hostNetwork: true, containers", 1)
	c.apply(daemonSet("calico-node"), cache, service("kube-system/kube-dns", "10.96.0.10", "53, protocol: UDP", "53", "10.1.0.2"))
	c.build(0, server)
	c.record()
	c.why("r0/client", "server.r0.svc.cluster.local", "allowed ", "!undecided")
	c.apply(placed(0, leaves("{to: [{podSelector: {}}]}")))
	c.why("r0/client", "server.r0.svc.cluster.local", "undecided", "169.254.20.10")
}

func TestAnUnreadPolicyIsADoubt(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	c.apply(daemonSet("cilium"), definition("cilium.io", "v2", "CiliumNetworkPolicy", "ciliumnetworkpolicies"))
	c.build(0, cnp("endpointSelector: {}, ingress: [{fromTheFuture: [{}]}]"))
	c.record()
	c.why("r0/client", "r0/server", "undecided", "CiliumNetworkPolicy r0/")
}

func TestARecorderListsOutages(t *testing.T) {
	t.Parallel()
	c := newShop(t)
	c.Patience = 20 * time.Second
	c.apply(daemonSet("cilium"), ciliumConfig(""))
	file, err := os.Create(c.path("flows"))
	c.Must(err)
	defer file.Close()
	c.record()
	c.says("audit outages", "No outage is known", "INCOMPLETE")
	connect := func(port int, verdict string) {
		_, err := fmt.Fprintf(file, `{"flow": {"time": %q, "node_name": "n2", "Type": "L3_L4", "traffic_direction": "INGRESS", `+
			`"IP": {"source": "10.1.0.1", "destination": "10.1.0.2", "ipVersion": "IPv4"}, "is_reply": false, `+
			`"source": {"namespace": "shop", "pod_name": "web"}, "destination": {"namespace": "shop", "pod_name": "db"}, `+
			`"l4": {"TCP": {"source_port": %d, "destination_port": 80, "flags": {"SYN": true}}}, %s}}`+"\n",
			time.Now().UTC().Format(time.RFC3339Nano), port, verdict)
		c.Must(err)
	}
	connect(40001, `"verdict": "FORWARDED"`)
	c.apply(ingress("db", fromAPI))
	c.why("shop/web", "shop/db", "denied since")
	connect(40002, `"verdict": "DROPPED", "drop_reason_desc": "POLICY_DENIED"`)
	c.recorder.Stop()
	c.record("--hubble-file", file.Name())
	c.says("audit outages", "broken since", "shop/web -> shop/db:80", "argo", "policy shop/db", "1 outage")
}

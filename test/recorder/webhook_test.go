//go:build apiserver

package recorder

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"
)

const cutsWeb = "Warning: this would cut shop/web -> shop/db:80, last used "

// hooked is a cluster with the recorder's chart. The recorder has only the chart's role, and the address of the webhook's Service.
type hooked struct {
	*cluster
	flags []string
	url   string // of the webhook for a user who sees everything
}

func newHooked(t *testing.T) *hooked {
	c := &hooked{cluster: newShop(t)}
	c.apply(`{apiVersion: v1, kind: Namespace, metadata: {name: billing, labels: {team: pay}}}`, daemonSet("cilium"), ciliumConfig(""))
	c.pod("billing/invoices", "10.1.0.3", "", "")
	c.kubectl("-n", "shop", "patch", "pod", "db", "--subresource=status", "-p",
		`{"status": {"conditions": [{"type": "Ready", "status": "True"}]}}`)
	c.helm("install")
	var secret struct{ Data map[string][]byte }
	c.Must(json.Unmarshal([]byte(c.run("", "get", "secret", "rec-webhook", "-o", "json")), &secret), os.Mkdir(c.path("secret"), 0o700))
	for name, text := range secret.Data {
		c.Must(os.WriteFile(filepath.Join(c.path("secret"), name), text, 0o600))
	}
	address := c.run("", "get", "service", "rec-webhook", "-o", "jsonpath={.spec.clusterIP}")
	c.IPBatch(c.ns, "address add "+address+"/32 dev lo")
	c.url = fmt.Sprintf("https://%s/%s/cluster", address, secret.Data["token"])
	own := fmt.Sprintf(`{clusters: [{name: c, cluster: {server: %q, certificate-authority: %q}}], users: [{name: u, user: {token: %q}}],
 contexts: [{name: prod, context: {cluster: c, user: u}}]}`, c.api.URL(), c.api.Certificate(), c.run("", "create", "token", "rec"))
	c.flags = []string{"--kubeconfig", c.File("own", own), "--webhook-address", address + ":443", "--webhook-secret-dir", c.path("secret")}
	return c
}

func (c *hooked) helm(verb string) {
	c.Exec(c.ns, "env", "NO_PROXY=*", "helm", verb, "rec", "../../deploy/helm/varve-recorder", "--set=image.repository=x,webhook.enabled=true",
		"--kubeconfig", c.path("kubeconfig"), "--kube-context=prod")
}

// say returns what kubectl prints, also its warnings.
func (c *hooked) say(ctx context.Context, input string, args ...string) (string, error) {
	args = append([]string{"--kubeconfig", c.path("kubeconfig"), "--context=prod", "--cache-dir", c.path("cache")}, args...)
	call := c.ns.Command(ctx, c.program("kubectl"), args...)
	call.Stdin = strings.NewReader(input)
	out, err := call.CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("kubectl %q: %w: %s", args, err, out)
	}
	return strings.TrimSpace(string(out)), nil
}

func (c *hooked) run(input string, args ...string) string {
	c.Helper()
	out, err := c.say(c.Context(), input, args...)
	c.Must(err)
	return out
}

// warns waits until a dry run prints all texts, and none of those after a "!". The recorder gets earlier changes a moment later.
func (c *hooked) warns(input, command string, texts ...string) {
	c.Helper()
	c.Eventually(command, func(ctx context.Context) error {
		out, err := c.say(ctx, input, append(strings.Fields(command), "--dry-run=server")...)
		for _, text := range texts {
			text, unwanted := strings.CutPrefix(text, "!")
			if err == nil && strings.Contains(out, text) == unwanted {
				err = fmt.Errorf("having %q should be %t:\n%s", text, !unwanted, out)
			}
		}
		return err
	})
}

// recordFlows starts the recorder, which then has a connection to shop/db from each other pod, and from some outside clients.
func (c *hooked) recordFlows(outside int) {
	c.record(c.flags...)
	var flows strings.Builder
	clients := [][3]string{{"shop", "web", "10.1.0.1"}, {"billing", "invoices", "10.1.0.3"}}
	for i := range outside {
		clients = append(clients, [3]string{"", "", fmt.Sprintf("100.%d.%d.%d", 64+i>>16, byte(i>>8), byte(i))})
	}
	for _, client := range clients {
		fmt.Fprintf(&flows, `{"flow": {"time": %q, "node_name": "n2", "Type": "L3_L4", "traffic_direction": "INGRESS", `+
			`"IP": {"source": %q, "destination": "10.1.0.2", "ipVersion": "IPv4"}, "is_reply": false, "verdict": "FORWARDED", `+
			`"source": {"namespace": %q, "pod_name": %q}, "destination": {"namespace": "shop", "pod_name": "db"}, `+
			`"l4": {"TCP": {"source_port": 40001, "destination_port": 80, "flags": {"SYN": true}}}}}`+"\n",
			time.Now().UTC().Format(time.RFC3339Nano), client[2], client[0], client[1])
	}
	c.recorder.Stop()
	c.record(append([]string{"--hubble-file", c.File("flows", flows.String())}, c.flags...)...)
	c.says("status -o wide", "!are not read yet")
}

// grant lets a user write everything in shop.
func (c *hooked) grant(user string) {
	c.apply(`{apiVersion: rbac.authorization.k8s.io/v1, kind: Role, metadata: {name: write, namespace: shop},
 rules: [{verbs: ["*"], apiGroups: ["", apps, networking.k8s.io], resources: ["*"]}]}`)
	c.kubectl("-n", "shop", "create", "rolebinding", user, "--role=write", "--user="+user)
}

const dbSlice = `{apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, addressType: IPv4,
 metadata: {name: db, namespace: shop, labels: {kubernetes.io/service-name: db}},
 endpoints: [{addresses: [10.1.0.2]}], ports: [{name: p, port: 80}]}`

func dbService(selector, port, target string) string {
	return fmt.Sprintf(`{apiVersion: v1, kind: Service, metadata: {name: db, namespace: shop},
 spec: {selector: {app: %s}, ports: [{name: p, port: %s, targetPort: %s}]}}`, selector, port, target)
}

func TestAWriteGetsAWarning(t *testing.T) {
	t.Parallel()
	c := newHooked(t)
	const apply, checked = "apply --validate=false -f-", "!has not checked"
	const both = "{podSelector: {}}, {namespaceSelector: {matchLabels: {team: pay}}}"
	c.apply(ingress("db", both), dbService("db", "5432", "80"), dbSlice,
		strings.Replace(definition("cilium.io", "v2", "CiliumClusterwideNetworkPolicy", "ciliumclusterwidenetworkpolicies"),
			"Namespaced", "Cluster", 1))
	c.recordFlows(0)

	// Policies.
	c.warns(ingress("db", fromAPI), apply, cutsWeb, "would cut billing/invoices -> shop/db:80")
	c.warns(ingress("db", both+", "+fromAPI), apply, checked, "! cut ")
	c.warns("", "-n shop delete networkpolicy db", checked, "! cut ")
	c.warns(`{apiVersion: cilium.io/v2, kind: CiliumClusterwideNetworkPolicy, metadata: {name: quiet},
 spec: {endpointSelector: {matchLabels: {app: web}}, egressDeny: [{toEntities: [all]}]}}`, apply, cutsWeb, "!billing")
	c.warns(ingress("db", "{podSelector: {matchLabels: {statefulset.kubernetes.io/pod-name: web-0}}}"), apply,
		"does not know yet which pods have the label statefulset.kubernetes.io/pod-name", "!would cut")
	c.apply(strings.Replace(ingress("db", fromAPI), "name: db", "name: api", 1))
	c.warns("", "-n shop delete networkpolicy db", cutsWeb)
	c.kubectl("-n", "shop", "delete", "networkpolicy", "api")

	// Services.
	const cutsService = "would cut shop/web -> service shop/db:5432"
	c.warns(dbService("typo", "5432", "80"), apply, cutsService)
	c.warns(dbService("db", "5433", "80"), apply, cutsService)
	c.warns(dbService("db", "5432", "81"), apply, "may cut shop/web -> service shop/db:5432")
	c.warns("", "-n shop delete service db", cutsService)
	c.warns(dbService("db, statefulset.kubernetes.io/pod-name: db-0", "5432", "80"), apply, cutsService)
	c.kubectl("-n", "shop", "label", "pod", "db", "statefulset.kubernetes.io/pod-name=db-0")
	c.warns(dbService("db, statefulset.kubernetes.io/pod-name: db-0", "5432", "80"), apply, checked, "! cut ")

	// Namespaces.
	c.warns("", "label namespace billing team-", "would cut billing/invoices -> shop/db:80", "!shop/web")
	c.warns("", "label namespace billing floor=2", checked, "! cut ")
	c.warns("", "delete namespace shop", "would cut billing/invoices -> shop/db:80", "!shop/web")

	// Users with fewer rights.
	c.grant("anna")
	c.warns(ingress("db", fromAPI), apply+" --as=anna", "you may not see the connections", "!shop/web", "!billing")
	c.kubectl("-n", "shop", "create", "rolebinding", "anna-view", "--clusterrole=varve-view", "--user=anna")
	c.warns(ingress("db", fromAPI), apply+" --as=anna", cutsWeb, "cut (outside your namespaces) -> shop/db:80", "!billing", "!invoices")
	c.warns("", "delete namespace shop --as=anna", "cut (outside your namespaces) -> shop/db:80", "!billing")
	c.kubectl("create", "clusterrolebinding", "anna-view", "--clusterrole=varve-view", "--user=anna")
	c.warns(ingress("db", fromAPI), apply+" --as=anna", "would cut billing/invoices -> shop/db:80")

	// The certificate outlasts an upgrade, and a real write is stored with a warning.
	c.helm("upgrade")
	c.why("shop/web", "shop/db", "allowed")
	out := c.run(ingress("db", fromAPI), strings.Fields(apply)...)
	if !strings.Contains(out, cutsWeb) {
		t.Errorf("a real write gets no warning:\n%s", out)
	}
	t.Log(out)
	c.why("shop/web", "shop/db", "denied since")
	c.says("status -o wide", "reviewed writes: ", "!was not called")

	// Without the certificate that it expects, the API server stores a write all the same. The status tells.
	c.kubectl("patch", "validatingwebhookconfiguration", "rec.default", "--type=json", "-p",
		`[{"op": "remove", "path": "/webhooks/0/clientConfig/caBundle"}]`)
	c.warns("", "-n shop delete service db", "!Warning")
	c.apply(ingress("web", fromAPI))
	c.says("status -o wide", "the webhook was not called for", "shop/web")
}

// However many flows there are, the answer comes in time, and never keeps silent. The log has the times.
func TestTheWebhookAnswersInTime(t *testing.T) {
	t.Parallel()
	c := newHooked(t)
	review := c.File("review", `{"apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview", "request": {"uid": "1", "dryRun": true,
 "resource": {"group": "networking.k8s.io", "resource": "networkpolicies"}, "object": {"apiVersion": "networking.k8s.io/v1",
 "kind": "NetworkPolicy", "metadata": {"name": "db", "namespace": "shop", "uid": "2"}, "spec": {"podSelector": {}}}}}`)
	for _, outside := range []int{0, 10_000, 100_000} {
		c.recordFlows(outside)
		var times []time.Duration
		complete := 0
		for range 11 {
			out := c.Exec(c.ns, "curl", "-sSk", "--noproxy", "*", "--json", "@"+review, "-w", "%{time_total}s", c.url)
			answer, total, _ := strings.Cut(out, "\n")
			took, err := time.ParseDuration(strings.TrimSpace(total))
			c.Must(err)
			times = append(times, took)
			switch {
			case strings.Contains(answer, "took too long"):
			case strings.Contains(answer, "would cut shop/web"):
				complete++
			default:
				t.Errorf("the answer has no warning: %s", answer)
			}
		}
		slices.Sort(times)
		t.Logf("%d flows: median %s, longest %s; %d of %d answers cover the day", outside+2, times[5], times[10], complete, len(times))
		if times[5] >= time.Second {
			t.Errorf("with %d flows, an answer takes %s", outside+2, times[5])
		}
		c.recorder.Stop()
		c.Must(os.RemoveAll(c.path("state")))
	}
}

func TestTheWebhookNamesAuthors(t *testing.T) {
	t.Parallel()
	c := newHooked(t)
	c.grant("anna")
	c.grant("bob")
	c.apply(ingress("db", "{podSelector: {matchLabels: {access: db}}}"), ingress("web", fromAPI), dbService("db", "80", "80"),
		`{apiVersion: apps/v1, kind: Deployment, metadata: {name: cart, namespace: shop}, spec: {selector: {matchLabels: {app: cart}},
 template: {metadata: {labels: {app: cart, access: db}}, spec: {containers: [{name: c, image: x}]}}}}`)
	c.record(c.flags...)
	c.warns("", "-n shop delete networkpolicy web --as=anna", "you may not see")
	actorOf := func(stream, kind, actor string) {
		t.Helper()
		c.says("log read -o json --stream "+stream+" --kind "+kind, `"`+actor+`"`)
	}

	// Anna's was a dry run.
	c.kubectl("-n", "shop", "delete", "networkpolicy", "web", "--as=bob")
	actorOf("policy/np/shop/web", "policy-deleted", "kubernetes/user:bob")

	// Another user removes the finalizer.
	c.kubectl("-n", "shop", "patch", "service", "db", "-p", `{"metadata": {"finalizers": ["example.com/wait"]}}`)
	c.kubectl("-n", "shop", "delete", "service", "db", "--as=anna", "--wait=false")
	c.kubectl("-n", "shop", "delete", "service", "db", "--as=bob", "--wait=false")
	c.kubectl("-n", "shop", "patch", "service", "db", "--type=merge", "-p", `{"metadata": {"finalizers": null}}`)
	actorOf("service/shop/db", "service-deleted", "kubernetes/user:anna")

	// The test makes the pods that the controllers would make.
	podOf := func(hash, access string) {
		c.apply(fmt.Sprintf(`{apiVersion: v1, kind: Pod, metadata: {name: cart-%[1]s-x7k2p, namespace: shop,
 labels: {app: cart, access: %[2]s, pod-template-hash: %[1]s},
 ownerReferences: [{apiVersion: apps/v1, kind: ReplicaSet, name: cart-%[1]s, uid: u, controller: true}]},
 spec: {nodeName: n2, containers: [{name: c, image: x}]}}`, hash, access))
	}
	const relabel = `{"spec": {"template": {"metadata": {"labels": {"access": "cache"}}}}}`
	c.kubectl("-n", "shop", "patch", "deployment", "cart", "--as=anna", "--dry-run=server", "-p", relabel)
	c.kubectl("-n", "shop", "patch", "deployment", "cart", "--as=bob", "-p", relabel)
	podOf("b5d8f7c9b4", "db")
	podOf("c6f9d8b7c5", "cache")
	actorOf("endpoint/shop/cart-b5d8f7c9b4-x7k2p", "workload-set", "kubernetes")
	actorOf("endpoint/shop/cart-c6f9d8b7c5-x7k2p", "workload-set", "kubernetes/user:bob")

	// Another webhook refuses Anna, after varve's has seen her.
	c.apply(`{apiVersion: admissionregistration.k8s.io/v1, kind: ValidatingWebhookConfiguration, metadata: {name: no-anna},
 webhooks: [{name: no.example.com, admissionReviewVersions: [v1], sideEffects: None, clientConfig: {url: "https://127.0.0.1:1"},
  matchConditions: [{name: anna, expression: "request.userInfo.username == 'anna'"}],
  rules: [{apiGroups: [networking.k8s.io], apiVersions: [v1], operations: [DELETE], resources: [networkpolicies]}]}]}`)
	refused := func(ctx context.Context, flags ...string) error {
		out, err := c.say(ctx, "", append([]string{"-n", "shop", "delete", "networkpolicy", "db", "--as=anna"}, flags...)...)
		if err == nil {
			return fmt.Errorf("the deletion is not refused: %s", out)
		}
		return nil
	}
	c.Eventually("a refusal", func(ctx context.Context) error { return refused(ctx, "--dry-run=server") })
	c.Must(refused(t.Context()))
	c.kubectl("-n", "shop", "delete", "networkpolicy", "db", "--as=bob")
	actorOf("policy/np/shop/db", "policy-deleted", "kubernetes/unknown")
}

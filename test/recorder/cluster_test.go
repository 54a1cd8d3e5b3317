//go:build apiserver

package recorder

import (
	"context"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/varve-net/varve/internal/testkit/testbin"
	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/internal/testkit/testkube"
	"github.com/varve-net/varve/internal/testkit/testns"
)

var varveBinary string

func TestMain(m *testing.M) { os.Exit(testbin.Main(m, &varveBinary)) }

// cluster is an API server without kubelets, in a network namespace of its own.
type cluster struct {
	testcluster.Test
	ns       *testns.NS
	api      testkube.ControlPlane
	recorder *testbin.Process
}

func newCluster(t *testing.T) *cluster {
	c := &cluster{Test: testcluster.Test{TB: t}}
	c.ns = c.NewHost("t-recorder")
	c.IPBatch(c.ns, "link set lo up", "address add 192.0.2.100/32 dev lo")
	c.api = testkube.ControlPlane{Dir: t.TempDir(), Address: netip.MustParseAddrPort("192.0.2.100:6443"), EtcdPort: 2379, EtcdPeerPort: 2380}
	c.Must(c.api.WriteFiles())
	c.start(c.program("etcd"), c.api.EtcdArgs()...)
	c.start(c.program("kube-apiserver"), append(c.api.APIServerArgs(), "--advertise-address=192.0.2.100")...)
	c.setToken(testkube.Token)
	c.Eventually("the API server", func(ctx context.Context) error { return c.try(ctx, "", "get", "namespace", "kube-system") })
	c.apply(`{apiVersion: v1, kind: Namespace, metadata: {name: shop}}`)
	for n := 1; n <= 2; n++ {
		c.apply(fmt.Sprintf(`{apiVersion: v1, kind: Node, metadata: {name: n%d, labels: {n: x}},
 status: {addresses: [{type: InternalIP, address: 192.0.2.%[1]d}]}}`, n))
	}
	return c
}

func (c *cluster) path(name string) string { return filepath.Join(c.api.Dir, name) }

func (c *cluster) setToken(token string) {
	config := fmt.Sprintf(`{clusters: [{name: c, cluster: {server: %q, certificate-authority: %q}}], users: [{name: u, user: {token: %q}}],
 contexts: [{name: prod, context: {cluster: c, user: u}}]}`, c.api.URL(), c.api.Certificate(), token)
	c.Must(os.WriteFile(c.path("kubeconfig"), []byte(config), 0o600))
}

func (c *cluster) program(name string) string {
	path, err := testkube.Program(name)
	c.Must(err)
	return path
}

func (c *cluster) start(program string, args ...string) *testbin.Process {
	process, err := testbin.Start(c.ns, program, args...)
	c.Must(err)
	c.Cleanup(func() {
		process.Kill()
		if c.Failed() && program == varveBinary {
			c.Log(process.Log())
		}
	})
	return process
}

func (c *cluster) try(ctx context.Context, input string, args ...string) error {
	args = append([]string{"--kubeconfig", c.path("kubeconfig"), "--context=prod", "--cache-dir", c.path("cache")}, args...)
	call := c.ns.Command(ctx, c.program("kubectl"), args...)
	call.Stdin = strings.NewReader(input)
	if out, err := call.CombinedOutput(); err != nil {
		return fmt.Errorf("kubectl %q: %w: %s", args, err, out)
	}
	return nil
}

func (c *cluster) kubectl(args ...string) { c.Must(c.try(c.Context(), "", args...)) }

// apply waits for the definitions of its objects.
func (c *cluster) apply(objects ...string) {
	c.Eventually("kubectl apply", func(ctx context.Context) error {
		return c.try(ctx, "---\n"+strings.Join(objects, "\n---\n"), "apply", "--validate=false", "--field-manager=argo", "-f-")
	})
}

// pod adds NAMESPACE/NAME on the second node.
func (c *cluster) pod(name, address, labels, spec string) { c.podOn("n2", name, address, labels, spec) }

func (c *cluster) podOn(node, name, address, labels, spec string) {
	namespace, name, _ := strings.Cut(name, "/")
	c.apply(fmt.Sprintf(`{apiVersion: v1, kind: Pod, metadata: {name: %s, namespace: %s, labels: {app: %[1]s, %[3]s}},
 spec: {nodeName: %s, containers: [{name: c, image: x}], %s}}`, name, namespace, labels, node, spec))
	status := fmt.Sprintf(`{"status": {"podIP": %q, "podIPs": [{"ip": %[1]q}]}}`, address)
	c.kubectl("-n", namespace, "patch", "pod", name, "--subresource=status", "--type=merge", "-p", status)
}

func definition(group, version, kind, plural string) string {
	return fmt.Sprintf(`{apiVersion: apiextensions.k8s.io/v1, kind: CustomResourceDefinition, metadata: {name: %[4]s.%[1]s},
 spec: {group: %[1]s, scope: %[5]s, names: {kind: %[3]s, plural: %[4]s}, versions: [{name: %[2]s, served: true, storage: true,
  schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}}]}}`,
		group, version, kind, plural, map[bool]string{true: "Cluster", false: "Namespaced"}[kind == "CiliumNode"])
}

var redirectDefinition = definition("cilium.io", "v2", "CiliumLocalRedirectPolicy", "ciliumlocalredirectpolicies")

func ciliumConfig(settings string) string {
	return "{apiVersion: v1, kind: ConfigMap, metadata: {name: cilium-config, namespace: kube-system}, data: {" + settings + "}}"
}

func daemonSet(name string) string { return daemonSetOf(name, "image: x") }

// daemonSetOf returns a DaemonSet, and its pod on each node.
func daemonSetOf(name, container string) string {
	all := fmt.Sprintf(`{apiVersion: apps/v1, kind: DaemonSet, metadata: {name: %s, namespace: kube-system},
 spec: {selector: {matchLabels: {a: b}}, template: {metadata: {labels: {a: b}}, spec: {containers: [{name: c, %s}]}}}}`, name, container)
	for _, node := range []string{"n1", "n2"} {
		all += fmt.Sprintf(`
---
{apiVersion: v1, kind: Pod, metadata: {name: %s-%s, namespace: kube-system},
 spec: {nodeName: %[2]s, hostNetwork: true, containers: [{name: c, image: x}]}}`, name, node)
	}
	return all
}

// ingress returns a NetworkPolicy that admits a peer to a pod of shop.
func ingress(pod, peer string) string {
	return fmt.Sprintf(`{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: %s, namespace: shop},
 spec: {podSelector: {matchLabels: {app: %[1]s}}, ingress: [{from: [%s]}]}}`, pod, peer)
}

func (c *cluster) record(flags ...string) {
	args := []string{
		"recorder", "--kubeconfig", c.path("kubeconfig"), "--context=prod", "--state-dir", c.path("state"),
		"--socket", c.path("socket"), "--prometheus-serve-addr=127.0.0.1:9962",
	}
	c.recorder = c.start(varveBinary, append(args, flags...)...)
	c.says("status -o wide", "log has all changes", "(context prod)")
}

func (c *cluster) output(ctx context.Context, command string) string {
	args := append(strings.Fields(command), "--socket", c.path("socket"))
	out, _ := c.ns.Command(ctx, varveBinary, args...).CombinedOutput() // a denial has an exit code
	return string(out)
}

// says waits until a command prints all texts, and none of those after a "!".
func (c *cluster) says(command string, texts ...string) {
	c.Helper()
	c.Eventually(command, func(ctx context.Context) error {
		out := c.output(ctx, command)
		output := strings.Join(strings.Fields(out), " ")
		for _, text := range texts {
			text, unwanted := strings.CutPrefix(text, "!")
			if strings.Contains(output, text) == unwanted {
				return fmt.Errorf("having %q should be %t:\n%s", text, !unwanted, out)
			}
		}
		return nil
	})
}

// why asks about a connection to port 80, and waits for the texts.
func (c *cluster) why(from, to string, texts ...string) {
	c.Helper()
	c.says(fmt.Sprintf("audit why --from %s --to %s --port 80", from, to), texts...)
}

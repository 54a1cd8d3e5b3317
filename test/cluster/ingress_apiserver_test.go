//go:build apiserver

package cluster

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/internal/testkit/testkube"
	"github.com/varve-net/varve/internal/testkit/testns"
	"github.com/varve-net/varve/internal/x/netns"
)

// The manifests and flags of docs/load-balancing/ingress.md work with Traefik, and do what the page says.
func TestIngressController(t *testing.T) {
	t.Parallel()
	program, err := exec.LookPath("traefik")
	if err != nil {
		t.Fatal(err, "; make test installs it")
	}
	k := newKubeCluster(t)
	page, err := os.ReadFile("../../docs/load-balancing/ingress.md")
	k.Must(err)
	blocks := func(kind string) (texts []string) {
		for _, m := range regexp.MustCompile("(?s)```"+kind+"\n(.*?)```").FindAllStringSubmatch(string(page), -1) {
			texts = append(texts, m[1])
		}
		return texts
	}
	k.kubectl("apply", "--server-side", "-f", filepath.Join(filepath.Dir(program), "../gateway-api"))
	n1, n2 := k.machine("n1"), k.machine("n2")
	for _, m := range []*testcluster.Machine{n1, n2} {
		k.register(m, fmt.Sprintf(`{"node-role.kubernetes.io/control-plane": "", "name": %q}`, m.Name))
		k.Start(m, append([]string{"--enable-l2-announcements"}, podFlags...)...)
	}
	client := k.AddMachine("client")
	traefik, traefikAddr := k.runBackend(n1, "traefik", "traefik", 8000)
	web, webAddr := k.runBackend(n2, "shop", "web", 8080)
	k.showPeers(web)
	const announce = `{apiVersion: cilium.io/v2alpha1, kind: CiliumL2AnnouncementPolicy, ` +
		`metadata: {name: lan}, spec: {loadBalancerIPs: true, nodeSelector: {%s}}}`
	k.applyToKubernetes(append(blocks("yaml"), fmt.Sprintf(announce, ""),
		`{apiVersion: cilium.io/v2, kind: CiliumLoadBalancerIPPool, metadata: {name: lan}, spec: {blocks: [{cidr: 192.0.2.96/28}]}}`,
		`{apiVersion: v1, kind: Service, metadata: {name: web, namespace: shop}, spec: {ports: [{name: web, port: 80, targetPort: 8080}]}}`)...)

	flags := append(strings.Fields(blocks("flags")[0]), "--global.checknewversion=false", "--global.sendanonymoususage=false")
	for _, provider := range []string{"--providers.kubernetesingress", "--providers.kubernetesgateway"} {
		flags = append(flags, provider+".endpoint="+k.plane.URL(),
			provider+".token="+testkube.Token, provider+".certauthfilepath="+k.plane.Certificate())
	}
	p, err := netns.StartWithEnv(traefik, []string{"NO_PROXY=*", "KUBECONFIG=", "KUBERNETES_SERVICE_HOST="}, program, flags...)
	k.Must(err)
	t.Cleanup(func() {
		if p.Kill(); t.Failed() {
			t.Logf("Traefik:\n%s", p.Log())
		}
	})

	get := func(ctx context.Context, host string) (string, error) {
		return client.NS.Output(ctx, "curl", "-sS", "--fail", "--noproxy", "*", "-m", "2", "-H", "Host: "+host, "http://192.0.2.100/")
	}
	forwards := func(from netip.Addr) {
		t.Helper()
		for _, host := range []string{"ingress.example", "gateway.example"} {
			k.Eventually(fmt.Sprint(host, " is asked by ", from), func(ctx context.Context) error {
				if got, err := get(ctx, host); err != nil || got != fmt.Sprint(traefikAddr, " for ", from) {
					return errors.Join(err, errors.New(got))
				}
				return nil
			})
		}
	}
	forwards(client.Addr)
	k.Eventually("the VIP in each status", func(context.Context) error {
		if got := k.kubectl("get", "-n", "shop", "ingress,gateway"); strings.Count(got, "192.0.2.100") != 2 {
			return errors.New(got)
		}
		return nil
	})
	other, _ := k.runBackend(n2, "other", "other", 8080)
	if conn, err := dialBriefly(t.Context(), other, netip.AddrPortFrom(webAddr, 8080)); err == nil {
		t.Error("another pod reaches the application", conn.Close())
	}

	policies := blocks("yaml")[2]
	k.applyToKubernetes(strings.Replace(policies, "fromEntities: [world]", "fromCIDR: [198.51.100.0/24]", 1))
	k.Eventually("a client that is refused", func(ctx context.Context) error {
		if _, err := get(ctx, "ingress.example"); err == nil {
			return errors.New("it gets an answer")
		}
		return nil
	})
	k.applyToKubernetes(strings.Replace(policies, "fromEntities: [world]", fmt.Sprintf("fromCIDR: [%s/32]", client.Addr), 1))
	forwards(client.Addr)

	k.applyToKubernetes(strings.Replace(blocks("yaml")[0], "Policy: Local", "Policy: Cluster", 1),
		fmt.Sprintf(announce, "matchLabels: {name: n2}"))
	forwards(n2.Addr)
}

func dialBriefly(ctx context.Context, from *testns.NS, to netip.AddrPort) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	return from.DialTCP(ctx, to)
}

func (k *kubeCluster) kubectl(args ...string) string {
	k.Helper()
	program, err := testkube.Program("kubectl")
	k.Must(err)
	out, err := k.api.NS.Output(k.Context(), "env",
		append([]string{"NO_PROXY=*", program, "--kubeconfig=" + os.DevNull, "--cache-dir=" + k.TempDir(),
			"--server=" + k.plane.URL(), "--token=" + testkube.Token, "--certificate-authority=" + k.plane.Certificate()}, args...)...)
	k.Must(err)
	return out
}

func (k *kubeCluster) applyToKubernetes(manifests ...string) {
	k.Helper()
	file := k.File("manifests.yaml", "---\n"+strings.Join(manifests, "\n---\n"))
	k.kubectl("apply", "-f", file)
}

// runBackend makes a namespace with a pod, and the EndpointSlice that a controller would make for the Service of the pod's name.
func (k *kubeCluster) runBackend(m *testcluster.Machine, namespace, name string, port int) (*testns.NS, netip.Addr) {
	k.Helper()
	ns := k.NewNS(name)
	p, err := netns.Start(ns, "sleep", "infinity")
	k.Must(err)
	k.Cleanup(p.Kill)
	k.applyToKubernetes(fmt.Sprintf(`{apiVersion: v1, kind: Namespace, metadata: {name: %s}}`, namespace), fmt.Sprintf(
		`{apiVersion: v1, kind: Pod, metadata: {namespace: %s, name: %s, labels: {app.kubernetes.io/name: %[2]s}}, `+
			`spec: {nodeName: %s, containers: [{name: a, image: a}]}}`,
		namespace, name, m.Name))
	r, err := m.Client.Endpoints.Add(k.Context(), connect.NewRequest(&varvev1.AddEndpointRequest{
		Namespace: namespace, Name: name, Netns: fmt.Sprintf("/proc/%d/ns/net", p.PID()),
		Attachment: &varvev1.Attachment{Network: "varve", ContainerId: name, Interface: "eth0"},
	}))
	k.Must(err)
	addr := netip.MustParseAddr(r.Msg.GetEndpoint().GetIpv4())
	k.applyToKubernetes(fmt.Sprintf(
		`{apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, metadata: {namespace: %s, name: %s, labels: {kubernetes.io/service-name: %[2]s}},
  addressType: IPv4, ports: [{name: web, port: %d}],
  endpoints: [{addresses: [%s], nodeName: %s, conditions: {ready: true, serving: true}}]}`,
		namespace, name, port, addr, m.Name))
	return ns, addr
}

// showPeers answers each request at port 8080 with its peer and the header X-Forwarded-For.
func (k *kubeCluster) showPeers(ns *testns.NS) {
	k.Helper()
	l := k.Listen(ns, "tcp4", ":8080")
	k.Serve(l, func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprint(w, netip.MustParseAddrPort(r.RemoteAddr).Addr(), " for ", r.Header.Get("X-Forwarded-For"))
	})
}

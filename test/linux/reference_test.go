//go:build apiserver

package linux

import (
	"context"
	"crypto/tls"
	"flag"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"os"
	"strings"
	"testing"

	"golang.org/x/sync/errgroup"

	"github.com/varve-net/varve/internal/testkit/testbin"
	"github.com/varve-net/varve/internal/testkit/testkube"
	"github.com/varve-net/varve/internal/testkit/testns"
)

var proxyMode = flag.String("proxy-mode", "nftables", "the mode of kube-proxy: nftables or iptables")

// linuxNetwork has nothing of varve. Its API server runs on the machine outside.
type linuxNetwork struct {
	*cluster
	api        testkube.ControlPlane
	client     *http.Client
	portmaps   map[place]string // the configuration of each pod with host ports
	kubeconfig string
	rounds     int // of awaitRules
}

const (
	servicesPath = "/api/v1/namespaces/default/services/"
	slicesPath   = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices/"
)

func newLinux(t *testing.T, conversations []*conversation) *cluster {
	c := newCluster(t, conversations)
	l := &linuxNetwork{cluster: c, portmaps: map[place]string{}}
	c.network = l
	l.startAPIServer(place{outside, 0})
	l.kubeconfig = c.File("kubeconfig", fmt.Sprintf(`{clusters: [{name: c, cluster: {server: %q, certificate-authority: %q}}],
		users: [{name: u, user: {token: %q}}], contexts: [{name: c, context: {cluster: c, user: u}}], current-context: c}`,
		l.api.URL(), l.api.Certificate(), testkube.Token))
	return c
}

func (l *linuxNetwork) startNode(n int) {
	m, at := l.nodes[n-1], place{node, n}
	l.Must(m.Forward())
	l.Sh(m.NS, "echo 0 >/proc/sys/net/ipv6/conf/default/accept_dad")
	l.linkIsUp(n)
	l.Exec(m.NS, "nft", `table inet pods { chain leaving { type nat hook postrouting priority srcnat + 1;
		oifname "eth0" ip saddr 10.8.0.0/16 ip daddr != 10.8.0.0/16 masquerade;
		oifname "eth0" ip6 saddr fd00:8::/48 ip6 daddr != fd00:8::/48 masquerade; }; }`)
	if n >= dyingNode { // nobody uses a Service there
		return
	}
	l.Must(l.send(l.Context(), http.MethodPost, "/api/v1/nodes", fmt.Sprintf(`{apiVersion: v1, kind: Node, metadata: {name: %s},
		status: {addresses: [{type: InternalIP, address: %q}, {type: InternalIP, address: %q}]}}`, at, at.addr(0), at.addr(1))))
	l.start(m.NS, "kube-proxy", "--kubeconfig="+l.kubeconfig, "--proxy-mode="+*proxyMode, "--hostname-override="+at.String(),
		"--cluster-cidr=10.8.0.0/16,fd00:8::/48", "--nodeport-addresses=0.0.0.0/0,::/0", "--conntrack-max-per-core=0", "--oom-score-adj=0")
}

func (l *linuxNetwork) linkIsUp(n int) { l.IPBatch(l.nodes[n-1].NS, routesToPods(place{node, n})...) }

// The rules of kube-proxy and portmap match whatever address a node has, and need no other node.

func (*linuxNetwork) endNode(int)                        {}
func (*linuxNetwork) awaitAddress(int, netip.Addr, bool) {}
func (*linuxNetwork) loseControl()                       {}

func (l *linuxNetwork) startAPIServer(at place) {
	ns := l.spaces[at]
	l.api = testkube.ControlPlane{Dir: l.TempDir(), Address: netip.AddrPortFrom(at.addr(0), 6443), EtcdPort: 2379, EtcdPeerPort: 2380}
	l.client = &http.Client{Transport: &http.Transport{
		TLSClientConfig:   &tls.Config{InsecureSkipVerify: true}, //nolint:gosec // nobody else is in the namespace
		ForceAttemptHTTP2: true,
		DialContext:       func(ctx context.Context, _, _ string) (net.Conn, error) { return ns.DialTCP(ctx, l.api.Address) },
	}}
	l.Must(l.api.WriteFiles())
	l.start(ns, "etcd", l.api.EtcdArgs()...)
	l.start(ns, "kube-apiserver", append(l.api.APIServerArgs(), "--advertise-address="+at.addr(0).String(),
		"--service-cluster-ip-range=10.96.0.0/16,fd00:96::/112", fmt.Sprintf("--service-node-port-range=%d-%d", nodePorts, hostPorts-1))...)
	l.Eventually("the API server", func(ctx context.Context) error { return l.send(ctx, http.MethodGet, "/readyz", "") })
}

// start runs a program of Kubernetes until the test ends.
func (l *linuxNetwork) start(ns *testns.NS, name string, args ...string) {
	program, err := testkube.Program(name)
	l.Must(err)
	process, err := testbin.Start(ns, program, args...)
	l.Must(err)
	l.Cleanup(func() {
		process.Kill()
		if l.Failed() {
			log := process.Log()
			l.Logf("the log of %s in %s ends with:\n%s", name, ns.Name(), log[max(0, len(log)-2000):])
		}
	})
}

func (l *linuxNetwork) send(ctx context.Context, method, path, body string) error {
	kind := "application/yaml"
	if method == http.MethodPatch {
		kind, path = "application/apply-patch+yaml", path+"?fieldManager=test"
	}
	request, err := http.NewRequestWithContext(ctx, method, l.api.URL()+path, strings.NewReader(body))
	if err != nil {
		return err
	}
	request.Header = http.Header{"Authorization": {"Bearer " + testkube.Token}, "Content-Type": {kind}}
	response, err := l.client.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	if response.StatusCode >= http.StatusMultipleChoices {
		return fmt.Errorf("%s %s: %s: %s", method, path, response.Status, text)
	}
	return err
}

// plugin calls a reference plugin for a pod, with further fields of its configuration.
func (l *linuxNetwork) plugin(command, name string, at place, fields string) string {
	call := l.nodes[at.node-1].NS.Command(l.Context(), "/usr/lib/cni/"+name)
	call.Env = append(os.Environ(), "CNI_COMMAND="+command, "CNI_CONTAINERID="+at.String(), "CNI_NETNS="+l.spaces[at].Path(),
		"CNI_IFNAME=eth0", "CNI_PATH=/usr/lib/cni")
	call.Stdin = strings.NewReader(fmt.Sprintf(`{"cniVersion": "1.0.0", "name": "pods", "type": %q, %s}`, name, fields))
	out, err := call.Output()
	if err != nil {
		l.Fatalf("%s of %s for %s: %v: %s", command, name, at, err, out)
	}
	return string(out)
}

func addresses(at place) string {
	return fmt.Sprintf(`"ipam": {"type": "static", "routes": [{"dst": "0.0.0.0/0"}, {"dst": "::/0"}],
		"addresses": [{"address": "%s/24", "gateway": %q}, {"address": "%s/64", "gateway": %q}]}`,
		at.addr(0), podRange(at.node, 0).Addr().Next(), at.addr(1), podRange(at.node, 1).Addr().Next())
}

func (l *linuxNetwork) addPod(at place, ports []published) {
	result := l.plugin("ADD", "ptp", at, addresses(at))
	var mappings []string
	for _, p := range ports {
		mappings = append(mappings,
			fmt.Sprintf(`{"protocol": %q, "hostPort": %d, "containerPort": %d}`, strings.ToLower(p.protocol), p.port, p.podPort))
	}
	l.portmaps[at] = fmt.Sprintf(`"prevResult": %s, "runtimeConfig": {"portMappings": [%s]}`, result, strings.Join(mappings, ", "))
	l.plugin("ADD", "portmap", at, l.portmaps[at])
}

func (l *linuxNetwork) deletePod(at place) {
	l.plugin("DEL", "portmap", at, l.portmaps[at])
	l.plugin("DEL", "ptp", at, addresses(at))
}

func (l *linuxNetwork) setServices(apply, remove []service) {
	g, ctx := errgroup.WithContext(l.Context())
	g.SetLimit(4)
	for _, s := range apply {
		g.Go(func() error { return l.send(ctx, http.MethodPatch, servicesPath+s.name(), s.manifest()) })
		g.Go(func() error { return l.send(ctx, http.MethodPatch, slicesPath+s.name(), s.slice()) })
	}
	for _, s := range remove {
		g.Go(func() error { return l.send(ctx, http.MethodDelete, servicesPath+s.name(), "") })
		g.Go(func() error { return l.send(ctx, http.MethodDelete, slicesPath+s.name(), "") })
	}
	l.Must(g.Wait())
	l.awaitRules()
	l.awaitRules() // kube-proxy cleans conntrack after it has written its rules
}

// awaitRules adds a Service for each family, and waits until the nodes have rules for them. So they know the earlier ones, too.
func (l *linuxNetwork) awaitRules() {
	commands := map[string][]string{
		"nftables": {"nft list table ip kube-proxy", "nft list table ip6 kube-proxy"},
		"iptables": {"iptables-save -t nat", "ip6tables-save -t nat"},
	}[*proxyMode]
	var newest []service
	for f := range family(2) {
		l.rounds++
		s := service{&conversation{id: maxConversations - l.rounds, family: f, servers: [2]place{{web, 1}}}, 0, 0, nodePorts}
		l.Must(l.send(l.Context(), http.MethodPatch, servicesPath+s.name(), s.manifest()))
		l.Must(l.send(l.Context(), http.MethodPatch, slicesPath+s.name(), s.slice()))
		newest = append(newest, s)
	}
	for _, m := range l.nodes[:dyingNode-1] {
		for _, s := range newest {
			l.Eventually("the rules of kube-proxy on "+m.Name, func(ctx context.Context) error {
				rules, err := m.NS.Output(ctx, "sh", "-c", commands[s.family])
				if err == nil && !strings.Contains(rules, s.server(0).String()) {
					err = fmt.Errorf("none leads to %s", s.server(0))
				}
				return err
			})
		}
	}
}

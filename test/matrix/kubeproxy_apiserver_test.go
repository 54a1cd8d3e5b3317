//go:build apiserver

package matrix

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
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/varve-net/varve/internal/testkit/testbin"
	"github.com/varve-net/varve/internal/testkit/testkube"
	"github.com/varve-net/varve/internal/testkit/testns"
	"github.com/varve-net/varve/internal/testkit/testwait"
)

var proxyMode = flag.String("proxy-mode", "nftables", "the mode of kube-proxy: nftables or iptables")

// TestNoWorseThanKubeProxy plays the scenes of TestMeanwhile with a real kube-proxy on each node, and then with
// varve in its place. A flow that kube-proxy keeps must get its answer from varve, too. One that kube-proxy ends
// must not hang.
func TestNoWorseThanKubeProxy(t *testing.T) {
	t.Parallel()
	chosen, err := candidatesOf(longFlows(), *only)
	if err != nil {
		t.Fatal(err)
	}
	chosen = slices.DeleteFunc(chosen, func(c combination) bool { return !c.has(tunnel) || !c.has(snat) })
	for name, ofWorld := range byWorld(chosen) {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			theirs := map[value][]*longFlow{} // by event
			t.Run("kube-proxy", func(t *testing.T) {
				w := newTopologyFor(t, ofWorld[0], "--kube-proxy-replacement=false")
				playAll(t, w, startKubeProxy(w, ofWorld[0]), ofWorld, func(s *scene) { theirs[s.event()] = s.flows })
			})
			for _, forwarding := range []value{snat, dsr} {
				for i := range ofWorld {
					ofWorld[i][forwardingDimension] = forwarding
				}
				t.Run("varve,"+string(forwarding), func(t *testing.T) {
					playAll(t, newTopologyFor(t, ofWorld[0]), varveProxy{}, ofWorld, func(s *scene) { s.compareWith(theirs[s.event()]) })
				})
			}
		})
	}
}

// compareWith checks the flows of s against those of the same scene with kube-proxy.
func (s *scene) compareWith(theirs []*longFlow) {
	if len(theirs) != len(s.flows) {
		s.Fatal("kube-proxy has not played this scene")
	}
	for i, f := range s.flows {
		if f.isWorseThan(theirs[i].fate) {
			s.Errorf("%s: %s; with kube-proxy it %s", f, f.result(), theirs[i].fate)
		}
	}
}

// isWorseThan compares the fate of f with the one that it has with kube-proxy. There is one known difference:
// kube-proxy moves a connected UDP socket to the next backend, and varve aborts it.
func (f *longFlow) isWorseThan(other fate) bool {
	rank := map[fate]int{continues: 2, moves: 2, ends: 1}
	if f.fate == ends && f.isAborted() {
		return false
	}
	return rank[f.fate] < rank[other]
}

// kubeProxy is an API server on the router, and a kube-proxy on each node.
type kubeProxy struct {
	testkube.ControlPlane
	w      *topology
	client *http.Client
}

const (
	servicesPath = "/api/v1/namespaces/default/services/"
	slicesPath   = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices/"
)

// startKubeProxy gives kube-proxy the lifetimes that the agents have for c. The size of Linux's conntrack table
// is the same for the whole machine, so a flood does not fill it.
func startKubeProxy(w *topology, c combination) *kubeProxy {
	k := &kubeProxy{w: w, ControlPlane: testkube.ControlPlane{
		Dir: w.TempDir(), Address: netip.AddrPortFrom(routerAddrs[0], 6443), EtcdPort: 2379, EtcdPeerPort: 2380,
	}}
	k.client = &http.Client{Transport: &http.Transport{
		TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, // nobody else is in the namespace
		DialContext: func(context.Context, string, string) (net.Conn, error) {
			return place{ns: w.router}.dial(w.Context(), tcp, k.Address)
		},
	}}
	w.Must(k.WriteFiles())
	k.start(w.router, "etcd", k.EtcdArgs()...)
	k.start(w.router, "kube-apiserver", append(k.APIServerArgs(),
		"--advertise-address="+routerAddrs[0].String(), "--service-cluster-ip-range=10.96.0.0/16,fd00:96::/112")...)
	w.Eventually("the API server", func(ctx context.Context) error { return k.send(ctx, http.MethodGet, "/readyz", "") })

	config := filepath.Join(k.Dir, "kubeconfig")
	w.Must(os.WriteFile(config, fmt.Appendf(nil, `{clusters: [{name: c, cluster: {server: %q, certificate-authority: %q}}],
		users: [{name: u, user: {token: %q}}], contexts: [{name: c, context: {cluster: c, user: u}}], current-context: c}`,
		k.URL(), k.Certificate(), testkube.Token), 0o600))
	flags := []string{"--kubeconfig=" + config, "--proxy-mode=" + *proxyMode, "--conntrack-max-per-core=0", "--oom-score-adj=0"}
	if c.has(timePasses) {
		flags = append(flags, fmt.Sprint("--conntrack-tcp-timeout-established=", tcpLifetime),
			fmt.Sprint("--conntrack-udp-timeout=", otherLifetime), fmt.Sprint("--conntrack-udp-timeout-stream=", otherLifetime))
	}
	for _, n := range w.nodes() {
		k.put(w, "/api/v1/nodes/"+n.Name, fmt.Sprintf(`{apiVersion: v1, kind: Node, metadata: {name: %s},
			status: {addresses: [{type: InternalIP, address: %q}, {type: InternalIP, address: %q}]}}`, n.Name, n.addrs[0], n.addrs[1]))
		k.start(n.NS, "kube-proxy", append(flags, "--hostname-override="+n.Name)...)
	}
	return k
}

// start runs a program of Kubernetes until the topology ends.
func (k *kubeProxy) start(ns *testns.NS, name string, args ...string) {
	program, err := testkube.Program(name)
	k.w.Must(err)
	process, err := testbin.Start(ns, program, args...)
	k.w.Must(err)
	k.w.Cleanup(func() {
		if process.Kill(); k.w.Failed() {
			log := process.Log()
			k.w.Logf("the log of %s in %s ends with:\n%s", name, ns.Name(), log[max(0, len(log)-3000):])
		}
	})
}

func (k *kubeProxy) send(ctx context.Context, method, path, body string) error {
	request, err := http.NewRequestWithContext(ctx, method, k.URL()+path, strings.NewReader(body))
	if err != nil {
		return err
	}
	request.Header = http.Header{"Authorization": {"Bearer " + testkube.Token}, "Content-Type": {"application/yaml"}}
	response, err := k.client.Do(request)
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

// put creates an object, or replaces it.
func (k *kubeProxy) put(t interface{ Must(...error) }, path, manifest string) {
	method := http.MethodPut
	if k.send(k.w.Context(), http.MethodGet, path, "") != nil {
		method, path = http.MethodPost, filepath.Dir(path)
	}
	t.Must(k.send(k.w.Context(), method, path, manifest))
}

// patience is shorter than varve's, since many flows hang with kube-proxy. That cannot make the test fail.
func (k *kubeProxy) patience() time.Duration { return min(*patience, 10*time.Second) }

func (k *kubeProxy) apply(s *scene) {
	k.put(s, servicesPath+s.name(), s.service())
	k.put(s, servicesPath+s.name()+"/status", s.service())
	for family := range 2 {
		name, manifest := s.slice(family)
		k.put(s, slicesPath+name, manifest)
	}
	k.awaitRules(s, func(rules string, family int) bool {
		return strings.Contains(rules, loadBalancerAddrs[family].String()) && !slices.ContainsFunc(s.backends, func(c *container) bool {
			return !strings.Contains(rules, netip.AddrPortFrom(c.addrs[family], s.port).String())
		})
	})
}

func (k *kubeProxy) remove(s *scene) {
	s.Must(k.send(k.w.Context(), http.MethodDelete, servicesPath+s.name(), ""))
	for family := range 2 {
		name, _ := s.slice(family)
		s.Must(k.send(k.w.Context(), http.MethodDelete, slicesPath+name, ""))
	}
	k.awaitRules(s, func(rules string, family int) bool { return !strings.Contains(rules, clusterIPs[family].String()) })
}

// awaitRules waits until the rules of each node and family are as wanted.
func (k *kubeProxy) awaitRules(s *scene, wanted func(rules string, family int) bool) {
	commands := map[string][2]string{
		"nftables": {"nft list table ip kube-proxy", "nft list table ip6 kube-proxy"},
		"iptables": {"iptables-save -t nat", "ip6tables-save -t nat"},
	}
	for _, n := range k.w.nodes() {
		for family, command := range commands[*proxyMode] {
			testwait.Until(s, "the rules of kube-proxy on "+n.Name, func(ctx context.Context) error {
				words := strings.Fields(command)
				rules, err := n.NS.Output(ctx, words[0], words[1:]...)
				if err == nil && !wanted(string(rules), family) {
					err = fmt.Errorf("they are:\n%s", rules)
				}
				return err
			})
		}
	}
}

package releases

import (
	"context"
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/varve-net/varve/internal/testkit/testbin"
	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/internal/testkit/testdns"
	"github.com/varve-net/varve/internal/x/timing"
	"github.com/varve-net/varve/internal/x/version"
)

// resolver is a node with a container that has DNS rules.
type resolver struct {
	*mixedCluster
	node, server *testcluster.Machine
	client       *testcluster.Container
}

// newResolver starts the agent of a binary. With the setting external it also starts the binary's proxy, and
// returns it.
func newResolver(t *testing.T, binary, dnsProxy string) (r *resolver, proxy *testbin.Process) {
	r = &resolver{mixedCluster: newMixedCluster(t)}
	r.node = r.AddMachine("n1")
	r.server = r.outside(r.node)
	r.start(r.node, binary, "--dns-proxy", dnsProxy)
	if dnsProxy == "external" {
		proxy = r.startProxy(binary)
	}
	r.client = r.run(r.node, "client")
	r.apply(r.node, "policy", namesPolicy)
	r.resolve("before.good.test")
	r.logged("before.good.test")
	return r, proxy
}

func (r *resolver) startProxy(binary string) *testbin.Process {
	r.Helper()
	in := func(name string) string { return filepath.Join(r.node.Dir, name) }
	proxy, err := testbin.Start(r.node.NS, binary, "dns-proxy", "--config", in("agent.yaml"), "--state-dir", r.node.State(),
		"--bpf-root", in("bpf"), "--dns-socket", in("dns.sock"), "--node-name", r.node.Name)
	r.Must(err)
	r.Cleanup(proxy.Kill)
	r.proxyAnswers(r.node)
	return proxy
}

// proxyAnswers waits until the DNS proxy of a machine answers calls.
func (w *mixedCluster) proxyAnswers(m *testcluster.Machine) {
	w.Helper()
	w.Eventually("the proxy's start", func(ctx context.Context) error {
		_, err := m.Varve(ctx, "fqdn", "cache", "list")
		return err
	})
}

// resolve lets the container ask for a name, and connect to its address.
func (r *resolver) resolve(name string) {
	r.Helper()
	r.Eventually("an answer for "+name, func(context.Context) error {
		answer, err := testdns.Ask(r.client.NS, "tcp", r.server.Addr, name+".")
		if err == nil && len(answer.Answer) == 0 {
			err = fmt.Errorf("got %v", answer)
		}
		return err
	})
	r.reaches(r.client, port80(site))
}

// logged waits until the log has a name.
func (r *resolver) logged(name string) {
	r.Helper()
	r.Eventually(name+" in the log", func(context.Context) error {
		if out := r.VarveLine(r.node, "log read -o json"); !strings.Contains(out, name) {
			return fmt.Errorf("the log has:\n%s", out)
		}
		return nil
	})
}

func (r *resolver) healthy() {
	r.Helper()
	r.Eventually("a good status", func(ctx context.Context) error {
		_, err := r.node.Varve(ctx, "status")
		return err
	})
}

// An external proxy of a release before the last one still answers, but the status must name it. After its restart,
// the names that it has learned must be open and in the log.
func TestExternalProxyOfAnEarlierRelease(t *testing.T) {
	t.Parallel()
	for _, release := range earlierReleases() {
		t.Run(release, func(t *testing.T) {
			t.Parallel()
			externalProxyIsNamed(t, testbin.Release(t, release))
		})
	}
}

func externalProxyIsNamed(t *testing.T, older string) {
	r, proxy := newResolver(t, older, "external")
	r.start(r.node, today, "--dns-proxy=external")
	r.resolve("meanwhile.good.test")
	r.Eventually("a status that names the process", func(ctx context.Context) error {
		out, err := r.node.Varve(ctx, "status", "-o", "wide")
		if err == nil ||
			!strings.Contains(strings.Join(strings.Fields(out), " "), fmt.Sprintf("restart the DNS proxy (process %d)", proxy.PID())) {
			return fmt.Errorf("it says %v:\n%s", err, out)
		}
		return nil
	})

	proxy.Stop()
	r.startProxy(today)
	r.healthy()
	r.logged("meanwhile.good.test")
	for _, command := range []string{"fqdn cache list", "fqdn log"} {
		if out := r.VarveLine(r.node, command); !strings.Contains(out, "before.good.test") || !strings.Contains(out, "meanwhile.good.test") {
			t.Errorf("%s lacks a name:\n%s", command, out)
		}
	}
	r.reaches(r.client, port80(site))
}

// An external proxy of the last release may go on.
func TestExternalProxyOfTheLastRelease(t *testing.T) {
	t.Parallel()
	r, _ := newResolver(t, testbin.Release(t, version.LastRelease()), "external")
	r.start(r.node, today, "--dns-proxy=external")
	r.resolve("after.good.test")
	r.logged("after.good.test")
	r.healthy()

	r.apply(r.node, "policy",
		`{"apiVersion": "cilium.io/v2", "kind": "CiliumNetworkPolicy", "metadata": {"name": "requests", "namespace": "shop"},
		"spec": {"endpointSelector": {},
		"ingress": [{"toPorts": [{"ports": [{"port": "80", "protocol": "TCP"}], "rules": {"http": [{"path": "/"}]}}]}]}}`)
	r.Eventually("probes pass the older proxies", func(ctx context.Context) error {
		out, err := r.node.Varve(ctx, "status", "-o", "json")
		if err == nil && !strings.Contains(out, "probes pass the DNS proxy and the HTTP proxy") {
			timing.Sleep(ctx, time.Second) // a command needs much processor time
			return fmt.Errorf("the status is:\n%s", out)
		}
		return err
	})
}

// An agent replaces a proxy that the agent of a release has started. A name that was learned just before must reach
// the log. The agent warns if the release is not the last one.
func TestChildProxyOfARelease(t *testing.T) {
	t.Parallel()
	for _, release := range version.Releases() {
		t.Run(release, func(t *testing.T) {
			t.Parallel()
			r, _ := newResolver(t, testbin.Release(t, release), "child")
			r.resolve("last.good.test")
			r.start(r.node, today)
			r.logged("last.good.test")
			r.resolve("after.good.test")
			r.logged("after.good.test")
			r.healthy()
			said := r.node.Agent.Log()
			warns := strings.Contains(said, "the DNS proxy is from a release before the last one")
			tooOld := release != version.LastRelease() && release != firstRelease // that one ends with its agent
			if warns != tooOld {
				t.Errorf("warning: %t; the agent says:\n%s", warns, said)
			}
		})
	}
}

// A proxy of an earlier release would keep the old maps. The agent stops its child first, and waits for an external one.
func TestResizeBesideAProxyOfAnEarlierRelease(t *testing.T) {
	t.Parallel()
	const resize = "--bpf-map-max=ipcache=1000"
	t.Run("child", func(t *testing.T) {
		t.Parallel()
		r, _ := newResolver(t, testbin.Release(t, fifthRelease), "child")
		r.start(r.node, today, resize)
		r.agentSays("the DNS proxy is too old to use maps of another size, so it is stopped")
		r.resolve("after.good.test")
		r.healthy()
	})
	t.Run("external", func(t *testing.T) {
		t.Parallel()
		r, proxy := newResolver(t, testbin.Release(t, fifthRelease), "external")
		r.node.Agent.Stop()
		r.node.Binary = today
		r.Must(r.node.Start("--dns-proxy=external", resize))
		r.agentSays(fmt.Sprintf("a map must get another size, but the DNS proxy (process %d) is too old", proxy.PID()))
		r.resolve("meanwhile.good.test")
	})
}

func (r *resolver) agentSays(text string) {
	r.Helper()
	r.Eventually(text, func(context.Context) error {
		if said := r.node.Agent.Log(); !strings.Contains(said, text) {
			return fmt.Errorf("the agent says:\n%s", said)
		}
		return nil
	})
}

package cluster

import (
	"context"
	"fmt"
	"io"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/varve-net/varve/internal/proxy"
	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/internal/x/timing"
)

// checkSays waits until a check of `varve status` passes or fails with all the texts.
func (w *testCluster) checkSays(m *testcluster.Machine, name string, ok bool, texts ...string) {
	w.Helper()
	w.Eventually(fmt.Sprintf("the check %s of %s says %q", name, m.Name, texts), func(ctx context.Context) error {
		s, err := m.Status(ctx)
		if err != nil {
			return err
		}
		err = fmt.Errorf("there is no check %s", name)
		for _, c := range s.Checks {
			if c.Name != name {
				continue
			}
			err = nil
			for _, text := range texts {
				if c.Ok != ok || !strings.Contains(c.Message, text) {
					err = fmt.Errorf("ok is %t: %s", c.Ok, c.Message)
				}
			}
		}
		if err != nil {
			timing.Sleep(ctx, time.Second/2) // the checks need processor time
		}
		return err
	})
}

// fetchPage returns the agent's answer for a path at its address for metrics.
func fetchPage(ctx context.Context, m *testcluster.Machine, at netip.AddrPort, path string) (string, error) {
	c, err := m.NS.DialTCP(ctx, at)
	if err != nil {
		return "", err
	}
	defer func() { _ = c.Close() }()
	if _, err := io.WriteString(c, "GET "+path+" HTTP/1.0\r\n\r\n"); err != nil {
		return "", err
	}
	answer, err := io.ReadAll(c)
	return string(answer), err
}

// A dead way to another node makes `varve status` fail, but the node stays ready.
func TestStatusFindsDeadWayToNode(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name, drop, says string
		toLeader         bool
	}{
		{"tunnel", "udp dport 8472", "a firewall drops the tunnel's UDP port 8472", true},
		{"large", "meta l4proto udp meta length > 1490", "packets of 1450 bytes to node n2 get lost", true},
		{"dead", "", "no answer from node n2", false},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			metrics := netip.MustParseAddrPort("127.0.0.1:9962")
			w := found(t, "--prometheus-serve-addr", metrics.String())
			n1, n2 := w.nodes[0], w.machine("n2")
			w.Start(n2, w.invitation("--worker")...)
			w.checkSays(n1, "nodes", true, "1 of 1 other nodes answer")
			w.Exec(w.Switch(), "nft",
				fmt.Sprintf("table netdev fault { chain c { type filter hook egress device %s priority 0; %s drop; }; }", n2.Port(), c.drop))
			w.checkSays(n1, "nodes", false, "node n2", c.says)
			if out, err := n1.Varve(t.Context(), "status", "-o", "wide"); err == nil {
				t.Errorf("status succeeds:\n%s", out)
			}
			w.Eventually("the cluster knows", func(ctx context.Context) error {
				s, err := n1.ClusterStatus(ctx)
				if err != nil {
					return err
				}
				problems := strings.Join(s.Problems, "\n")
				if strings.Contains(problems, c.says) != c.toLeader || !strings.Contains(problems, "node n2") {
					return fmt.Errorf("its problems are %q", problems)
				}
				return nil
			})
			for _, page := range []struct{ path, want string }{{"/metrics", `varve_health{check="nodes"} 0`}, {"/healthz", "200 OK"}} {
				w.Eventually(page.path+" says "+page.want, func(ctx context.Context) error {
					if answer, err := fetchPage(ctx, n1, metrics, page.path); !strings.Contains(answer, page.want) {
						timing.Sleep(ctx, time.Second/2)
						return fmt.Errorf("%q, %w", answer, err)
					}
					return nil
				})
			}
			w.Exec(w.Switch(), "nft", "delete table netdev fault")
			w.Varve(n1, "status", "--wait=2m")
		})
	}
}

// Native nodes need the tunnel for forwarded clients, and to name their containers. If it is blocked they say so, and
// their containers still reach other nodes.
func TestStatusFindsBlockedTunnelOfNativeNodes(t *testing.T) {
	t.Parallel()
	w := found(t, native)
	n1, n2 := w.nodes[0], w.join("n2", native)
	a := w.run(n1, "a")
	w.checkSays(n1, "nodes", true, "1 of 1 other nodes answer")
	w.Exec(w.Switch(), "nft",
		fmt.Sprintf("table netdev fault { chain c { type filter hook egress device %s priority 0; udp dport 8472 drop; }; }", n2.Port()))
	w.checkSays(n1, "nodes", false, "the tunnel to node n2 is blocked")
	w.Eventually("the container reaches the other node", func(ctx context.Context) error {
		c, err := a.NS.DialTCP(ctx, netip.AddrPortFrom(n2.Addr, 4747))
		if err != nil {
			return err
		}
		return c.Close()
	})
	w.Exec(w.Switch(), "nft", "delete table netdev fault")
	w.checkSays(n1, "nodes", true, "1 of 1 other nodes answer")
}

const bothProxiesPass = "probes pass the DNS proxy and the HTTP proxy"

// withProxies starts a node with a container that has rules for both proxies.
func withProxies(t *testing.T, sysctls ...string) (*testCluster, *testcluster.Machine) {
	t.Helper()
	w := found(t)
	n1 := w.nodes[0]
	for _, setting := range sysctls {
		w.Exec(n1.NS, "sysctl", setting)
	}
	w.run(n1, "a")
	w.checkSays(n1, "proxies", true, "no rule needs a proxy")
	w.policy(n1, "proxies", `{"endpointSelector": {"matchLabels": {"app": "a"}}, "ingress": `+onlyPublic+`,
		"egress": [{"toPorts": [{"ports": [{"port": "53", "protocol": "ANY"}], "rules": {"dns": [{"matchPattern": "*"}]}}]}]}`)
	w.checkSays(n1, "proxies", true, bothProxiesPass)
	return w, n1
}

func TestProbesPassStrictChecksOfSources(t *testing.T) {
	t.Parallel()
	withProxies(t, "net.ipv4.conf.all.rp_filter=1", "net.ipv4.conf.all.src_valid_mark=1") // it waits until they pass
}

func TestStatusFindsDeadProxy(t *testing.T) {
	t.Parallel()
	firewall := func(rule string) func(*testCluster, *testcluster.Machine) func() {
		return func(w *testCluster, m *testcluster.Machine) func() {
			w.Exec(m.NS, "nft", "table inet fault { chain input { type filter hook input priority 0; "+rule+"; }; }")
			return func() { w.Exec(m.NS, "nft", "delete table inet fault") }
		}
	}
	for _, c := range []struct {
		name  string
		cause func(*testCluster, *testcluster.Machine) (mend func())
		says  []string
	}{
		{"firewall", firewall(`iifname "vv*" meta l4proto tcp reject with tcp reset`),
			[]string{"DNS proxy (IPv4", "HTTP proxy (IPv6", "the host's firewall"}},
		{"udp", firewall("udp dport 53 drop"), []string{"DNS proxy (IPv4: no packet gets through over UDP)", "the host's firewall"}},
		{"loopback", firewall("iifname lo meta mark & 0xf00 == 0x200 drop"),
			[]string{"HTTP proxy (IPv4: packets from other nodes", "at the loopback"}},
		{"routing", func(w *testCluster, m *testcluster.Machine) func() {
			rule := func(verb string) {
				w.Exec(m.NS, "ip", "rule", verb, "priority", "1", "fwmark", "0x200/0xf00", "blackhole")
			}
			rule("add")
			return func() { rule("delete") }
		}, []string{"HTTP proxy (IPv4", "the host's routing"}},
		{"stopped", stopProxy, []string{"DNS proxy (IPv4: no answer)", "HTTP proxy (IPv4: no answer)", "is stopped"}},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			w, n1 := withProxies(t)
			mend := c.cause(w, n1)
			w.checkSays(n1, "proxies", false, c.says...)
			mend()
			w.checkSays(n1, "proxies", true, bothProxiesPass)
		})
	}
}

func stopProxy(w *testCluster, m *testcluster.Machine) (resume func()) {
	proxy := proxy.NewLinkClient(filepath.Join(m.Dir, "dns.sock"))
	defer proxy.Close()
	s, err := proxy.Status(w.Context())
	if err != nil || s.PID <= 0 {
		w.Fatalf("the proxy's process is %d: %v", s.PID, err)
	}
	w.Must(syscall.Kill(s.PID, syscall.SIGSTOP))
	return func() {
		if err := syscall.Kill(s.PID, syscall.SIGCONT); err != nil {
			w.Error(err)
		}
	}
}

// Probes show up nowhere, and their interface exists only while they need it.
func TestProbesLeaveNoTrace(t *testing.T) {
	t.Parallel()
	w, n1 := withProxies(t)
	if out := w.Varve(n1, "status", "-o", "wide", "--verify", "--wait=2m"); !strings.Contains(out, "nothing changed by others") {
		t.Errorf("there is drift:\n%s", out)
	}
	seen := w.Varve(n1, "observe") + w.Varve(n1, "endpoint", "list")
	err := filepath.WalkDir(filepath.Join(n1.State(), "dns"), func(path string, e os.DirEntry, err error) error {
		if err == nil && e.Type().IsRegular() {
			text, _ := os.ReadFile(path) // the proxy may have removed it
			seen += string(text)
		}
		return err
	})
	w.Must(err)
	for _, trace := range []string{"probe", ".255:", "ffff:ffff"} {
		if strings.Contains(seen, trace) {
			t.Errorf("%q shows up in:\n%s", trace, seen)
		}
	}
	w.Varve(n1, "policy", "delete", "proxies")
	w.Eventually("the interface is gone", func(ctx context.Context) error {
		if out, err := n1.NS.Output(ctx, "ip", "link"); err != nil || strings.Contains(out, "vvprobe") {
			timing.Sleep(ctx, time.Second/2)
			return fmt.Errorf("%s: %w", out, err)
		}
		return nil
	})
}

// Package beside tests the real binary with containers that another network has connected, and to which varve
// only applies policy.
package beside

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/varve-net/varve/internal/testkit/testbin"
	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/internal/testkit/testns"
)

const (
	// patience is how long to wait for something that must happen, on a busy machine. soon is how long to
	// wait for an answer that policy may have denied.
	patience = 2 * time.Minute
	soon     = 300 * time.Millisecond
)

// host is a machine that has a bridge with containers, like those of Docker and podman. Outside is another
// machine, which sees the containers with the host's address.
type host struct {
	*testing.T
	*testcluster.Machine
	world *testcluster.Machine
}

func newHost(t *testing.T) *host {
	t.Helper()
	binary, err := testbin.Build(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	c, err := testcluster.New(binary, t.TempDir(), "beside")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := c.Close(); err != nil {
			t.Error(err)
		}
	})
	h := &host{T: t}
	if h.Machine, err = c.Add("n1"); err != nil {
		t.Fatal(err)
	}
	if h.world, err = c.Add("world"); err != nil {
		t.Fatal(err)
	}
	h.run("ip", "link", "add", "br0", "type", "bridge")
	h.run("ip", "address", "add", "172.17.0.1/16", "dev", "br0")
	h.run("ip", "link", "set", "br0", "up")
	h.run("nft", "add table ip others; add chain ip others out { type nat hook postrouting priority srcnat; }; "+
		"add rule ip others out ip saddr 172.17.0.0/16 oifname != br0 masquerade")
	return h
}

func (h *host) run(name string, args ...string) string {
	h.Helper()
	out, err := h.NS.Output(h.Context(), name, args...)
	if err != nil {
		h.Fatalf("%s %s: %v: %s", name, strings.Join(args, " "), err, out)
	}
	return out
}

func (h *host) varve(args ...string) string {
	h.Helper()
	out, err := h.Varve(h.Context(), args...)
	if err != nil {
		h.Fatal(err)
	}
	return out
}

func (h *host) start(args ...string) {
	h.Helper()
	if err := h.Start(append([]string{"--cluster-address", "off"}, args...)...); err != nil {
		h.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(h.Context(), patience)
	defer cancel()
	if _, err := h.Ready(ctx); err != nil {
		h.Fatal(err)
	}
}

func (h *host) policy(name, spec string) {
	h.Helper()
	file := filepath.Join(h.TempDir(), name+".json")
	text := fmt.Sprintf(`{"apiVersion": "cilium.io/v2", "kind": "CiliumNetworkPolicy", "metadata": {"name": %q}, "spec": %s}`, name, spec)
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		h.Fatal(err)
	}
	h.varve("policy", "apply", "-f", file)
}

// container is a container on the bridge. It answers on port 80 over TCP and UDP.
type container struct {
	*testns.NS
	name string
	addr netip.Addr
}

func (h *host) container(name, addr string) *container {
	h.Helper()
	ns, err := testns.New("beside-" + name)
	if err != nil {
		h.Fatal(err)
	}
	h.Cleanup(func() { _ = ns.Close() })
	c := &container{ns, name, netip.MustParseAddr(addr)}
	h.run("ip", "link", "add", "veth"+name, "type", "veth", "peer", "name", "eth0", "netns", ns.Path())
	h.run("ip", "link", "set", "veth"+name, "master", "br0", "up")
	for _, command := range []string{"ip address add " + addr + "/16 dev eth0", "ip link set lo up", "ip link set eth0 up", "ip route add default via 172.17.0.1"} {
		words := strings.Fields(command)
		if out, err := ns.Output(h.Context(), words[0], words[1:]...); err != nil {
			h.Fatalf("%s: %v: %s", command, err, out)
		}
	}
	h.serve(ns, c.addr)
	return c
}

func (h *host) serve(ns *testns.NS, addr netip.Addr) {
	h.Helper()
	at := netip.AddrPortFrom(addr, 80)
	tcp, err := ns.EchoTCP(at)
	if err != nil {
		h.Fatal(err)
	}
	udp, err := ns.EchoUDP(at)
	if err != nil {
		h.Fatal(err)
	}
	h.Cleanup(func() { _, _ = tcp.Close(), udp.Close() })
}

func (h *host) adopt(c *container, args ...string) {
	h.Helper()
	h.varve(append([]string{"endpoint", "adopt", c.name, "--netns", c.Path(), "--labels", "app=" + c.name}, args...)...)
}

// reaches waits until a connection works (want is true), or until it fails.
func (h *host) reaches(what string, from *testns.NS, to netip.Addr, want bool) {
	h.Helper()
	var err error
	for end := time.Now().Add(patience); time.Now().Before(end); {
		if err = from.ExchangeTCP(netip.AddrPortFrom(to, 80), map[bool]time.Duration{true: 5 * time.Second, false: soon}[want]); (err == nil) == want {
			return
		}
	}
	h.Errorf("%s: %v, want an answer: %v\n%s\n%s", what, err, want, h.varve("endpoint", "list"), h.Agent.Log())
}

// talk sends datagrams until stop is called, and counts those without an answer. It waits long for each
// answer, so that a busy machine does not cause wrong results.
func (h *host) talk(what string, from *testns.NS, to netip.Addr) (stop func()) {
	h.Helper()
	conn, err := from.DialTCP(h.Context(), netip.AddrPortFrom(to, 80))
	if err != nil {
		h.Fatalf("%s: %v", what, err)
	}
	datagrams, err := from.DialUDP(h.Context(), netip.AddrPortFrom(to, 80))
	if err != nil {
		h.Fatalf("%s: %v", what, err)
	}
	var rounds atomic.Int64
	end, ended := make(chan struct{}), make(chan error, 1)
	go func() {
		defer conn.Close()
		defer datagrams.Close()
		for {
			for name, c := range map[string]net.Conn{"TCP": conn, "UDP": datagrams} {
				if err := testns.RoundTrip(c, "still there?", 20*time.Second); err != nil {
					ended <- fmt.Errorf("%s, after %d rounds: %w", name, rounds.Load(), err)
					return
				}
			}
			rounds.Add(1)
			select {
			case <-end:
				ended <- nil
				return
			default:
			}
		}
	}()
	more := func() {
		for seen := rounds.Load(); rounds.Load() < seen+3; time.Sleep(time.Millisecond) {
			select {
			case err := <-ended:
				h.Fatalf("%s: %v\n%s\n%s\n%s", what, err, h.varve("endpoint", "list"), h.varve("observe", "--verdict", "DROPPED"), h.Agent.Log())
			default:
			}
		}
	}
	more()
	return func() {
		h.Helper()
		more()
		close(end)
		if err := <-ended; err != nil {
			h.Errorf("%s: %v", what, err)
		}
	}
}

const (
	allowClient = `{"endpointSelector": {"matchLabels": {"app": "web"}}, "ingress": [{"fromEndpoints": [{"matchLabels": {"app": "client"}}]}]}`
	onlyWeb     = `{"endpointSelector": {"matchLabels": {"app": "client"}}, "ingress": [{"fromEntities": ["host"]}],
		"egress": [{"toEndpoints": [{"matchLabels": {"app": "web"}}]}, {"toCIDR": ["192.0.2.0/24"]}]}`
)

// When varve starts and stops to apply policy to containers on a bridge, no packet may be lost.
func TestAdoptBehindBridge(t *testing.T) {
	t.Parallel()
	h := newHost(t)
	web, client, other := h.container("web", "172.17.0.2"), h.container("client", "172.17.0.3"), h.container("other", "172.17.0.4")
	h.serve(h.world.NS, h.world.Addr)
	h.start("--dns-proxy", "off")
	h.policy("web", allowClient)
	h.policy("client", onlyWeb)
	before := h.look()

	among, out := h.talk("client to web", client.NS, web.addr), h.talk("client to the world", client.NS, h.world.Addr)
	h.reaches("everybody, before", other.NS, web.addr, true)
	h.adopt(web, "--policy-audit-mode")
	h.reaches("everybody, in audit mode", other.NS, web.addr, true)
	h.adopt(client)
	h.varve("endpoint", "config", "web", "PolicyAuditMode=Disabled")
	h.reaches("a container that is not adopted", other.NS, web.addr, false)
	h.reaches("client", client.NS, web.addr, true)
	h.reaches("the host", h.NS, client.addr, true)
	h.adopt(other)
	h.reaches("an adopted one that may not", other.NS, web.addr, false)
	h.reaches("web to client", web.NS, client.addr, false)
	h.reaches("other to the world", other.NS, h.world.Addr, true)
	among()
	out()

	// A restarted agent finds them.
	among = h.talk("client to web, again", client.NS, web.addr)
	h.Agent.Stop()
	h.start("--dns-proxy", "off")
	h.reaches("an adopted one that may not, after a restart", other.NS, web.addr, false)
	among()

	// After its release, a container counts as an unknown address, which the policies of others may deny.
	h.varve("endpoint", "config", "web", "PolicyAuditMode=Enabled")
	among = h.talk("other to web, which is released", other.NS, web.addr)
	if got := h.varve("endpoint", "release", "web"); !strings.Contains(got, "released") {
		t.Errorf("release says %q", got)
	}
	among()
	h.reaches("client to what is no endpoint any more", client.NS, web.addr, false)

	out = h.talk("client to the world, while varve goes", client.NS, h.world.Addr)
	h.cleanup()
	out()
	h.reaches("client to web, after cleanup", client.NS, web.addr, true)
	if after := h.look(); after != before {
		t.Errorf("the bridge was\n%s\nand is\n%s", before, after)
	}
}

// cleanup removes varve from the machine.
func (h *host) cleanup() {
	h.Helper()
	h.Agent.Stop()
	h.varve("cleanup", "--yes", "--config", filepath.Join(h.Dir, "agent.yaml"), "--state-dir", h.State(), "--bpf-root", filepath.Join(h.Dir, "bpf"),
		"--dns-socket", filepath.Join(h.Dir, "dns.sock"), "--cni-conf-dir", h.Dir, "--cni-bin-dir", h.Dir)
}

// look returns the settings of the bridge and its ports, without the state "tentative" of IPv6 addresses,
// which changes by itself.
func (h *host) look() string {
	h.Helper()
	all := h.run("ip", "address", "show", "type", "veth") + h.run("ip", "address", "show", "br0") + h.run("ip", "route", "show", "dev", "br0")
	return strings.ReplaceAll(all, " tentative", "")
}

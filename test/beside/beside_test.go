// Package beside tests the real binary with containers that another network has connected, and to which varve
// only applies policy.
package beside

import (
	"fmt"
	"net"
	"net/netip"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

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
	*testcluster.Kit
	node, world *testcluster.Machine
}

func newHost(t *testing.T) *host {
	t.Helper()
	h := &host{Kit: testcluster.NewKit(t)}
	h.node, h.world = h.AddMachine("n1"), h.AddMachine("world")
	h.Exec(h.node.NS, "ip", "link", "add", "br0", "type", "bridge")
	h.Exec(h.node.NS, "ip", "address", "add", "172.17.0.1/16", "dev", "br0")
	h.Exec(h.node.NS, "ip", "link", "set", "br0", "up")
	h.Exec(h.node.NS, "nft", "add table ip others; add chain ip others out { type nat hook postrouting priority srcnat; }; "+
		"add rule ip others out ip saddr 172.17.0.0/16 oifname != br0 masquerade")
	h.Must(h.node.Forward()) // as Docker does
	return h
}

func (h *host) start(args ...string) {
	h.Helper()
	h.Start(h.node, append([]string{"--cluster-address", "off"}, args...)...)
}

func (h *host) policy(name, spec string) {
	h.Helper()
	text := fmt.Sprintf(`{"apiVersion": "cilium.io/v2", "kind": "CiliumNetworkPolicy", "metadata": {"name": %q}, "spec": %s}`, name, spec)
	file := h.File(name+".json", text)
	h.Varve(h.node, "policy", "apply", "-f", file)
}

// container is a container on the bridge. It answers on port 80 over TCP and UDP.
type container struct {
	*testns.NS
	name string
	addr netip.Addr
}

func (h *host) container(name, addr string) *container {
	h.Helper()
	ns := h.NewNS("beside-" + name)
	c := &container{ns, name, netip.MustParseAddr(addr)}
	h.Exec(h.node.NS, "ip", "link", "add", "veth"+name, "type", "veth", "peer", "name", "eth0", "netns", ns.Path())
	h.Exec(h.node.NS, "ip", "link", "set", "veth"+name, "master", "br0", "up")
	for _, command := range []string{"ip address add " + addr + "/16 dev eth0", "ip link set lo up", "ip link set eth0 up", "ip route add default via 172.17.0.1"} {
		words := strings.Fields(command)
		if out, err := ns.Output(h.Context(), words[0], words[1:]...); err != nil {
			h.Fatalf("%s: %v: %s", command, err, out)
		}
	}
	h.Echo(ns, 80, c.addr)
	return c
}

func (h *host) adopt(c *container, args ...string) {
	h.Helper()
	h.Varve(h.node, append([]string{"endpoint", "adopt", c.name, "--netns", c.Path(), "--labels", "app=" + c.name}, args...)...)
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
	h.Errorf("%s: %v, want an answer: %v\n%s\n%s", what, err, want, h.Varve(h.node, "endpoint", "list"), h.node.Agent.Log())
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
				h.Fatalf("%s: %v\n%s\n%s\n%s", what, err, h.Varve(h.node, "endpoint", "list"), h.Varve(h.node, "observe", "--verdict", "DROPPED"), h.node.Agent.Log())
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
	h.Echo(h.world.NS, 80, h.world.Addr)
	h.start("--dns-proxy", "off")
	h.policy("web", allowClient)
	h.policy("client", onlyWeb)
	before := h.look()

	among, out := h.talk("client to web", client.NS, web.addr), h.talk("client to the world", client.NS, h.world.Addr)
	h.reaches("everybody, before", other.NS, web.addr, true)
	h.adopt(web, "--policy-audit-mode")
	h.reaches("everybody, in audit mode", other.NS, web.addr, true)
	h.adopt(client)
	h.Varve(h.node, "endpoint", "config", "web", "PolicyAuditMode=Disabled")
	h.reaches("a container that is not adopted", other.NS, web.addr, false)
	h.reaches("client", client.NS, web.addr, true)
	h.reaches("the host", h.node.NS, client.addr, true)
	h.adopt(other)
	h.reaches("an adopted one that may not", other.NS, web.addr, false)
	h.reaches("web to client", web.NS, client.addr, false)
	h.reaches("other to the world", other.NS, h.world.Addr, true)
	among()
	out()

	// A restarted agent finds them.
	among = h.talk("client to web, again", client.NS, web.addr)
	h.node.Agent.Stop()
	h.start("--dns-proxy", "off")
	h.reaches("an adopted one that may not, after a restart", other.NS, web.addr, false)
	among()

	// After its release, a container counts as an unknown address, which the policies of others may deny.
	h.Varve(h.node, "endpoint", "config", "web", "PolicyAuditMode=Enabled")
	among = h.talk("other to web, which is released", other.NS, web.addr)
	if got := h.Varve(h.node, "endpoint", "release", "web"); !strings.Contains(got, "released") {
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
	h.node.Agent.Stop()
	h.Varve(h.node, "cleanup", "--yes", "--config", filepath.Join(h.node.Dir, "agent.yaml"), "--state-dir", h.node.State(), "--bpf-root", filepath.Join(h.node.Dir, "bpf"),
		"--dns-socket", filepath.Join(h.node.Dir, "dns.sock"), "--cni-conf-dir", h.node.Dir, "--cni-bin-dir", h.node.Dir)
}

// look returns the settings of the bridge and its ports, without the state "tentative" of IPv6 addresses,
// which changes by itself.
func (h *host) look() string {
	h.Helper()
	all := h.Exec(h.node.NS, "ip", "address", "show", "type", "veth") + h.Exec(h.node.NS, "ip", "address", "show", "br0") + h.Exec(h.node.NS, "ip", "route", "show", "dev", "br0")
	return strings.ReplaceAll(all, " tentative", "")
}

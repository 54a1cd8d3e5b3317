package cluster

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/internal/testkit/testns"
)

// byPackets makes an agent translate packets, since the tests' processes are not in the node's cgroup.
const byPackets = "--bpf-lb-sock=false"

// onlyCluster is a policy for nodes that closes them to the outside.
const onlyCluster = `{"nodeSelector": {}, "ingress": [{"fromEntities": ["cluster"]}], "egress": [{"toEntities": ["cluster"]}]}`

// At a link without an Ethernet header that appears later, the node's policy must hold and its node ports must
// answer. Containers must reach the other end with BPF masquerade.
func TestLinkWithoutEthernet(t *testing.T) {
	t.Parallel()
	w := found(t, byPackets, "--enable-bpf-masquerade")
	n1, n2 := w.nodes[0], w.join("n2", byPackets)
	near, _ := w.run(n1, "near"), w.run(n2, "far")
	w.nodePort("near", 30080)
	w.nodePort("far", 30081)
	w.policyForNodes("closed", onlyCluster)

	client := w.NewNS("client")
	node, other := parseAddrs("198.51.100.1", "2001:db8:1::1"), parseAddrs("198.51.100.2", "2001:db8:1::2")
	w.tun(n1.NS, node, client, other)
	w.Echo(n1.NS, 80, node...)
	w.Echo(client, 80, other...)
	for i, a := range node {
		w.answersAt(client, netip.AddrPortFrom(a, 30080), 3000) // in fragments
		w.answersAt(client, netip.AddrPortFrom(a, 30081), 100)
		w.isClosed(n1, client, other[i], a)
		w.isClosed(n1, n1.NS, a, other[i])
	}
	w.speaks("a container, with the node's address", near.NS, other...)
	if out := w.Varve(n1, "status", "--verbose"); !strings.Contains(out, "by BPF") {
		t.Errorf("BPF does not masquerade:\n%s", out)
	}

	w.policyForNodes("closed", `{"nodeSelector": {}, "ingress": [{"fromCIDR": ["198.51.100.2/32", "2001:db8:1::2/128"]}]}`)
	w.speaks("the client, which may now", client, node...)
}

// The node's policy must also hold where --devices, --node-ip and --enable-ipv6 do not reach, and at an address
// that the node gets while no agent runs.
func TestPolicyAtEveryInterface(t *testing.T) {
	t.Parallel()
	w := found(t, byPackets, "--devices=eth0", "--node-ip=192.0.2.1", "--enable-ipv6=false")
	n1, client := w.nodes[0], w.NewNS("client")
	w.policyForNodes("closed", onlyCluster)
	w.Wire(n1.NS, "side", client, "side")
	node, other := parseAddrs("198.51.100.1", "2001:db8:1::1"), parseAddrs("198.51.100.2", "2001:db8:1::2")
	w.bringUp(n1.NS, "side", node)
	w.bringUp(client, "side", other)
	w.Echo(n1.NS, 80, node...)
	for i, a := range node {
		w.isClosed(n1, client, other[i], a)
	}

	n1.Agent.Stop()
	late := parseAddrs("198.51.100.3", "2001:db8:1::3")
	w.bringUp(n1.NS, "side", late)
	w.Echo(n1.NS, 80, late...)
	for _, a := range late {
		if err := closed(client, a); err != nil {
			t.Error("without an agent: ", err)
		}
	}
	w.restartWith(n1.Binary, n1)
	w.policyForNodes("closed", `{"nodeSelector": {}, "ingress": [{"fromEntities": ["world"]}]}`)
	w.speaks("the client, which may now", client, append(node, late...)...)
}

// At a boot the host makes its VLANs and bonds when the agent is ready, and they work before it has seen them. So the
// node's policy must hold at an interface that no agent has seen, also if it has the name of one that had programs.
func TestPolicyAtUnseenInterface(t *testing.T) {
	t.Parallel()
	w := found(t)
	n1, client := w.nodes[0], w.NewNS("client")
	var node, other []netip.Addr
	replace := func(net int) {
		n1.Agent.Stop()
		if node != nil {
			w.IP(n1.NS, "link delete side")
		}
		node = parseAddrs(fmt.Sprintf("198.18.%d.1", net), fmt.Sprintf("2001:db8:%d::1", net))
		other = parseAddrs(fmt.Sprintf("198.18.%d.2", net), fmt.Sprintf("2001:db8:%d::2", net))
		w.Wire(n1.NS, "side", client, "side")
		w.bringUp(n1.NS, "side", node)
		w.bringUp(client, "side", other)
		w.Echo(n1.NS, 80, node...)
		w.Echo(client, 80, other...)
	}

	w.policyForNodes("closed", onlyCluster)
	for net := range 2 {
		replace(1 + net)
		for i := range node {
			if err := errors.Join(closed(client, node[i]), closed(n1.NS, other[i])); err != nil {
				t.Fatal("without an agent: ", err)
			}
		}
		w.restartWith(n1.Binary, n1)
	}
	w.policyForNodes("closed", `{"nodeSelector": {}, "ingress": [{"fromEntities": ["world"]}]}`)
	w.speaks("the client, which may now", client, node...)

	replace(3)
	for _, a := range other {
		w.Eventually("the direction that has no rule", func(context.Context) error {
			return n1.NS.ExchangeTCP(netip.AddrPortFrom(a, 80), 2*time.Second)
		})
	}
	w.restartWith(n1.Binary, n1)
	w.Varve(n1, "policy", "delete", "ccnp/closed")
	w.equal()
	replace(4)
	w.speaks("without a policy", client, node...)
}

// Packets that are no plain unicast TCP or UDP must not get past the node's policy, at the interface to the outside
// and in the tunnel.
func TestPolicyForRarePackets(t *testing.T) {
	t.Parallel()
	w := found(t)
	n1, n2 := w.nodes[0], w.join("n2")
	client := w.AddMachine("client")
	pod, here := w.run(n2, "pod"), w.run(n1, "here")
	gateway := netip.PrefixFrom(here.addrs[0], 24).Masked().Addr().Next()
	sends := map[string]func() error{
		"broadcast": func() error { return arrives(client.NS, n1.NS, "udp4", "192.0.2.255:81", ":81", 10) },
		"GRE":       func() error { return arrives(client.NS, n1.NS, "ip4:47", n1.Addr.String(), "0.0.0.0", 10) },
		"fragments in the tunnel": func() error {
			return arrives(pod.NS, n1.NS, "udp4", netip.AddrPortFrom(gateway, 81).String(), ":81", 3000)
		},
		"ping in the tunnel": func() error { return pod.Ping(gateway, silence) },
	}
	w.policyForNodes("nodes", `{"nodeSelector": {}, "ingress": [{"fromEntities": ["world", "cluster"]}]}`)
	for name, send := range sends {
		w.Eventually(name+", which is allowed", func(context.Context) error { return send() })
	}
	w.policyForNodes("nodes", `{"nodeSelector": {}, "ingress": [{"fromEntities": ["remote-node"]}]}`)
	for name, send := range sends {
		if err := send(); !errors.Is(err, os.ErrDeadlineExceeded) {
			t.Errorf("%s, which is denied: got %v, want a timeout", name, err)
		}
	}
	// No policy closes the port for other nodes, and the verdict must say so.
	w.Varve(n1, "policy", "verdict", "--from", client.Addr.String(), "--to", n1.Addr.String(), "--port", "4747")
}

// An address that moves must get the policy and the node ports of its new node, also if the old one is dead.
func TestAddressMovesBetweenNodes(t *testing.T) {
	t.Parallel()
	w := found(t, byPackets, "--node-labels=role=edge")
	n1, n2 := w.nodes[0], w.join("n2", byPackets)
	client := w.AddMachine("client")
	web := w.run(n1, "web")
	w.nodePort("web", 30080)
	w.policy(n1, "web", `{"endpointSelector": {}, "egress": [{"toEntities": ["host"]}]}`)
	w.policyForNodes("closed", `{"nodeSelector": {"matchLabels": {"role": "edge"}}, "ingress": [{"fromEntities": ["cluster"]}]}`)
	moving := netip.MustParseAddr("192.0.2.200")
	w.IP(n2.NS, "address add 192.0.2.200/32 dev eth0")
	w.Eventually("n2 has the address in the log", func(context.Context) error {
		if out := w.Varve(n1, "node", "list", "-o", "json"); !strings.Contains(out, moving.String()) {
			return errors.New(out)
		}
		return nil
	})

	n2.Agent.Kill()
	w.IP(n2.NS, "address del 192.0.2.200/32 dev eth0")
	w.IP(n1.NS, "address add 192.0.2.200/32 dev eth0")
	w.Echo(n1.NS, 80, moving)
	w.isClosed(n1, client.NS, client.Addr, moving)
	w.answersAt(client.NS, netip.AddrPortFrom(moving, 30080), 100)
	w.speaks("a container, for which the address is the host", web.NS, moving)
}

// An address that all nodes have must be the host on each. Rules that name it by a range must still match it.
func TestAddressOfEveryNode(t *testing.T) {
	t.Parallel()
	w := found(t)
	w.join("n2")
	cache, bridge := netip.MustParseAddr("169.254.20.10"), netip.MustParseAddr("172.17.0.1")
	var pods []*container
	for _, m := range w.nodes {
		w.IP(m.NS, "link add cache type bridge", "address add 169.254.20.10/32 dev cache", "address add 172.17.0.1/32 dev cache")
		w.Echo(m.NS, 80, cache, bridge)
		pods = append(pods, w.run(m, "on-"+m.Name))
	}
	for _, c := range []struct {
		rules   string
		to      []netip.Addr
		allowed bool
	}{
		{`"egress": [{"toEntities": ["host"]}]`, []netip.Addr{cache, bridge}, true},
		{`"egress": [{"toEntities": ["remote-node", "world"]}]`, []netip.Addr{cache, bridge}, false},
		{`"egress": [{"toCIDR": ["169.254.20.10/32"]}]`, []netip.Addr{cache}, true},
		{`"egress": [{"toEntities": ["host"]}], "egressDeny": [{"toCIDR": ["169.254.0.0/16"]}]`, []netip.Addr{cache}, false},
	} {
		w.policy(w.nodes[0], "pods", `{"endpointSelector": {}, `+c.rules+`}`)
		for _, pod := range pods {
			for _, a := range c.to {
				w.Eventually(fmt.Sprintf("%s to %s with %s", pod.name, a, c.rules), func(ctx context.Context) error {
					if err := verdictIs(ctx, pod.node, pod.name, a, c.allowed); err != nil {
						return err
					}
					if c.allowed {
						return speak(pod.NS, 2*time.Second, a)
					}
					return refused(pod.NS, a)
				})
			}
		}
	}
}

// bringUp gives an interface an IPv4 and an IPv6 address.
func (w *testCluster) bringUp(ns *testns.NS, name string, addrs []netip.Addr) {
	w.Helper()
	w.IP(ns, fmt.Sprintf("address add %s/24 dev %s", addrs[0], name),
		fmt.Sprintf("address add %s/64 dev %s nodad", addrs[1], name), "link set up "+name)
}

// tun connects two machines by interfaces without an Ethernet header.
func (w *testCluster) tun(a *testns.NS, ofA []netip.Addr, b *testns.NS, ofB []netip.Addr) {
	w.Helper()
	var ends []*os.File
	for _, ns := range []*testns.NS{a, b} {
		w.Must(ns.Do(func() error {
			request, err := unix.NewIfreq("tun0")
			if err != nil {
				return err
			}
			request.SetUint16(unix.IFF_TUN | unix.IFF_NO_PI)
			fd, err := unix.Open("/dev/net/tun", unix.O_RDWR|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
			if err != nil {
				return err
			}
			err = unix.IoctlIfreq(fd, unix.TUNSETIFF, request)
			end := os.NewFile(uintptr(fd), "tun0")
			w.Cleanup(func() { _ = end.Close() })
			ends = append(ends, end)
			return err
		}))
	}
	w.bringUp(a, "tun0", ofA)
	w.bringUp(b, "tun0", ofB)
	for i, from := range ends {
		// The structs hide the methods with which io.Copy would splice, and so join packets.
		go func() { _, _ = io.Copy(struct{ io.Writer }{ends[1-i]}, struct{ io.Reader }{from}) }()
	}
}

// nodePort makes port 80 of a container a node port, for TCP and UDP in both families.
func (w *testCluster) nodePort(app string, port int) {
	w.Helper()
	text := fmt.Sprintf(
		`{apiVersion: v1, kind: Service, metadata: {name: %[1]s}, spec: {type: NodePort, ipFamilyPolicy: RequireDualStack, selector: {app: %[1]s},
		ports: [{name: tcp, port: 80, nodePort: %[2]d}, {name: udp, protocol: UDP, port: 80, nodePort: %[2]d}]}}`, app, port)
	file := w.File("service.yaml", text)
	w.Varve(w.nodes[0], "service", "apply", "-f", file)
}

// answersAt waits until an echo server answers over TCP, and to a datagram of this size.
func (w *testCluster) answersAt(from *testns.NS, at netip.AddrPort, size int) {
	w.Helper()
	w.Eventually(from.Name()+" at "+at.String(), func(context.Context) error {
		c, err := from.DialUDP(w.Context(), at)
		if err != nil {
			return err
		}
		defer c.Close()
		return errors.Join(from.ExchangeTCP(at, 2*time.Second), testns.RoundTrip(c, strings.Repeat("x", size), 2*time.Second))
	})
}

// isClosed waits until neither packets nor the verdict of a node let one address reach another.
func (w *testCluster) isClosed(m *testcluster.Machine, ns *testns.NS, from, to netip.Addr) {
	w.Helper()
	w.Eventually(fmt.Sprintf("%s may not reach %s", from, to), func(ctx context.Context) error {
		return errors.Join(closed(ns, to), verdictIs(ctx, m, from.String(), to, false))
	})
}

// verdictIs returns an error unless `varve policy verdict` gives this answer for port 80.
func verdictIs(ctx context.Context, m *testcluster.Machine, from string, to netip.Addr, allowed bool) error {
	out, err := m.Varve(ctx, "policy", "verdict", "--from", from, "--to", to.String(), "--port", "80")
	if allowed || strings.Contains(strings.ToLower(fmt.Sprint(out, err)), "denied") {
		if (err == nil) == allowed {
			return nil
		}
	}
	return errors.Join(fmt.Errorf("the verdict, which should be allowed=%v: %s", allowed, out), err)
}

// arrives sends one datagram, and waits for it on another machine.
func arrives(from, to *testns.NS, network, address, listenAt string, size int) error {
	var in net.PacketConn
	if err := to.Do(func() (err error) {
		in, err = new(net.ListenConfig).ListenPacket(context.Background(), network, listenAt)
		return err
	}); err != nil {
		return err
	}
	defer in.Close()
	if err := from.Do(func() error {
		out, err := new(net.Dialer).DialContext(context.Background(), network, address)
		if err != nil {
			return err
		}
		defer out.Close()
		_, err = out.Write(make([]byte, size))
		return err
	}); err != nil {
		return err
	}
	if err := in.SetReadDeadline(time.Now().Add(silence)); err != nil {
		return err
	}
	_, _, err := in.ReadFrom(make([]byte, 2*size+64))
	return err
}

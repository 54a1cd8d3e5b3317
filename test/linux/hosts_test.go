//go:build apiserver

package linux

import (
	"context"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/varve-net/varve/internal/testkit/testns"
	"github.com/varve-net/varve/internal/testkit/testseed"
)

var hostRounds = flag.Int("host-rounds", 1, "how many clusters TestHosts generates")

// host is what the owner of a node has set up before any container network. It has a second network, with a server.
type host struct {
	node     int
	forwards [2]bool // by family
	tool     string  // of its firewall; empty: it has none
	drops    bool    // its forward chain drops by default
	invalid  bool    // and it drops the packets that conntrack calls invalid
	opens    bool    // it accepts connections from the first network to the second
	ban      string  // the chain in which it drops TCP from the machine deaf; empty: none
	banPort  bool    // prerouting also drops a node port, for all clients
	stack    string  // the key in stacks of what lies below eth0; empty: nothing
	backup   bool    // the second network has a default route too, with a higher metric
}

// stacks have the commands of ip that put eth0 on the NIC.
var stacks = map[string][]string{
	"passthru": {"link add eth0 link nic type macvlan mode passthru"},
	"macvlan":  {"link add eth0 link nic type macvlan mode bridge"},
	"bridge":   {"link add eth0 type bridge", "link set nic master eth0"},
	"macvlan on a bridge": {
		"link add br0 up type bridge", "link set nic master br0", "link add eth0 link br0 type macvlan mode passthru",
	},
}

func generateHost(random *rand.Rand, n int) host {
	g := &generator{random: random}
	h := host{node: n, forwards: [2]bool{g.oneIn(3), g.oneIn(3)}, tool: pick(g, "", "nft", "nft", "nft", "legacy", "legacy", "iptables")}
	if h.tool != "" {
		h.drops, h.invalid, h.opens = !g.oneIn(3), g.oneIn(2), g.oneIn(2)
		h.ban, h.banPort = pick(g, "", "prerouting", "forward"), g.oneIn(2)
	}
	h.stack, h.backup = pick(g, append(slices.Sorted(maps.Keys(stacks)), "")...), g.oneIn(2)
	return h
}

// second returns an address of the second network: 1 is the node, and 2 the server.
func (h host) second(f family, number int) netip.Addr {
	return f.of("172.16.%d.%d", "2001:db8:16:%d::%d", h.node, number)
}

// hostRule is a rule in the words of nft and of iptables.
type hostRule struct{ chain, nft, iptables string }

// rules returns the firewall for one family. For Linux it has what the owner must add by hand.
func (h host) rules(f family, forLinux bool) (rules []hostRule) {
	ip, banned := []string{"ip", "ip6"}[f], place{deaf, 0}.addr(f)
	if h.ban != "" {
		nft := fmt.Sprint(ip, " saddr ", banned, " meta l4proto tcp drop")
		rules = append(rules, hostRule{h.ban, nft, fmt.Sprint("-s ", banned, " -p tcp -j DROP")})
	}
	if h.banPort {
		port := nodePorts + int(f) // of the first backend
		rules = append(rules, hostRule{"prerouting", fmt.Sprint("tcp dport ", port, " drop"), fmt.Sprint("-p tcp --dport ", port, " -j DROP")})
	}
	if h.invalid {
		rules = append(rules, hostRule{"forward", "ct state invalid drop", "-m conntrack --ctstate INVALID -j DROP"})
	}
	if h.opens {
		rules = append(rules, hostRule{"forward", "iifname eth0 oifname eth1 accept", "-i eth0 -o eth1 -j ACCEPT"})
	}
	if h.opens || forLinux {
		rules = append(rules, hostRule{"forward", "ct state established,related accept", "-m conntrack --ctstate ESTABLISHED,RELATED -j ACCEPT"})
	}
	if !forLinux {
		return rules
	}
	rules = append(rules, hostRule{"forward", "ct status dnat accept", "-m conntrack --ctstate DNAT -j ACCEPT"})
	for _, from := range []any{[]string{"10.8.0.0/16", "fd00:8::/48"}[f], place{node, 1}.addr(f), place{node, 2}.addr(f)} {
		rules = append(rules, hostRule{"forward", fmt.Sprint(ip, " saddr ", from, " accept"), fmt.Sprint("-s ", from, " -j ACCEPT")})
	}
	return rules
}

// firewall returns the script that loads the rules of one family.
func (h host) firewall(f family, forLinux bool) string {
	policy := map[bool]string{false: "accept", true: "drop"}[h.drops]
	table := []string{"ip", "ip6"}[f] + " mine"
	command := []string{"iptables", "ip6tables"}[f] + map[string]string{"legacy": "-legacy", "iptables": "-nft"}[h.tool]
	lines := []string{command + " -P FORWARD " + strings.ToUpper(policy)}
	if h.tool == "nft" {
		lines = []string{fmt.Sprintf(`nft 'table %s { chain prerouting { type filter hook prerouting priority raw; }
			chain forward { type filter hook forward priority filter; policy %s; }; }'`, table, policy)}
	}
	for _, r := range h.rules(f, forLinux) {
		where := map[string]string{"prerouting": " -t raw -A PREROUTING ", "forward": " -A FORWARD "}[r.chain]
		line := command + where + r.iptables
		if h.tool == "nft" {
			line = fmt.Sprint("nft add rule ", table, " ", r.chain, " ", r.nft)
		}
		lines = append(lines, line)
	}
	return strings.Join(lines, "\n")
}

// serverPort is open at each machine and pod. Nobody publishes it.
const serverPort = 5432

func behind(n int) place { return place{role("behind"), n} }

// addHost sets up a node, and the server behind it.
func (c *cluster) addHost(h host, forLinux bool) {
	ns, server := c.nodes[h.node-1].NS, c.NewHost("t-linux-"+behind(h.node).String())
	c.spaces[behind(h.node)] = server
	if h.stack != "" {
		own := place{node, h.node}
		c.IPBatch(ns, "address flush dev eth0", "link set eth0 down", "link set eth0 name nic", "link set nic up")
		c.IPBatch(ns, stacks[h.stack]...)
		// With br_netfilter, Linux cannot send a translated packet back out of the port by which it came.
		c.Sh(ns, "for f in /proc/sys/net/bridge/bridge-nf-call-ip*; do [ ! -e $f ] || echo 0 >$f; done")
		c.Must(ns.Do(func() error { return testns.SkipDAD("eth0") }))
		c.IPBatch(ns, "link set eth0 up", fmt.Sprint("address add ", own.addr(0), "/24 dev eth0"))
		c.IPBatch(ns, uplinkOf(own)...)
	}
	c.Wire(ns, "eth1", server, "eth0")
	c.Must(ns.Do(func() error { return testns.SkipDAD("eth1") }), server.Do(func() error { return testns.SkipDAD("eth0") }))
	c.IP(ns, "link set eth1 up")
	c.IP(server, "link set eth0 up")
	for f := range family(2) {
		bits := []string{"/24", "/64"}[f]
		network := netip.MustParsePrefix(h.second(f, 0).String() + bits)
		c.IP(ns, fmt.Sprint("address add ", h.second(f, 1), bits, " dev eth1"))
		c.IPBatch(server, fmt.Sprint("address add ", h.second(f, 2), bits, " dev eth0"), fmt.Sprint("route add default via ", h.second(f, 1)))
		if h.backup {
			c.IP(ns, fmt.Sprint("route add default via ", h.second(f, 2), " metric 2000"))
		}
		for _, neighbour := range []role{outside, deaf} {
			c.IP(c.spaces[place{neighbour, 0}], fmt.Sprint("route add ", network, " via ", place{node, h.node}.addr(f)))
		}
		file := "/proc/sys/net/" + []string{"ipv4/ip_forward", "ipv6/conf/all/forwarding"}[f]
		c.Sh(ns, fmt.Sprintf("echo 1 >%s; echo %d >%[1]s", file, map[bool]int{true: 1}[h.forwards[f]]))
		if h.tool != "" {
			c.Sh(ns, "set -e\n"+h.firewall(f, forLinux))
		}
	}
}

// serve accepts connections at a port of all addresses of a place.
func (c *cluster) serve(at place, port uint16) {
	l := c.Listen(c.spaces[at], "tcp", fmt.Sprint(":", port))
	go func() {
		for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
			_, _ = conn.Write([]byte{1}) // the client notices a failure
			_ = conn.Close()             // the same
		}
	}()
}

// path is a connection that the test tries.
type path struct {
	from place
	to   netip.AddrPort
}

// ownPaths returns the paths that concern no pod: between the networks of each host, and through a host within one.
func ownPaths(hosts []host) (paths []path) {
	for _, h := range hosts {
		for f := range family(2) {
			at := func(a netip.Addr) netip.AddrPort { return netip.AddrPortFrom(a, serverPort) }
			for _, from := range []place{{outside, 0}, {deaf, 0}} {
				paths = append(paths, path{from, at(h.second(f, 2))}, path{from, at(place{node, h.node}.addr(f))})
			}
			paths = append(paths, path{behind(h.node), at(place{outside, 0}.addr(f))})
		}
	}
	return paths
}

// podPaths returns the paths to pods and their published ports, and from pods.
func podPaths(hosts []host, all []*conversation) (paths []path) {
	for _, x := range all {
		n := x.servers[0].node
		for _, from := range []place{{outside, 0}, {deaf, 0}} {
			for _, w := range []way{direct, nodePort1, nodePort2, external, hostPort} {
				paths = append(paths, path{from, x.dialled(w)})
			}
		}
		other := 3 - n
		paths = append(paths, path{behind(n), x.dialled(direct)}, path{place{node, other}, x.dialled(direct)},
			path{place{client, other}, x.dialled(direct)}, path{place{client, other}, x.dialled(hostPort)})
		for _, to := range []netip.Addr{place{outside, 0}.addr(x.family), hosts[n-1].second(x.family, 2)} {
			paths = append(paths, path{place{client, n}, netip.AddrPortFrom(to, serverPort)})
		}
	}
	return paths
}

// tryPaths returns which paths are open. A path that is expected to be open gets more time.
func (c *cluster) tryPaths(paths []path, expected map[path]bool) map[path]bool {
	var mu sync.Mutex
	var trying sync.WaitGroup
	open := map[path]bool{}
	for _, p := range paths {
		trying.Go(func() {
			limit := map[bool]time.Duration{false: 2 * brief, true: *patience}[expected[p]]
			ctx, cancel := context.WithTimeout(c.Context(), limit)
			defer cancel()
			conn, err := c.spaces[p.from].DialTCP(ctx, p.to)
			if err == nil {
				defer conn.Close()
				_ = conn.SetReadDeadline(time.Now().Add(limit)) // then Read fails, too
				_, err = conn.Read(make([]byte, 1))
			}
			mu.Lock()
			defer mu.Unlock()
			open[p] = err == nil
		})
	}
	trying.Wait()
	return open
}

// TestHosts generates nodes with a firewall, stacked interfaces and a second network. What concerns no pod must be as open or
// closed as before the agent started, also without an agent. The rest must be as with kube-proxy and portmap.
func TestHosts(t *testing.T) {
	seeds := rand.NewPCG(testseed.Get(t), 1)
	for round := range *hostRounds {
		random := rand.New(rand.NewPCG(seeds.Uint64(), 0))
		m := mode{native: random.IntN(2) == 0, bpfMasquerade: random.IntN(2) == 0}
		hosts := []host{generateHost(random, 1), generateHost(random, 2)}
		t.Run(strconv.Itoa(round), func(t *testing.T) { compareHosts(t, m, hosts) })
	}
}

func compareHosts(t *testing.T, m mode, hosts []host) {
	t.Logf("%+v, %+v", m, hosts)
	var all []*conversation
	for id := range 4 {
		all = append(all, &conversation{id: id, family: family(id % 2), servers: [2]place{{web, 1 + id/2}}, lines: []line{{way: hostPort}}})
	}
	linux, varve := newLinux(t, all), newVarve(t, m, all)
	for _, c := range []*cluster{linux, varve} {
		for _, h := range hosts {
			c.addHost(h, c == linux)
			c.serve(behind(h.node), serverPort)
			c.serve(place{node, h.node}, serverPort)
		}
		c.serve(place{outside, 0}, serverPort)
		for _, x := range all {
			c.serve(x.servers[0], x.server(0).Port())
		}
	}
	own, ofPods := ownPaths(hosts), podPaths(hosts, all)
	want := varve.tryPaths(own, nil)
	linux.begin()
	maps.Copy(want, linux.tryPaths(ofPods, nil))
	varve.begin()
	wantSame := func(when string) {
		open := varve.tryPaths(slices.Concat(own, ofPods), want)
		for p := range want {
			if open[p] != want[p] {
				t.Errorf("%s: from %s to %s is open: %t, want %t", when, p.from, p.to, open[p], want[p])
			}
		}
	}
	wantSame("with agents")
	for _, n := range varve.nodes[:len(hosts)] {
		n.Agent.Kill()
	}
	wantSame("without agents")
	for _, n := range varve.nodes[:len(hosts)] {
		varve.RestartNetworkd(n.NS)
		for f := range family(2) { // as its configuration would
			varve.IP(n.NS, fmt.Sprint("route replace default via ", place{outside, 0}.addr(f)))
		}
	}
	wantSame("after a restart of systemd-networkd")
	opened := len(slices.DeleteFunc(slices.Collect(maps.Values(want)), func(open bool) bool { return !open }))
	t.Logf("%d of %d paths are open", opened, len(want))
	if opened < len(want)/4 {
		t.Error("too few paths are open with Linux")
	}
}

package border

import (
	"context"
	"fmt"
	"net/netip"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/internal/testkit/testns"
)

// silence is how long a connection must fail before it counts as closed.
const silence = 1500 * time.Millisecond

func connects(ctx context.Context, from *testns.NS, to string) error {
	ctx, cancel := context.WithTimeout(ctx, silence)
	defer cancel()
	c, err := from.DialTCP(ctx, netip.MustParseAddrPort(to))
	if err != nil {
		return err
	}
	return c.Close()
}

// both returns a port at two addresses.
func both(ipv4, ipv6 string, port int) []string {
	return []string{fmt.Sprintf("%s:%d", ipv4, port), fmt.Sprintf("[%s]:%d", ipv6, port)}
}

func (s *stage) wantOpen(when string, from *testns.NS, targets []string) {
	s.Helper()
	for _, to := range targets {
		s.Eventually(to+" is open "+when, func(ctx context.Context) error { return connects(ctx, from, to) })
	}
}

func (s *stage) wantClosed(when string, from *testns.NS, targets []string) {
	s.Helper()
	var trying sync.WaitGroup
	for _, to := range targets {
		trying.Go(func() {
			if connects(s.Context(), from, to) == nil {
				s.Errorf("%s is open %s", to, when)
			}
		})
	}
	trying.Wait()
}

func (s *stage) awaitClosed(when string, from *testns.NS, targets []string) {
	s.Helper()
	for _, to := range targets {
		s.Eventually(to+" is closed "+when, func(ctx context.Context) error {
			if connects(ctx, from, to) == nil {
				return fmt.Errorf("%s is open", to)
			}
			return nil
		})
	}
}

// addNetwork gives the host another network with a server, to which the neighbour has a route. The link may be a port
// of a new bridge. It returns the server's namespace and its addresses.
func (s *stage) addNetwork(number int, link, bridge string) (*testns.NS, []string) {
	s.Helper()
	ns := s.NewHost(link)
	s.Wire(s.host, link, ns, "eth0")
	if bridge != "" {
		s.Sh(s.host, fmt.Sprintf("ip link add %s type bridge; ip link set %s up master %[1]s", bridge, link))
		link = bridge
	}
	s.Must(s.host.Do(func() error { return testns.SkipDAD(link) }), ns.Do(func() error { return testns.SkipDAD("eth0") }))
	net4, net6 := fmt.Sprintf("172.16.%d.", number), fmt.Sprintf("2001:db8:20%d::", number)
	const up = "ip link set %s up; ip addr add %s%[4]d/24 dev %[1]s; ip addr add %[3]s%[4]d/64 dev %[1]s nodad"
	s.Sh(s.host, fmt.Sprintf(up, link, net4, net6, 1))
	s.Sh(ns, fmt.Sprintf(up+"; ip route add default via %[2]s1; ip route add default via %[3]s1", "eth0", net4, net6, 2))
	s.Sh(s.outside, fmt.Sprintf("ip route add %s0/24 via %s; ip route add %s/64 via %s", net4, node4, net6, node6))
	s.whoami(ns)
	s.wantOpen("for the host", s.host, both(net4+"2", net6+"2", 80))
	return ns, both(net4+"2", net6+"2", 80)
}

// newClosedStage has a host that does not forward.
func newClosedStage(t *testing.T) *stage {
	cgroup := testcluster.Test{TB: t}.NewCgroup() // it must outlast the agent
	s := newStage(t)
	s.cgroup = cgroup
	s.Sh(s.host, "cd /proc/sys/net; echo 1 >ipv4/ip_forward; echo 0 >ipv4/ip_forward; echo 0 >ipv6/conf/all/forwarding")
	s.whoami(s.outside)
	return s
}

var (
	world       = both(site4, site6, 80)
	unpublished = both("10.244.0.9", "fd00:10:244::9", 80)
	published   = append(both(node4, node6, 8080), both(node4, node6, 30080)...)
)

// startAlone starts the agent for a cgroup without processes. Otherwise it would translate the neighbour's sockets.
func (s *stage) startAlone() {
	s.Helper()
	s.start("--cgroup-root", s.cgroup.Path())
}

// publish adds a container with a host port and a node port. The neighbour gets a route to it.
func (s *stage) publish() *testns.NS {
	s.Helper()
	web := s.NewHost("web")
	s.Varve(s.node, "endpoint", "add", "web", "--netns", web.Path(), "--labels", "app=web", "--publish", "8080:80",
		"--address", "10.244.0.9", "--address", "fd00:10:244::9")
	s.whoami(web)
	s.Apply(s.node, "service", `{apiVersion: v1, kind: Service, metadata: {name: web}, spec: {type: NodePort, selector: {app: web},
 ipFamilyPolicy: RequireDualStack, ports: [{port: 80, nodePort: 30080}]}}`)
	s.Sh(s.outside, fmt.Sprintf("ip route add 10.244.0.0/24 via %s; ip route add fd00:10:244::/64 via %s", node4, node6))
	return web
}

func (s *stage) cleanUp() string {
	s.Helper()
	return s.Varve(s.node, "cleanup", "--yes", "--config", os.DevNull, "--state-dir", s.node.State(), s.bpfRoot())
}

// A host that did not forward does so only for containers and Services, and for programs that ask for it later.
func TestHostIsNoRouter(t *testing.T) {
	t.Parallel()
	s := newClosedStage(t)
	_, private := s.addNetwork(1, "eth1", "")
	s.Sh(s.host, "iptables-nft -A FORWARD -i uplink -o eth1 -j ACCEPT") // it has no effect
	s.startAlone()
	web := s.publish()
	s.wantOpen("for a container", web, append(world, private...))
	s.wantOpen("for a neighbour", s.outside, published)
	_, later := s.addNetwork(2, "eth2", "")
	closed := append(later, private...)
	s.wantClosed("with the agent", s.outside, closed)

	s.Apply(s.node, "service",
		"{apiVersion: v1, kind: Service, metadata: {name: db}, spec: {type: NodePort, ports: [{port: 80, nodePort: 30081}]}}",
		`{apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, metadata: {name: db, labels: {kubernetes.io/service-name: db}},
 addressType: IPv4, endpoints: [{addresses: [172.16.1.2]}], ports: [{name: "", port: 80}]}`)
	s.wantOpen("as a Service of the private network", s.outside, []string{node4 + ":30081"})

	guest, guests := s.addNetwork(3, "veth3", "docker0")
	s.wantClosed("without rules for the bridge", guest, world)
	s.Sh(s.host, "for t in iptables-nft ip6tables-nft; do $t -A FORWARD -i docker0 -j ACCEPT; done")
	s.wantOpen("for Docker's container", guest, world)
	closed = append(closed, guests...)

	s.node.Agent.Stop()
	s.wantClosed("without an agent", s.outside, closed)
	s.startAlone()
	s.wantClosed("after a restart", s.outside, closed)
	s.node.Agent.Stop()
	t.Log(s.cleanUp())
	s.wantOpen("for Docker's container after the cleanup", guest, world)
	s.wantClosed("after the cleanup", s.outside, private)
}

// With br_netfilter, the frames that a bridge switches pass the forward hook, too. Packets that it routes stay closed.
func TestBridgesStillSwitch(t *testing.T) {
	t.Parallel()
	s := newClosedStage(t)
	_, server := s.addNetwork(1, "port1", "br0")
	_, routed := s.addNetwork(2, "port2", "br1")
	client := s.NewHost("client")
	s.Wire(s.host, "port3", client, "eth0")
	s.Sh(s.host, "ip link set port3 up master br0; cd /proc/sys/net/bridge; echo 1 | tee bridge-nf-call-iptables bridge-nf-call-ip6tables")
	s.Sh(client, "ip link set eth0 up; ip addr add 172.16.1.3/24 dev eth0; ip addr add 2001:db8:201::3/64 dev eth0 nodad; "+
		"ip route add default via 172.16.1.1; ip route add default via 2001:db8:201::1")
	s.Sh(s.host, "nft 'table inet mine { chain forward { type filter hook forward priority 0; counter; }; }'")
	s.startAlone()
	s.wantOpen("on the same bridge", client, server)
	s.wantClosed("on another bridge", client, routed)
	s.node.Agent.Stop()
	s.cleanUp()
	s.wantClosed("after the cleanup", client, append(routed, world...))
}

// A host that forwarded stays a router, except at an interface where it did not.
func TestRouterStaysRouter(t *testing.T) {
	t.Parallel()
	s := newClosedStage(t)
	s.Must(s.node.Forward())
	_, open := s.addNetwork(1, "eth1", "")
	private, _ := s.addNetwork(2, "eth2", "")
	s.Sh(s.host, "echo 0 >/proc/sys/net/ipv4/conf/eth2/forwarding")
	s.startAlone()
	s.wantOpen("as before", s.outside, open)
	s.wantClosed("from an interface that did not forward", private, world[:1])
}

// A firewall that drops by default opens for containers and published ports. Its bans hold for those ports.
func TestFirewallHolds(t *testing.T) {
	t.Parallel()
	iptables := func(suffix, args string) string {
		return fmt.Sprintf("iptables-%s %s; ip6tables-%[1]s %[3]s", suffix, strings.ReplaceAll(args, "CLIENT", "198.51.100.2"),
			strings.ReplaceAll(args, "CLIENT", "2001:db8:100::2"))
	}
	const chain = "nft 'table inet mine { chain c { type filter hook %s; ip saddr 198.51.100.2 drop; ip6 saddr 2001:db8:100::2 drop; }; }'"
	s := newClosedStage(t)
	s.startAlone()
	web := s.publish()
	s.Sh(s.host, "nft 'table inet counts { chain c { type filter hook forward priority 0; tcp dport 80 counter; }; }'")
	s.wantOpen("without drop rules", s.outside, published)
	list := s.Sh(s.host, "nft list table inet counts")
	if !strings.Contains(list, "packets 0 ") {
		t.Errorf("clients pass the stack of a host that drops nothing:\n%s", list)
	}
	for _, tt := range []struct{ name, drop, ban, undo string }{
		{"nftables", "nft 'table inet base { chain c { type filter hook forward priority 0; policy drop; ct state invalid drop; }; }'",
			fmt.Sprintf(chain, "forward priority -1"), "nft delete table inet mine; nft delete table inet base"},
		{"iptables-nft", iptables("nft", "-P FORWARD DROP"), iptables("nft", "-I FORWARD -s CLIENT -j DROP"),
			iptables("nft", "-P FORWARD ACCEPT") + ";" + iptables("nft", "-F")},
		{"an appended rule", iptables("nft", "-P FORWARD DROP"), iptables("nft", "-A FORWARD -s CLIENT -j DROP"),
			iptables("nft", "-P FORWARD ACCEPT") + ";" + iptables("nft", "-F")},
		{"an appended legacy rule", iptables("legacy", "-P FORWARD DROP"), iptables("legacy", "-A FORWARD -s CLIENT -j DROP"),
			iptables("legacy", "-P FORWARD ACCEPT") + ";" + iptables("legacy", "-F")},
		{"iptables-legacy", iptables("legacy", "-P FORWARD DROP"), iptables("legacy", "-t raw -A PREROUTING -p tcp -s CLIENT -j DROP"),
			iptables("legacy", "-P FORWARD ACCEPT") + ";" + iptables("legacy", "-t raw -F")},
	} {
		s.wantOpen("without a firewall", s.outside, append(published, unpublished...))
		s.Sh(s.host, tt.drop)
		s.wantOpen("for a container with "+tt.name, web, world)
		s.wantOpen("with "+tt.name, s.outside, published)
		s.wantClosed("with "+tt.name, s.outside, unpublished)
		s.Sh(s.host, tt.ban)
		s.awaitClosed("for a client that "+tt.name+" bans", s.outside, published)
		s.Sh(s.host, tt.undo)
	}
	s.Sh(s.host, "nft 'table inet mine { chain c { type filter hook prerouting priority raw; tcp dport 30080 drop; }; }'")
	s.awaitClosed("by a rule for the node port", s.outside, published[2:])
	s.wantOpen("beside a closed node port", s.outside, published[:2])
	s.node.Agent.Stop()
	s.Sh(s.host, "nft flush ruleset")
	s.wantOpen("without an agent and its table", s.outside, published)
}

// reboot leaves the host as a boot does, for its forwarding and its firewall.
func (s *stage) reboot() {
	s.Helper()
	s.node.Agent.Stop()
	s.Sh(s.host, `nft flush ruleset; ip address flush dev lo scope global; ip address flush dev lo to 10.244.0.0/16
		cd /proc/sys/net; echo 0 | tee ipv4/ip_forward ipv6/conf/all/forwarding
		sed -i 's/"boot": *"/&earlier-/g' `+s.node.State()+"/host.json")
}

// A rule keeps its effect, or its lack of one, whether a boot loads it before the agent or after it.
func TestRulesCountAsBeforeTheReboot(t *testing.T) {
	t.Parallel()
	s := newClosedStage(t)
	_, closed := s.addNetwork(1, "eth1", "")
	_, asked := s.addNetwork(2, "eth2", "")
	const (
		idleRule = "nft 'table inet mine { chain c { type filter hook forward priority 0; iifname uplink oifname eth1 accept; }; }'"
		newRule  = "nft 'table inet mine { chain c { type filter hook forward priority 0; oifname eth2 tcp dport 80 accept; }; }'"
	)
	s.Sh(s.host, idleRule)
	s.startAlone()
	s.Sh(s.host, newRule)
	s.wantOpen("by a new rule", s.outside, asked)
	s.wantClosed("by a rule that had no effect", s.outside, closed)

	s.reboot()
	s.Sh(s.host, newRule)
	s.startAlone()
	s.wantOpen("by a rule that the boot has loaded first", s.outside, asked)
	s.Sh(s.host, idleRule)
	s.node.Agent.Stop()
	s.startAlone() // so it has surely read the rule
	s.wantClosed("by an idle rule that the boot has loaded last", s.outside, closed)
}

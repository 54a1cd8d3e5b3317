// Package border tests the real binary at the border between a host's containers and the outside. Containers
// must reach the outside, also if other firewalls and address translation are there. Nobody outside may use
// an address from inside. After cleanup nothing may be left.
package border

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/varve-net/varve/bpf"
	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/internal/testkit/testdns"
	"github.com/varve-net/varve/internal/testkit/testns"
)

// limit is how long to wait for something that must happen, on a busy machine.
const limit = 3 * time.Minute

// Addresses from the ranges for documentation (RFC 5737, RFC 3849). They exist only in the test's own
// namespaces.
const (
	node4, node6 = "198.51.100.1", "2001:db8:100::1"
	site4, site6 = "203.0.113.7", "2001:db8:7::7"
)

// stage has a host with an agent, and machines outside that have no route to its containers.
type stage struct {
	*testcluster.Kit
	node          *testcluster.Machine
	host, outside *testns.NS
	cgroup        *testns.Cgroup // for startAlone
}

func newStage(t *testing.T) *stage {
	t.Helper()
	s := &stage{Kit: testcluster.NewKit(t)}
	s.Patience = limit
	s.node = s.AddUnwired("node-1")
	// As on most hosts, the pins are in a directory of a bpffs that others also use.
	_, err := bpf.MountBPFFS(filepath.Join(s.node.Dir, "bpf"))
	s.Must(err)
	s.host, s.outside = s.node.NS, s.NewHost("outside")
	s.Wire(s.host, "uplink", s.outside, "eth0")
	s.Must(s.host.Do(func() error { return testns.SkipDAD("uplink") }), s.outside.Do(func() error { return testns.SkipDAD("eth0") }))
	s.Sh(s.host, "ip link set uplink up; ip addr add 198.51.100.1/24 dev uplink; ip addr add 2001:db8:100::1/64 dev uplink nodad; "+
		"ip route add default via 198.51.100.2; ip route add default via 2001:db8:100::2")
	s.Sh(s.outside, "ip link set eth0 up; ip addr add 198.51.100.2/24 dev eth0; ip addr add 2001:db8:100::2/64 dev eth0 nodad; "+
		"ip addr add 203.0.113.7/32 dev lo; ip addr add 2001:db8:7::7/128 dev lo nodad")
	return s
}

// bpfRoot returns the flag with the directory of the agent's pins.
func (s *stage) bpfRoot() string { return "--bpf-root=" + filepath.Join(s.node.Dir, "bpf", "varve") }

func (s *stage) start(args ...string) {
	s.Helper()
	s.Must(s.node.Start(append([]string{s.bpfRoot()}, args...)...))
	s.Healthy(s.node)
}

// add connects a container with this address, and this value of the label "app".
func (s *stage) add(name, addr string) *testns.NS {
	s.Helper()
	ns := s.NewHost(name)
	s.Varve(s.node, "endpoint", "add", name, "--netns", ns.Path(), "--labels", "app="+name, "--address", addr)
	return ns
}

func (s *stage) apply(spec string) {
	s.Helper()
	s.Apply(s.node, "policy", "apiVersion: cilium.io/v2\nkind: CiliumNetworkPolicy\nmetadata: {name: test, namespace: default}\nspec: "+spec+"\n")
}

// whoami starts a server on port 80 of a namespace. It sends each client the client's address.
func (s *stage) whoami(ns *testns.NS) {
	s.Helper()
	l := s.Listen(ns, "tcp", ":80")
	go func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			_, _ = io.WriteString(c, netip.MustParseAddrPort(c.RemoteAddr().String()).Addr().Unmap().String())
			_ = c.Close()
		}
	}()
}

// sees returns the address with which a client in ns appears outside.
func sees(ns *testns.NS, site string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	c, err := ns.DialTCP(ctx, netip.AddrPortFrom(netip.MustParseAddr(site), 80))
	if err != nil {
		return "", err
	}
	defer c.Close()
	seen, err := io.ReadAll(c)
	return string(seen), err
}

// dockers are Docker's firewall rules, which drop packets of unknown containers.
const dockers = "iptables-nft -N DOCKER-USER; iptables-nft -A FORWARD -j DOCKER-USER; iptables-nft -P FORWARD DROP; ip6tables-nft -P FORWARD DROP; iptables-legacy -P FORWARD DROP"

// TestOutToTheWorld checks that containers can connect to the internet without any configuration, even if a
// firewall drops forwarded packets. It must work again after somebody has removed varve's rules. After
// cleanup nothing may be left.
func TestOutToTheWorld(t *testing.T) {
	t.Parallel()
	s := newStage(t)
	s.whoami(s.outside)
	s.Sh(s.host, dockers)
	before := s.Sh(s.host, "iptables-nft -S; ip6tables-nft -S; iptables-legacy -S; ip rule; ip -6 rule; ip route show table all | grep -v anycast; ip addr show lo; ip -o link | wc -l")
	s.start()
	web := s.add("web", "10.244.0.9")
	reaches := func(when string) {
		t.Helper()
		for site, node := range map[string]string{site4: node4, site6: node6} {
			s.Eventually("the world, "+when, func(context.Context) error {
				seen, err := sees(web, site)
				if err == nil && seen != node {
					err = fmt.Errorf("%s sees %s, want %s", site, seen, node)
				}
				return err
			})
		}
	}
	reaches("at first")
	status := s.Varve(s.node, "status", "-o", "wide")
	if !strings.Contains(status, "chain ip filter FORWARD") || !strings.Contains(status, "iptables-legacy chain FORWARD") {
		t.Errorf("status does not say what was added to others' chains:\n%s", status)
	}
	s.Sh(s.host, "nft flush ruleset; iptables-legacy -F FORWARD; "+dockers)
	reaches("after others removed the rules")

	for _, addr := range []string{"198.51.100.2", "10.244.0.9", "10.244.0.1"} {
		if out, err := s.node.Varve(s.Context(), "endpoint", "add", "other", "--netns", s.outside.Path(), "--interface", "other", "--address", addr); err == nil {
			t.Errorf("a container got address %s:\n%s", addr, out)
		}
	}

	cleanup := []string{"cleanup", "--yes", "--config", os.DevNull, "--state-dir", s.node.State(), s.bpfRoot()}
	if out, err := s.node.Varve(s.Context(), cleanup...); err == nil || !strings.Contains(out, "stop it first") {
		t.Errorf("cleanup beside a running agent: %v\n%s", err, out)
	}
	s.node.Agent.Stop()
	t.Log(s.Varve(s.node, cleanup...))
	if out := s.Varve(s.node, cleanup...); !strings.Contains(out, "nothing of varve is left") {
		t.Errorf("a second cleanup finds:\n%s", out)
	}
	after := s.Sh(s.host, "iptables-nft -S; ip6tables-nft -S; iptables-legacy -S; ip rule; ip -6 rule; ip route show table all | grep -v anycast; ip addr show lo; ip -o link | wc -l")
	if after != before {
		t.Errorf("after the cleanup:\n%s\nwant as before the agent:\n%s", after, before)
	}
}

// serveDNS starts a DNS server that answers all questions with site4.
func (s *stage) serveDNS(ns *testns.NS, at string) {
	s.Helper()
	s.ServeDNS(ns, netip.MustParseAddr(at), testdns.HasAddress(netip.MustParseAddr(site4)))
}

// TestNamesBehindOthersTranslation checks DNS rules if other programs translate addresses. The answer must
// arrive from a server behind the masquerade, and from one behind a service address, as with kube-proxy and
// Docker. The addresses in the answer must be open.
func TestNamesBehindOthersTranslation(t *testing.T) {
	t.Parallel()
	s := newStage(t)
	s.whoami(s.outside)
	s.serveDNS(s.outside, site4)
	s.start()
	web, server := s.add("web", "10.244.0.9"), s.add("coredns", "10.244.0.10")
	s.serveDNS(server, "10.244.0.10")
	for _, chain := range []string{"PREROUTING", "OUTPUT"} {
		for _, p := range []string{"udp", "tcp"} {
			s.Sh(s.host, fmt.Sprintf("iptables-nft -t nat -A %s -d 10.96.0.10 -p %s --dport 53 -j DNAT --to 10.244.0.10:53; "+
				"iptables-nft -t nat -A %s -d 198.51.100.1 -p %s --dport 53 -j DNAT --to 203.0.113.7:53", chain, p, chain, p))
		}
	}
	s.apply(`{endpointSelector: {matchLabels: {app: web}}, egress: [{toEntities: [all], toPorts: [{ports: [{port: "53"}], rules: {dns: [{matchPattern: "*"}]}}]}, {toFQDNs: [{matchName: www.example}]}]}`)
	for what, at := range map[string]string{
		"a server outside": site4, "a container": "10.244.0.10", "a service of a container": "10.96.0.10", "a published port of the host": node4,
	} {
		for _, network := range []string{"udp", "tcp"} {
			s.Eventually(what+" over "+network, func(context.Context) error {
				r, err := testdns.Ask(web, network, netip.MustParseAddr(at), "www.example.")
				if err == nil && len(r.Answer) != 1 {
					err = fmt.Errorf("answer %s", r)
				}
				return err
			})
		}
	}
	if seen, err := sees(web, site4); err != nil || seen != node4 {
		t.Errorf("what the name opened: %q, %v", seen, err)
	}
}

// TestNobodyOutsideIsAtHome checks forged packets. A datagram from outside whose source is an address of the
// host or of a container must not reach an isolated container, although the host itself can.
func TestNobodyOutsideIsAtHome(t *testing.T) {
	t.Parallel()
	s := newStage(t)
	s.start()
	db := s.add("db", "fd00:10:244::9")
	s.add("web", "fd00:10:244::a")
	s.apply(`{endpointSelector: {matchLabels: {app: db}}, ingress: [{}]}`)
	var inbox *net.UDPConn
	s.Must(db.Do(func() (err error) { inbox, err = net.ListenUDP("udp", &net.UDPAddr{Port: 9}); return err }))
	defer inbox.Close()
	send := func(ns *testns.NS, from, text string) {
		t.Helper()
		s.Must(ns.Do(func() error {
			c, err := net.DialUDP("udp", &net.UDPAddr{IP: net.ParseIP(from)}, &net.UDPAddr{IP: net.ParseIP("fd00:10:244::9"), Port: 9})
			if err != nil {
				return err
			}
			_, err = io.WriteString(c, text)
			return errors.Join(err, c.Close())
		}))
	}
	// These routes need their own next hop, since the host's addresses become local there.
	mac := strings.TrimSpace(s.Sh(s.host, "ip -o link show uplink | sed 's/.*ether //; s/ .*//'"))
	s.Sh(s.outside, "ip route add fd00:10:244::/64 via fe80::1 dev eth0; ip neigh replace fe80::1 dev eth0 lladdr "+mac)
	for _, source := range []string{"fd00:10:244::1", node6, "fd00:10:244::a"} {
		s.Sh(s.outside, fmt.Sprintf("ip addr add %s/128 dev lo nodad", source))
		send(s.outside, source, "from outside as "+source)
	}
	// The host's own packet is sent later, so it arrives after them.
	send(s.host, "", "from the host")
	s.Must(inbox.SetReadDeadline(time.Now().Add(limit)))
	got := make([]byte, 100)
	n, err := inbox.Read(got)
	s.Must(err)
	if text := string(got[:n]); text != "from the host" {
		t.Errorf("an isolated container got a datagram %s", text)
	}
}

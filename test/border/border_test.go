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
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/bpf"
	"github.com/varve-net/varve/internal/netns"
	"github.com/varve-net/varve/internal/testkit/testbin"
	"github.com/varve-net/varve/internal/testkit/testdns"
	"github.com/varve-net/varve/internal/testkit/testns"
	"github.com/varve-net/varve/internal/testkit/testwait"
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
	t             *testing.T
	dir, binary   string
	host, outside *testns.NS
	agent         *testbin.Process
}

func newStage(t *testing.T) *stage {
	t.Helper()
	s := &stage{t: t, dir: t.TempDir()}
	var err error
	if s.binary, err = testbin.Build(s.dir); err != nil {
		t.Fatal(err)
	}
	// As on most hosts, the pins are in a directory of a bpffs that others also use.
	if _, err := bpf.MountBPFFS(filepath.Join(s.dir, "bpf")); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = unix.Unmount(filepath.Join(s.dir, "bpf"), unix.MNT_DETACH) })
	s.host, s.outside = s.space("host"), s.space("outside")
	s.run(s.host, "ip link add uplink type veth peer name eth0 netns "+s.outside.Path())
	if err := errors.Join(s.host.Do(func() error { return testns.SkipDAD("uplink") }), s.outside.Do(func() error { return testns.SkipDAD("eth0") })); err != nil {
		t.Fatal(err)
	}
	s.run(s.host, "ip link set uplink up; ip addr add 198.51.100.1/24 dev uplink; ip addr add 2001:db8:100::1/64 dev uplink nodad; "+
		"ip route add default via 198.51.100.2; ip route add default via 2001:db8:100::2")
	s.run(s.outside, "ip link set eth0 up; ip addr add 198.51.100.2/24 dev eth0; ip addr add 2001:db8:100::2/64 dev eth0 nodad; "+
		"ip addr add 203.0.113.7/32 dev lo; ip addr add 2001:db8:7::7/128 dev lo nodad")
	return s
}

func (s *stage) space(name string) *testns.NS {
	s.t.Helper()
	ns, err := testns.New(name)
	if err != nil {
		s.t.Fatal(err)
	}
	s.t.Cleanup(func() { _ = ns.Close() })
	s.run(ns, "ip link set lo up")
	return ns
}

// run runs shell commands in a namespace.
func (s *stage) run(ns *testns.NS, commands string) string {
	s.t.Helper()
	out, err := ns.Output(context.Background(), "sh", "-ec", commands)
	if err != nil {
		s.t.Fatal(err)
	}
	return out
}

// places are the arguments with the paths of this test's agent.
func (s *stage) places() []string {
	return []string{
		"--config", os.DevNull, "--state-dir", filepath.Join(s.dir, "state"), "--bpf-root", filepath.Join(s.dir, "bpf", "varve"), "--socket", filepath.Join(s.dir, "varve.sock"),
	}
}

func (s *stage) start(args ...string) {
	s.t.Helper()
	var err error
	if s.agent, err = testbin.Start(s.host, s.binary, slices.Concat([]string{"agent", "--node-name", "node-1"}, s.places(), args)...); err != nil {
		s.t.Fatal(err)
	}
	s.t.Cleanup(func() {
		s.stop()
		netns.KillUsersOf(s.dir)
		if s.t.Failed() {
			s.t.Logf("agent:\n%s", s.agent.Log())
		}
	})
	s.eventually("the agent answers", func() error { _, err := s.varve("status"); return err })
}

func (s *stage) stop() {
	_ = s.agent.Cmd.Process.Signal(unix.SIGTERM)
	<-s.agent.Ended
}

// varve runs a varve command.
func (s *stage) varve(args ...string) (string, error) {
	return s.host.Output(context.Background(), s.binary, append(args, "--socket", filepath.Join(s.dir, "varve.sock"))...)
}

func (s *stage) must(args ...string) string {
	s.t.Helper()
	out, err := s.varve(args...)
	if err != nil {
		s.t.Fatal(err)
	}
	return out
}

func (s *stage) eventually(what string, try func() error) {
	s.t.Helper()
	testwait.Within(s.t, limit, what, func(context.Context) error { return try() })
}

// add connects a container with this address, and this value of the label "app".
func (s *stage) add(name, addr string) *testns.NS {
	s.t.Helper()
	ns := s.space(name)
	s.must("endpoint", "add", name, "--netns", ns.Path(), "--labels", "app="+name, "--address", addr)
	return ns
}

func (s *stage) apply(spec string) {
	s.t.Helper()
	file := filepath.Join(s.dir, "policy.yaml")
	manifest := "apiVersion: cilium.io/v2\nkind: CiliumNetworkPolicy\nmetadata: {name: test, namespace: default}\nspec: " + spec + "\n"
	if err := os.WriteFile(file, []byte(manifest), 0o600); err != nil {
		s.t.Fatal(err)
	}
	s.must("policy", "apply", "-f", file)
}

// whoami starts a server on port 80 of a namespace. It sends each client the client's address.
func (s *stage) whoami(ns *testns.NS) {
	s.t.Helper()
	var l net.Listener
	if err := ns.Do(func() (err error) { l, err = net.Listen("tcp", ":80"); return err }); err != nil {
		s.t.Fatal(err)
	}
	s.t.Cleanup(func() { _ = l.Close() })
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
	s.run(s.host, dockers)
	before := s.run(s.host, "iptables-nft -S; ip6tables-nft -S; iptables-legacy -S; ip rule; ip -6 rule; ip route show table all | grep -v anycast; ip addr show lo; ip -o link | wc -l")
	s.start()
	web := s.add("web", "10.244.0.9")
	reaches := func(when string) {
		t.Helper()
		for site, node := range map[string]string{site4: node4, site6: node6} {
			s.eventually("the world, "+when, func() error {
				seen, err := sees(web, site)
				if err == nil && seen != node {
					err = fmt.Errorf("%s sees %s, want %s", site, seen, node)
				}
				return err
			})
		}
	}
	reaches("at first")
	if status := s.must("status"); !strings.Contains(status, "chain ip filter FORWARD") || !strings.Contains(status, "iptables-legacy chain FORWARD") {
		t.Errorf("status does not say what was added to others' chains:\n%s", status)
	}
	s.run(s.host, "nft flush ruleset; iptables-legacy -F FORWARD; "+dockers)
	reaches("after others removed the rules")

	for _, addr := range []string{"198.51.100.2", "10.244.0.9", "10.244.0.1"} {
		if out, err := s.varve("endpoint", "add", "other", "--netns", s.outside.Path(), "--interface", "other", "--address", addr); err == nil {
			t.Errorf("a container got address %s:\n%s", addr, out)
		}
	}

	cleanup := append([]string{"cleanup", "--yes"}, s.places()[:6]...)
	if out, err := s.varve(cleanup...); err == nil || !strings.Contains(out, "stop it first") {
		t.Errorf("cleanup beside a running agent: %v\n%s", err, out)
	}
	s.stop()
	t.Log(s.must(cleanup...))
	if out := s.must(cleanup...); !strings.Contains(out, "nothing of varve is left") {
		t.Errorf("a second cleanup finds:\n%s", out)
	}
	after := s.run(s.host, "iptables-nft -S; ip6tables-nft -S; iptables-legacy -S; ip rule; ip -6 rule; ip route show table all | grep -v anycast; ip addr show lo; ip -o link | wc -l")
	if after != before {
		t.Errorf("after the cleanup:\n%s\nwant as before the agent:\n%s", after, before)
	}
}

// serveDNS starts a DNS server that answers all questions with site4.
func (s *stage) serveDNS(ns *testns.NS, at string) {
	s.t.Helper()
	stop, err := testdns.Serve(ns, netip.MustParseAddr(at), testdns.HasAddress(netip.MustParseAddr(site4)))
	if err != nil {
		s.t.Fatal(err)
	}
	s.t.Cleanup(stop)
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
			s.run(s.host, fmt.Sprintf("iptables-nft -t nat -A %s -d 10.96.0.10 -p %s --dport 53 -j DNAT --to 10.244.0.10:53; "+
				"iptables-nft -t nat -A %s -d 198.51.100.1 -p %s --dport 53 -j DNAT --to 203.0.113.7:53", chain, p, chain, p))
		}
	}
	s.apply(`{endpointSelector: {matchLabels: {app: web}}, egress: [{toEntities: [all], toPorts: [{ports: [{port: "53"}], rules: {dns: [{matchPattern: "*"}]}}]}, {toFQDNs: [{matchName: www.example}]}]}`)
	for what, at := range map[string]string{
		"a server outside": site4, "a container": "10.244.0.10", "a service of a container": "10.96.0.10", "a published port of the host": node4,
	} {
		for _, network := range []string{"udp", "tcp"} {
			s.eventually(what+" over "+network, func() error {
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
	if err := db.Do(func() (err error) { inbox, err = net.ListenUDP("udp", &net.UDPAddr{Port: 9}); return err }); err != nil {
		t.Fatal(err)
	}
	defer inbox.Close()
	send := func(ns *testns.NS, from, text string) {
		t.Helper()
		if err := ns.Do(func() error {
			c, err := net.DialUDP("udp", &net.UDPAddr{IP: net.ParseIP(from)}, &net.UDPAddr{IP: net.ParseIP("fd00:10:244::9"), Port: 9})
			if err != nil {
				return err
			}
			_, err = io.WriteString(c, text)
			return errors.Join(err, c.Close())
		}); err != nil {
			t.Fatal(err)
		}
	}
	// These routes need their own next hop, since the host's addresses become local there.
	mac := strings.TrimSpace(s.run(s.host, "ip -o link show uplink | sed 's/.*ether //; s/ .*//'"))
	s.run(s.outside, "ip route add fd00:10:244::/64 via fe80::1 dev eth0; ip neigh replace fe80::1 dev eth0 lladdr "+mac)
	for _, source := range []string{"fd00:10:244::1", node6, "fd00:10:244::a"} {
		s.run(s.outside, fmt.Sprintf("ip addr add %s/128 dev lo nodad", source))
		send(s.outside, source, "from outside as "+source)
	}
	// The host's own packet is sent later, so it arrives after them.
	send(s.host, "", "from the host")
	if err := inbox.SetReadDeadline(time.Now().Add(limit)); err != nil {
		t.Fatal(err)
	}
	got := make([]byte, 100)
	n, err := inbox.Read(got)
	if err != nil {
		t.Fatal(err)
	}
	if text := string(got[:n]); text != "from the host" {
		t.Errorf("an isolated container got a datagram %s", text)
	}
}

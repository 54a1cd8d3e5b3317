package hosts

import (
	"context"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/internal/testkit/testcluster"
)

// Hosts that are routed by BGP have their addresses on the loopback. The routes of one name that address as their
// source, and it has hundreds of others. The other host names it with --node-ip.
func TestAddressOnLoopback(t *testing.T) {
	t.Parallel()
	for _, f := range []struct {
		name, own, link string // prefixes of addresses
		bits, overhead  int
	}{{"IPv4", "198.51.100.", "198.18.0.", 24, 50}, {"IPv6", "2001:db8:100::", "2001:db8:2::", 64, 70}} {
		t.Run(f.name, func(t *testing.T) {
			t.Parallel()
			s := newSite(t)
			n1, n2 := s.AddMachine("n1"), s.AddMachine("n2")
			for i, m := range []*testcluster.Machine{n1, n2} {
				s.IPBatch(m.NS, "address flush dev eth0 scope global", "link set eth0 mtu 1400",
					fmt.Sprintf("address add %s%d/%d dev eth0 nodad", f.link, i+1, f.bits), fmt.Sprintf("address add %s%d dev lo nodad", f.own, i+1))
			}
			s.IPBatch(n1.NS, fmt.Sprintf("route add default via %s2 src %s1", f.link, f.own))
			s.IPBatch(n2.NS, fmt.Sprintf("route add %s1 via %s1", f.own, f.link))
			many := []string{"link add kube-ipvs0 type bridge", "link add other0 type bridge"}
			for i := range 500 {
				many = append(many, fmt.Sprintf("address add 10.96.%d.%d/32 dev kube-ipvs0", i/250, i%250+1))
			}
			for i := range 200 {
				many = append(many, fmt.Sprintf("address add 10.1.0.%d/32 dev other0", i+1))
			}
			s.IPBatch(n1.NS, many...)

			s.Start(n1)
			s.announces(n1, f.own+"1")
			s.Start(n2, append(s.Invitation(n1, "--worker"), "--node-ip", f.own+"2")...)
			a, b := s.pod(n1, "a"), s.pod(n2, "b")
			s.reaches(a.NS, b.addr, 80)
			s.reaches(b.NS, a.addr, 80)
			s.reaches(n2.NS, a.addr, 80) // the host's own packets pass the tunnel's device
			s.hasMTU(a, 1400-f.overhead)
			s.hasMTU(b, 1400-f.overhead)

			s.IPBatch(n2.NS, fmt.Sprintf("route replace %s1 via %s1 mtu 1360", f.own, f.link))
			s.hasMTU(b, 1360-f.overhead)

			last := netip.MustParseAddr("10.1.0.200")
			s.EchoTCP(n1.NS, 80, last)
			s.Apply(n1, "policy", `{apiVersion: cilium.io/v2, kind: CiliumNetworkPolicy, metadata: {name: a},
  spec: {endpointSelector: {matchLabels: {app: a}}, egress: [{toEntities: [host]}]}}`)
			s.reaches(a.NS, last, 80)
		})
	}
}

// reboot ends the agent, and leaves the machine without programs, tunnel or network.
func (s *site) reboot(m *testcluster.Machine) {
	s.Helper()
	m.Agent.Kill()
	pins, err := filepath.Glob(filepath.Join(m.Dir, "bpf", "v*"))
	s.Must(err)
	for _, p := range pins {
		s.Must(os.RemoveAll(p))
	}
	s.Must(unix.Unmount(filepath.Join(m.Dir, "bpf"), 0))
	s.IPBatch(m.NS, "link delete varve-vxlan", "address flush dev eth0", "link set eth0 down")
}

// Agents start before any interface is up. The first card to get an address is not the one between the nodes, and that
// one has no default route.
func TestStartBeforeTheNetwork(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	n1, n2, stranger := s.AddMachine("n1"), s.AddMachine("n2"), s.AddMachine("stranger")
	nodes := []*testcluster.Machine{n1, n2}
	flags := map[*testcluster.Machine][]string{n1: {"--cluster-address", "192.0.2.1:4747", "--prometheus-serve-addr", "192.0.2.1:9962"}}
	s.Start(n1, flags[n1]...)
	s.Start(n2, s.Invitation(n1, "--worker")...)
	s.EchoTCP(n2.NS, 80, netip.IPv4Unspecified())
	s.reaches(stranger.NS, n2.Addr, 80)
	s.Apply(n1, "policy", `{apiVersion: cilium.io/v2, kind: CiliumClusterwideNetworkPolicy, metadata: {name: nodes},
  spec: {nodeSelector: {}, ingress: [{fromEntities: [cluster]}]}}`)
	s.follows(n2, n1, "before")
	s.reaches(n1.NS, n2.Addr, 80)

	for _, m := range nodes {
		s.reboot(m)
	}
	for _, m := range nodes {
		s.Start(m, flags[m]...)
	}
	s.IPBatch(n2.NS, "link add eth1 up type veth peer name router", "link set router up",
		"address add 10.0.2.15/24 dev eth1", "route add default via 10.0.2.2")
	a := s.pod(n1, "a")

	// The stopped agent cannot attach anything now, so the policy must have been in place.
	s.Must(n2.Pause(true))
	for _, m := range nodes {
		s.IPBatch(m.NS, "link set eth0 up", fmt.Sprintf("address add %s/24 dev eth0", m.Addr))
	}
	s.reaches(n1.NS, n2.Addr, 80)
	if stranger.NS.ExchangeTCP(netip.AddrPortFrom(n2.Addr, 80), time.Second) == nil {
		t.Error("the node's policy does not hold at a card that was down when the agent started")
	}
	s.Must(n2.Pause(false))

	s.follows(n2, n1, "after")
	b := s.pod(n2, "b")
	s.reaches(a.NS, b.addr, 80)
	s.hasMTU(a, 1450)
	records := s.Varve(n1, "log", "read", "--from", "1", "-o", "json")
	if !strings.Contains(records, "192.0.2.2:4747") || strings.Contains(records, "10.0.2.15:4747") {
		t.Errorf("want only the address of eth0 for n2 in the log:\n%s", records)
	}
}

// A new node without any network takes the first address that it gets, also without a default route.
func TestFirstAddressComesLate(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	n1 := s.AddMachine("n1")
	s.IPBatch(n1.NS, "address flush dev eth0", "link add docker0 up type bridge",
		"link add port0 master docker0 type veth", "address add 172.17.0.1/16 dev docker0")
	s.Start(n1)
	s.IPBatch(n1.NS, "address add 198.51.100.1/24 dev eth0")
	s.announces(n1, "198.51.100.1")
	if got := s.Invitation(n1); got[1] != "198.51.100.1" {
		t.Errorf("the invitation is %q, want the new address", got)
	}
}

// move gives a machine another address in the same network.
func (s *site) move(m *testcluster.Machine, to string) {
	s.Helper()
	s.IPBatch(m.NS, fmt.Sprintf("address delete %s/24 dev eth0", m.Addr), fmt.Sprintf("address add %s/24 dev eth0", to))
	m.Addr = netip.MustParseAddr(to)
}

// A worker finds the only voter at its new address by itself. If both have moved, it needs --join.
func TestOnlyVoterMoves(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	n1, n2 := s.AddMachine("n1"), s.AddMachine("n2")
	s.Start(n1)
	s.Start(n2, s.Invitation(n1, "--worker")...)
	a, b := s.pod(n1, "a"), s.pod(n2, "b")

	s.move(n1, "192.0.2.11")
	s.follows(n2, n1, "one")
	s.reaches(b.NS, a.addr, 80)

	n2.Agent.Kill()
	s.move(n2, "192.0.2.22")
	s.move(n1, "192.0.2.21")
	s.Start(n2, "--join", "192.0.2.21")
	s.follows(n2, n1, "two")
	s.announces(n2, "192.0.2.22")
	s.reaches(a.NS, b.addr, 80)
}

// Two of three voters move at once, so no quorum can record their new addresses until they have found each other.
func TestMostVotersMove(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	n1, n2, n3 := s.AddMachine("n1"), s.AddMachine("n2"), s.AddMachine("n3")
	s.Start(n1)
	s.Start(n2, s.Invitation(n1)...)
	s.Start(n3, s.Invitation(n1)...)
	healthy := func(ctx context.Context) error {
		r, err := n3.ClusterStatus(ctx)
		if err != nil {
			return err
		}
		if r.Voters != 3 || len(r.Problems) > 0 || r.Partial {
			err = fmt.Errorf("%d voters, problems %q", r.Voters, r.Problems)
		}
		return err
	}
	s.Eventually("three voters", healthy)
	s.move(n1, "192.0.2.11")
	s.move(n2, "192.0.2.12")
	s.announces(n1, "192.0.2.11")
	s.announces(n2, "192.0.2.12")
	s.follows(n3, n1, "after")
	s.Eventually("three voters again", healthy)
}

// The API server's --service-node-port-range may be any range.
func TestNodePortsOfAnyRange(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	n1, client := s.AddMachine("n1"), s.AddMachine("client")
	s.IPBatch(n1.NS, "route add default via 192.0.2.2")
	s.Start(n1)
	s.pod(n1, "web")
	ports := []uint16{30080, 443, 65000}
	for _, port := range ports {
		s.Apply(n1, "service", fmt.Sprintf(`{apiVersion: v1, kind: Service, metadata: {name: web%d},
  spec: {type: NodePort, selector: {app: web}, ports: [{port: 80, nodePort: %[1]d}]}}`, port))
		s.reaches(client.NS, n1.Addr, port)
	}
	n1.Agent.Stop()
	s.Start(n1)
	for _, port := range ports {
		s.reaches(client.NS, n1.Addr, port)
	}
}

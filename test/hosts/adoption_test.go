package hosts

import (
	"context"
	"fmt"
	"net/netip"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/internal/testkit/testns"
)

func (s *site) dockerBridge(m *testcluster.Machine) {
	s.Helper()
	s.IPBatch(m.NS, "link add docker0 up type bridge", "address add 172.17.0.1/16 dev docker0")
}

func (s *site) dockerContainer(m *testcluster.Machine, name, address string) sitePod {
	s.Helper()
	c := sitePod{s.NewNS(name), netip.MustParseAddr(address)}
	s.IPBatch(m.NS, fmt.Sprintf("link add veth-%s master docker0 up type veth peer name eth0 netns %s", name, c.Path()))
	s.IPBatch(c.NS, "link set eth0 up", "address add "+address+"/16 dev eth0", "route add default via 172.17.0.1")
	s.EchoTCP(c.NS, 80, c.addr)
	return c
}

// Docker gives the same addresses on every host. A node that never votes adopts them too, but it cannot take an
// address from the range of another node.
func TestWorkerAdoptsEqualAddresses(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	n1, n2 := s.AddMachine("n1"), s.AddMachine("n2")
	s.dockerBridge(n1)
	s.dockerBridge(n2)
	s.Start(n1)
	s.Start(n2, s.Invitation(n1, "--worker")...)
	s.Apply(n1, "policy", `{apiVersion: cilium.io/v2, kind: CiliumNetworkPolicy, metadata: {name: web},
  spec: {endpointSelector: {matchLabels: {app: web}}, ingress: [{fromEntities: [host]}]}}`)
	for _, m := range []*testcluster.Machine{n1, n2} {
		web, other := s.dockerContainer(m, "web-"+m.Name, "172.17.0.2"), s.dockerContainer(m, "other-"+m.Name, "172.17.0.3")
		s.reaches(other.NS, web.addr, 80)
		s.Varve(m, "endpoint", "adopt", "web-"+m.Name, "--netns", web.Path(), "--labels", "app=web")
		s.reaches(m.NS, web.addr, 80)
		if other.ExchangeTCP(netip.AddrPortFrom(web.addr, 80), 300*time.Millisecond) == nil {
			t.Errorf("%s: policy does not hold for the adopted container", m.Name)
		}
	}

	routed := s.dockerContainer(n2, "routed", "172.17.0.9")
	s.Varve(n2, "endpoint", "adopt", "routed", "--netns", routed.Path(), "--labels", "app=web", "--routed")
	s.Eventually("the routed container in the voter's log", func(ctx context.Context) error {
		_, err := n1.Varve(ctx, "endpoint", "get", "routed")
		return err
	})
	wrong := s.NewNS("wrong")
	s.IPBatch(n2.NS, "link add veth-wrong up type veth peer name eth0 netns "+wrong.Path())
	s.IPBatch(wrong, "link set eth0 up", "address add 10.244.0.77/24 dev eth0")
	// New labels need the log, so the command gets the leader's answer.
	out, err := n2.Varve(t.Context(), "endpoint", "adopt", "wrong", "--netns", wrong.Path(), "--labels", "app=wrong", "--routed")
	if err == nil || !strings.Contains(out, "is in a range of node n1") {
		t.Errorf("an address of another node's range: %v: %s", err, out)
	}
}

// stream sends datagrams to an echo server until stop is called, each in a new flow. stop fails the test if one got no
// answer.
func (s *site) stream(from *testns.NS, to netip.AddrPort) (stop func()) {
	s.Helper()
	const limit = 30 * time.Second
	s.Must(from.ExchangeUDP(to, limit))
	end, ended := make(chan struct{}), make(chan error, 1)
	go func() {
		for {
			select {
			case <-end:
				ended <- from.ExchangeUDP(to, limit)
				return
			case <-time.After(time.Millisecond):
			}
			if err := from.ExchangeUDP(to, limit); err != nil {
				ended <- err
				return
			}
		}
	}()
	return func() {
		s.Helper()
		close(end)
		if err := <-ended; err != nil {
			s.Errorf("%s to %s: %v", from.Name(), to, err)
		}
	}
}

// While varve lets go of a container, its packets must still reach a container on its bridge, one behind the host, and
// the world.
func TestLettingGoLosesNoPacket(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	n1, world := s.AddMachine("n1"), s.AddMachine("world")
	s.dockerBridge(n1)
	s.Must(n1.Forward()) // as Docker does
	_, err := n1.NS.Output(t.Context(), "nft", "add table ip docker; add chain ip docker out { type nat hook postrouting priority srcnat; }; "+
		"add rule ip docker out ip saddr 172.17.0.0/16 oifname eth0 masquerade")
	s.Must(err)
	web, client := s.dockerContainer(n1, "web", "172.17.0.2"), s.dockerContainer(n1, "client", "172.17.0.3")
	s.IPBatch(n1.NS, "link add docker1 up type bridge", "address add 172.18.0.1/16 dev docker1")
	far := sitePod{s.NewNS("far"), netip.MustParseAddr("172.18.0.2")}
	s.IPBatch(n1.NS, "link add veth-far master docker1 up type veth peer name eth0 netns "+far.Path())
	s.IPBatch(far.NS, "link set eth0 up", "address add 172.18.0.2/16 dev eth0", "route add default via 172.18.0.1")
	for ns, addr := range map[*testns.NS]netip.Addr{far.NS: far.addr, web.NS: web.addr, client.NS: client.addr, world.NS: world.Addr} {
		echo, err := ns.EchoUDP(netip.AddrPortFrom(addr, 80))
		s.Must(err)
		t.Cleanup(func() { _ = echo.Close() })
	}
	s.Start(n1)
	adopt := func(name string, c sitePod) {
		s.Varve(n1, "endpoint", "adopt", name, "--netns", c.Path(), "--labels", "app="+name)
	}
	during := func(args ...string) {
		var stops []func()
		for _, way := range []struct {
			from *testns.NS
			to   netip.Addr
		}{{client.NS, web.addr}, {web.NS, client.addr}, {web.NS, far.addr}, {far.NS, web.addr}, {web.NS, world.Addr}} {
			stops = append(stops, s.stream(way.from, netip.AddrPortFrom(way.to, 80)))
		}
		s.Varve(n1, args...)
		for _, stop := range stops {
			stop()
		}
		if t.Failed() {
			drops, _ := n1.Varve(t.Context(), "observe", "--verdict", "DROPPED")
			t.Fatalf("during varve %s; drops:\n%s", args[0], drops)
		}
	}
	adopt("client", client)
	adopt("far", far)
	for range 3 {
		adopt("web", web)
		during("endpoint", "release", "web")
	}

	adopt("web", web)
	s.Apply(n1, "policy", `{apiVersion: cilium.io/v2, kind: CiliumNetworkPolicy, metadata: {name: all},
  spec: {endpointSelector: {}, ingress: [{fromEndpoints: [{}]}, {fromEntities: [host]}]}}`)
	n1.Agent.Stop()
	during("cleanup", "--yes", "--config", filepath.Join(n1.Dir, "agent.yaml"),
		"--state-dir", n1.State(), "--bpf-root", filepath.Join(n1.Dir, "bpf"),
		"--dns-socket", filepath.Join(n1.Dir, "dns.sock"), "--cni-conf-dir", n1.Dir, "--cni-bin-dir", n1.Dir)
}

// The tunnel bypasses the other network, which enforces the policies of a passive node's containers.
func TestTunnelReachesNoContainerOfAPassiveNode(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	n1, n2 := s.AddMachine("n1"), s.AddMachine("n2")
	cni := func(m *testcluster.Machine, mode string) []string {
		return []string{
			"--cni", "--cni-chaining-mode", mode, "--cni-conf-dir", filepath.Join(m.Dir, "net.d"), "--cni-bin-dir", filepath.Join(m.Dir, "cni"),
			"--tunnel-port", "8473", "--kube-proxy-replacement=false",
		}
	}
	s.dockerBridge(n2)
	s.Start(n1, cni(n1, "none")...)
	s.Start(n2, append(s.Invitation(n1, "--worker"), cni(n2, "passive")...)...)
	client, web := s.pod(n1, "client"), s.dockerContainer(n2, "web", "172.17.0.2")
	s.Varve(n2, "endpoint", "adopt", "web", "--netns", web.Path(), "--labels", "app=web", "--routed")
	s.reaches(n2.NS, web.addr, 80)

	s.Eventually("the passive node drops the client's packets", func(ctx context.Context) error {
		if client.ExchangeTCP(netip.AddrPortFrom(web.addr, 80), 300*time.Millisecond) == nil {
			t.Fatal("the client has reached a container whose ingress policy nobody applies")
		}
		drops, err := n2.Varve(ctx, "observe", "--verdict", "DROPPED")
		if err == nil && !strings.Contains(drops, "default/web") {
			err = fmt.Errorf("the drops are %s", drops)
		}
		return err
	})
	if out, err := n1.Varve(t.Context(), "status"); err == nil || !strings.Contains(out, "node n2, which is passive") {
		t.Errorf("status: %v: %s; want it to fail, and to name the passive node", err, out)
	}
}

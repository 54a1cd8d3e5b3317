package l2

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/internal/demo"
	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/internal/testkit/testns"
)

// nobody is a MAC address that no machine has.
const nobody = "02:00:00:00:00:ff"

func TestOwnerAnswersAndServes(t *testing.T) {
	t.Parallel()
	s := newSite(t, 2)
	n1, n2 := s.nodes[0], s.nodes[1]
	s.serve(n1)
	for _, owner := range []machine{n2, n1} { // the backend is on another node, then on this one
		s.remember(s.client, nobody)
		s.moveTo(owner)
		s.learns(s.client, s.mac(owner, "eth0"))
		s.answeredBy(s.client, s.mac(owner, "eth0"))
		s.reaches(s.client)
	}
	s.says(n1, true, "answers for 2 addresses; interfaces: eth0")
	s.inGroups(n1, "eth0", 1)
	s.inGroups(n2, "eth0", 0)
	if out := s.Varve(n1, "bpf", "l2_addresses", "list"); !strings.Contains(out, "192.0.2.100") || !strings.Contains(out, "2001:db8::100") {
		t.Errorf("the map's rows:\n%s", out)
	}

	// Only the node at which a connection has begun can translate it. The time for this is short, so a busy machine
	// may need another try.
	s.Apply(s.nodes[0], "service",
		`{apiVersion: cilium.io/v2alpha1, kind: CiliumL2AnnouncementPolicy, metadata: {name: all-listen}, spec: {externalIPs: true}}`)
	s.Eventually("connections outlive a move", func(ctx context.Context) error {
		s.moveTo(n2)
		s.learns(s.client, s.mac(n2, "eth0"))
		var echoes []func() error
		for _, a := range addresses {
			conn, err := s.client.NS.DialTCP(ctx, netip.AddrPortFrom(a, 80))
			if err != nil {
				return err
			}
			defer conn.Close()
			echoes = append(echoes, func() error { return testns.RoundTrip(conn, "varve", 5*time.Second) })
		}
		time.Sleep(1500 * time.Millisecond) // until n1 has heard of n2
		s.moveTo(n1)
		s.learns(s.client, s.mac(n1, "eth0"))
		return errors.Join(echoes[0](), echoes[1]())
	})

	s.trafficPolicy("Local")
	s.Apply(s.nodes[0], "policy", `{apiVersion: cilium.io/v2, kind: CiliumClusterwideNetworkPolicy, metadata: {name: closed},
  spec: {nodeSelector: {}, ingress: [{fromEntities: [remote-node]}], egress: [{toEntities: [remote-node]}]}}`)
	n1.Agent.Kill()
	s.Sh(s.client.NS, "ip neighbour flush dev eth0")
	s.answeredBy(s.client, s.mac(n1, "eth0"))
	s.reaches(s.client)
	s.inGroups(n1, "eth0", 1)
	s.Eventually("an ARP probe finds the address in use", func(context.Context) error {
		if out := s.Sh(s.client.NS, "arping -D -w 2 -I eth0 192.0.2.100 || true"); len(macsIn(out)) != 1 {
			return errors.New(out)
		}
		return nil
	})
	for _, a := range addresses {
		s.Eventually("another port is refused", func(context.Context) error {
			if err := s.client.NS.ExchangeTCP(netip.AddrPortFrom(a, 81), 2*time.Second); !errors.Is(err, unix.ECONNREFUSED) {
				return fmt.Errorf("got %v", err)
			}
			return nil
		})
	}

	s.Varve(n1, "cleanup", "--yes", "--cni-bin-dir", t.TempDir(), "--cni-conf-dir", t.TempDir(),
		"--config", filepath.Join(n1.Dir, "agent.yaml"), "--state-dir", n1.State(),
		"--bpf-root", filepath.Join(n1.Dir, "bpf"), "--socket", n1.Socket())
	s.inGroups(n1, "eth0", 0)
	s.answeredBy(s.client)
}

func TestInterfaces(t *testing.T) {
	t.Parallel()
	s := newSite(t, 1)
	n := s.nodes[0]
	s.serve(n)
	s.moveTo(n, "^br")
	s.says(n, false, `L2 policy lan: spec.interfaces ["^br"] matches no interface that serves services (eth0)`)
	s.answeredBy(s.client)

	// A bridge appears, and takes the place of eth0.
	const first, second = "02:00:00:01:00:01", "02:00:00:01:00:02"
	s.remember(s.client, nobody)
	s.Sh(n.NS,
		"ip link add br0 address "+first+" type bridge; ip address add 192.0.2.2/24 dev br0; ip address add 2001:db8::2/64 dev br0 nodad;"+
			"ip link set eth0 master br0; ip link set br0 up; ip address flush dev eth0")
	s.learns(s.client, first)
	s.answeredBy(s.client, first)
	s.reaches(s.client)

	s.remember(s.client, nobody)
	s.Sh(n.NS, "ip link set br0 address "+second)
	s.learns(s.client, second)
	s.answeredBy(s.client, second)

	s.Must(n.Plug(false))
	s.says(n, false, "the link of br0 is down")
	s.remember(s.client, nobody)
	s.Must(n.Plug(true))
	s.learns(s.client, second)
	s.says(n, true, "answers for 2 addresses; interfaces: br0")

	// With the default of Linux 6.1, a socket can join fewer than 400 groups.
	var manifests strings.Builder
	for i := range 1000 {
		if i%20 == 0 {
			fmt.Fprintf(&manifests,
				"---\napiVersion: v1\nkind: Service\nmetadata: {name: s%d}\nspec:\n  ipFamilies: [IPv6]\n  ports: [{port: 80}]\n  externalIPs:\n", i)
		}
		fmt.Fprintf(&manifests, "  - 2001:db8::%x\n", 0x1000+i)
	}
	s.Apply(s.nodes[0], "service", manifests.String())
	s.says(n, true, "answers for 1002 addresses")
	s.inGroups(n, "br0", 1001)
	s.Sh(n.NS, "ip -6 neighbour del proxy 100::7661:7276:6500:100 dev br0")
	s.inGroups(n, "br0", 1001)

	n.Agent.Stop()
	s.Must(n.Start("--kube-proxy-replacement=false"))
	s.says(n, false, "varve does not serve services on this node")
	s.inGroups(n, "br0", 0)
}

func TestOldOwnerFallsSilent(t *testing.T) {
	t.Parallel()
	s := newSite(t, 2)
	n1, n2, cutOff := s.nodes[0], s.nodes[1], s.add("cutoff")
	mac1, mac2 := s.mac(n1, "eth0"), s.mac(n2, "eth0")
	connect := func(bridge string) {
		_, err := s.Switch().Output(t.Context(), "sh", "-ec",
			fmt.Sprintf("ip link set %s master %s; ip link set %s master %[2]s", n2.Port(), bridge, cutOff.Port()))
		s.Must(err)
	}
	_, err := s.Switch().Output(t.Context(), "sh", "-ec", "ip link add island up type bridge")
	s.Must(err)
	s.serve(n1)

	// partition cuts n2 off while it is the owner, and returns when n1 has ended its announcements.
	partition := func(meanwhile func()) {
		s.moveTo(n2)
		s.answeredBy(s.client, mac2)
		s.says(n2, true, "answers for 2 addresses")
		connect("island")
		meanwhile()
		s.moveTo(n1)
		s.Eventually("n1 no longer announces", func(context.Context) error {
			s.says(n1, true, "answers for 2 addresses")
			s.remember(s.client, nobody)
			time.Sleep(1500 * time.Millisecond)
			if out := s.Sh(s.client.NS, "ip neighbour"); strings.Count(out, nobody) != len(addresses) {
				return errors.New(out)
			}
			return nil
		})
		s.answeredBy(cutOff, mac2)
		s.remember(cutOff, mac2)
	}
	heal := func() {
		connect(demo.LANBridge)
		s.learns(cutOff, mac1)
		s.answeredBy(cutOff, mac1)
	}

	t.Log("the agent of the old owner is dead")
	partition(n2.Agent.Kill)
	heal()
	s.reaches(cutOff)

	t.Log("its machine starts again, and cannot read the log")
	s.Must(n2.Lose(testcluster.In, n1), unix.Unmount(filepath.Join(n2.Dir, "bpf"), unix.MNT_DETACH), n2.Restart())
	s.says(n2, false, "2 addresses moved after revision")
	s.answeredBy(s.client, mac1)
	s.Must(n2.LoseNone())

	t.Log("the addresses come back; then the agent runs during a partition")
	partition(func() {})
	heal()
}

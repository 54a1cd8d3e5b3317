package releases

import (
	"context"
	"io"
	"net"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/varve-net/varve/internal/testkit/testbin"
	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/internal/testkit/testns"
)

// behaviour is what others can see of a node's defaults.
type behaviour struct {
	MasqueradesIPv4, MasqueradesIPv6 bool
	PassesFirewall                   bool // a container reaches a port that the host's firewall does not allow
	ListensForNodes                  bool
	MTU                              int // of the container
}

// border is a node with a container and a firewall, and a machine outside that has routes to the container.
type border struct {
	*mixedCluster
	node, other *testcluster.Machine
	client      *testcluster.Container
	listener    *net.TCPListener // outside, on the port that the firewall allows
}

const allowedPort = 443

var outsideIPv6 = netip.MustParseAddr("2001:db8::2")

func newBorder(t *testing.T, binary string) *border {
	b := &border{mixedCluster: newMixedCluster(t)}
	b.node = b.AddMachine("n1")
	b.other = b.outside(b.node)
	b.in(b.node.NS, "ip link set eth0 mtu 1400") // the releases do not heed it
	b.in(b.node.NS, "ip address add 2001:db8::1/64 dev eth0 nodad")
	b.in(b.other.NS, "ip address add 2001:db8::2/64 dev eth0 nodad")
	b.in(b.other.NS, "ip route add fd00:10:244::/64 via 2001:db8::1")
	b.in(b.node.NS, "nft add table inet admin ; add chain inet admin forward { type filter hook forward priority 0 ; policy drop ; } ; "+
		"add rule inet admin forward tcp dport 443 accept ; add rule inet admin forward tcp sport 443 accept")
	b.Must(b.other.NS.Do(func() (err error) {
		b.listener, err = net.ListenTCP("tcp", &net.TCPAddr{Port: allowedPort})
		return err
	}))
	t.Cleanup(func() { b.listener.Close() })
	b.start(b.node, binary, "--dns-proxy=off")
	b.client = b.run(b.node, "client")
	return b
}

// connect opens a connection from the container to the outside, and returns both ends.
func (b *border) connect(to netip.Addr) (client, server net.Conn) {
	b.Helper()
	client, err := b.client.DialTCP(b.Context(), netip.AddrPortFrom(to, allowedPort))
	b.Must(err)
	server, err = b.listener.Accept()
	b.Must(err)
	b.Cleanup(func() { client.Close(); server.Close() })
	return client, server
}

func (b *border) want(when string, want behaviour) {
	b.Helper()
	masquerades := func(to netip.Addr) bool {
		client, server := b.connect(to)
		return client.LocalAddr().String() != server.RemoteAddr().String()
	}
	got := behaviour{MasqueradesIPv4: masquerades(b.other.Addr), MasqueradesIPv6: masquerades(outsideIPv6)}
	wait := silence
	if want.PassesFirewall {
		wait = patience
	}
	got.PassesFirewall = b.client.ExchangeTCP(port80(site), wait) == nil
	if c, err := b.other.NS.DialTCP(b.Context(), netip.AddrPortFrom(b.node.Addr, 4747)); err == nil {
		got.ListensForNodes = true
		c.Close()
	}
	// An agent updates the MTU of running containers in the background, after its start.
	b.Eventually(when+": the MTU", func(context.Context) error {
		return testns.WantMTU(b.client.NS, b.other.Addr, want.MTU)
	})
	got.MTU = want.MTU
	if diff := cmp.Diff(want, got); diff != "" {
		b.Errorf("%s (-want +got):\n%s", when, diff)
	}
}

// A node of the first release must behave as before after its upgrade, and at every later start, except for the
// settings that the user gives. Its open connections to the outside must go on.
func TestDefaultsOfTheFirstRelease(t *testing.T) {
	t.Parallel()
	b := newBorder(t, testbin.Release(t, firstRelease))
	old := behaviour{MTU: 1500}
	b.want("with the release", old)
	old.MTU = 1400
	var open []net.Conn
	for _, to := range []netip.Addr{b.other.Addr, outsideIPv6} {
		client, server := b.connect(to)
		go io.Copy(server, server)
		open = append(open, client)
	}
	for _, when := range []string{"after the upgrade", "at the next start"} {
		b.start(b.node, today, "--dns-proxy=off")
		for _, c := range open {
			if err := testns.RoundTrip(c, when, 20*time.Second); err != nil {
				t.Errorf("%s: the open connection to %s: %v", when, c.RemoteAddr(), err)
			}
		}
		b.want(when, old)
	}
	if said := b.node.Agent.Log(); !strings.Contains(said, "--enable-ipv4-masquerade=false") {
		t.Errorf("the agent does not say which defaults it keeps:\n%s", said)
	}

	b.start(b.node, today, "--dns-proxy=off", "--enable-ipv4-masquerade", "--open-host-firewall", "--cluster-address=:4747")
	b.want("with settings", behaviour{MasqueradesIPv4: true, PassesFirewall: true, ListensForNodes: true, MTU: 1400})
	b.VarveLine(b.node, "token create")
	b.start(b.node, today, "--dns-proxy=off")
	b.want("without the settings again", behaviour{ListensForNodes: true, MTU: 1400}) // a machine may have joined
}

// A node that a later release has run has that release's defaults, even if the first release has set it up.
func TestDefaultsOfALaterRelease(t *testing.T) {
	t.Parallel()
	b := newBorder(t, testbin.Release(t, firstRelease))
	later := behaviour{MasqueradesIPv4: true, MasqueradesIPv6: true, PassesFirewall: true, ListensForNodes: true, MTU: 1500}
	b.start(b.node, testbin.Release(t, secondRelease), "--dns-proxy=off")
	b.want("with the release", later)
	b.start(b.node, today, "--dns-proxy=off")
	later.MTU = 1400
	b.want("after the upgrade", later)
}

// Package l2 tests how nodes answer for the addresses of services, with the real binary, arping and ndisc6. The policies
// select one node at a time, so the tests choose the owner.
package l2

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/varve-net/varve/internal/testkit/testbin"
	"github.com/varve-net/varve/internal/testkit/testcluster"
)

// patience is how long to wait for something that must happen, on a busy machine.
const patience = 2 * time.Minute

var binary string

func TestMain(m *testing.M) { os.Exit(testbin.Main(m, &binary)) }

// addresses are those of the service "web".
var addresses = []netip.Addr{netip.MustParseAddr("192.0.2.100"), netip.MustParseAddr("2001:db8::100")}

type machine = *testcluster.Machine

// site is a network with a client and nodes. The first node is the only voter.
type site struct {
	*testcluster.Kit
	client machine
	nodes  []machine
}

func newSite(t *testing.T, nodes int) *site {
	s := &site{Kit: testcluster.NewKitOf(t, binary)}
	s.Settings = testcluster.BusyMachine + "node-silent-after: 2s\nbpf-lb-sock: false\ndns-proxy: \"off\"\n"
	s.client = s.add("client")
	var join []string
	for i := range nodes {
		m := s.add(fmt.Sprint("n", i+1))
		s.nodes = append(s.nodes, m)
		s.Sh(m.NS, "echo 1 > /proc/sys/net/ipv4/conf/all/rp_filter")
		s.Start(m, join...)
		join = s.Invitation(s.nodes[0], "--worker")
	}
	return s
}

// add makes a machine with both families.
func (s *site) add(name string) machine {
	m := s.AddMachine(name)
	s.Sh(m.NS, fmt.Sprintf("ip link set eth0 down address 02:00:00:00:00:0%[1]d; "+
		"ip link set eth0 up; ip address add 2001:db8::%[1]d/64 dev eth0 nodad", m.Addr.As4()[3]))
	return m
}

// serve makes the service "web", whose backend is a container on a node.
func (s *site) serve(on machine) {
	s.Helper()
	s.EchoTCP(s.Connect(on, "web", "web").NS, 8080, netip.IPv6Unspecified())
	s.Apply(s.nodes[0], "service", `{apiVersion: cilium.io/v2, kind: CiliumLoadBalancerIPPool, `+
		`metadata: {name: lan}, spec: {blocks: [{cidr: 192.0.2.100/32}, {cidr: "2001:db8::100/128"}]}}`)
	s.trafficPolicy("Cluster")
}

func (s *site) trafficPolicy(policy string) {
	s.Helper()
	s.Apply(s.nodes[0], "service",
		`{apiVersion: v1, kind: Service, metadata: {name: web}, spec: {type: LoadBalancer, ipFamilyPolicy: RequireDualStack,
  externalTrafficPolicy: `+policy+`, selector: {app: web}, ports: [{port: 80, targetPort: 8080}]}}`)
}

// moveTo lets only one node announce the addresses, on the interfaces that match some patterns.
func (s *site) moveTo(m machine, interfaces ...string) {
	s.Helper()
	s.Apply(s.nodes[0], "service", fmt.Sprintf(`{apiVersion: cilium.io/v2alpha1, kind: CiliumL2AnnouncementPolicy, metadata: {name: lan},
  spec: {loadBalancerIPs: true, externalIPs: true, interfaces: [%s], nodeSelector: {matchLabels: {kubernetes.io/hostname: %s}}}}`,
		strings.Join(interfaces, ", "), m.Name))
}

var macPattern = regexp.MustCompile(`(?i)\b[0-9a-f]{2}(:[0-9a-f]{2}){5}\b`)

func macsIn(text string) []string {
	return slices.Compact(slices.Sorted(slices.Values(macPattern.FindAllString(strings.ToLower(text), -1))))
}

func (s *site) mac(m machine, device string) string {
	s.Helper()
	return macPattern.FindString(s.Sh(m.NS, "ip -brief link show "+device))
}

// answeredBy waits until exactly these MAC addresses answer a client's questions for both addresses.
func (s *site) answeredBy(client machine, want ...string) {
	s.Helper()
	slices.Sort(want)
	file := filepath.Join(s.TempDir(), "arp")
	s.Eventually(fmt.Sprint("answers of ", want), func(context.Context) error {
		// Without -c, arping waits for further answers.
		out := s.Sh(client.NS, fmt.Sprintf("arping -b -w 1 -I eth0 %s > %s & ndisc6 -m -n -r 1 -w 900 %s eth0 || true; wait; echo ---; cat %[2]s",
			addresses[0], file, addresses[1]))
		ndp, arp, _ := strings.Cut(out, "---")
		bothAsked := strings.Contains(ndp, "Soliciting") && strings.Contains(arp, "Sent")
		if !slices.Equal(macsIn(ndp), want) || !slices.Equal(macsIn(arp), want) || !bothAsked {
			return errors.New(out)
		}
		return nil
	})
}

// remember gives a client entries for the addresses. While it does not use them, only an announcement changes them.
// With extern_learn, the kernel keeps them even if other tests fill its table.
func (s *site) remember(client machine, mac string) {
	s.Helper()
	for _, a := range addresses {
		s.Sh(client.NS, fmt.Sprintf("ip neighbour replace %s lladdr %s dev eth0 nud stale extern_learn", a, mac))
	}
}

// learns waits until a client's entries have a MAC address.
func (s *site) learns(client machine, mac string) {
	s.Helper()
	s.Eventually(client.Name+" learns "+mac, func(context.Context) error {
		out := s.Sh(client.NS, fmt.Sprintf("ip neighbour show %s; ip neighbour show %s", addresses[0], addresses[1]))
		if strings.Count(out, mac) != len(addresses) {
			return errors.New(out)
		}
		return nil
	})
}

// reaches waits until a client has used the service at both addresses.
func (s *site) reaches(client machine) {
	s.Helper()
	for _, a := range addresses {
		s.Eventually(a.String()+" serves", func(context.Context) error { return client.NS.ExchangeTCP(netip.AddrPortFrom(a, 80), 2*time.Second) })
	}
}

// says waits until the check "l2" of a node has a result.
func (s *site) says(m machine, ok bool, text string) {
	s.Helper()
	s.Eventually(m.Name+" says "+text, func(ctx context.Context) error {
		r, err := m.Status(ctx)
		if err != nil {
			return err
		}
		for _, c := range r.Checks {
			if c.Name == "l2" && (c.Ok != ok || !strings.Contains(c.Message, text)) {
				return errors.New(c.String())
			} else if c.Name == "l2" {
				return nil
			}
		}
		return errors.New("it has no such check")
	})
}

// inGroups waits until an interface is a member of so many solicited-node groups of the services' addresses, in IPv6
// and in the filter of its card.
func (s *site) inGroups(m machine, device string, want int) {
	s.Helper()
	s.Eventually(fmt.Sprint(device, " is in ", want, " groups"), func(context.Context) error {
		out := s.Sh(m.NS, "ip maddress show dev "+device)
		for _, pattern := range []string{`ff02::1:ff00:[0-9a-f]{3,4}\b`, `33:33:ff:00:(0[1-9a-f]|[1-9a-f].):`} {
			if got := len(regexp.MustCompile(pattern).FindAllString(out, -1)); got != want {
				return fmt.Errorf("%d times %s", got, pattern)
			}
		}
		return nil
	})
}

// Package releases tests today's binary against the real binaries of the releases, and against data that they have
// written. testdata/README.md says how to add a release.
package releases

import (
	"context"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/varve-net/varve/internal/testkit/testbin"
	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/internal/testkit/testdns"
	"github.com/varve-net/varve/internal/testkit/testns"
)

const (
	// patience is how long to wait for something that must happen, on a busy machine.
	patience = 2 * time.Minute
	// silence is how long to wait for something that must not happen.
	silence = 300 * time.Millisecond
	// firstRelease has no cluster, no services and no firewall rules.
	firstRelease = "0b9c3835"
	// secondRelease has no tiers, no address pools and no archive.
	secondRelease = "1d09b2af"
	// fourthRelease stores one thing more than the third: whether an HTTP request had a query string.
	fourthRelease = "8f5b229b"
	// fifthRelease adds delegates, reverts, rotations of the CA, dead nodes and six corrections.
	fifthRelease = "560ccace"
	// sixthRelease adds summaries of flows, published ports, sets of objects, and the vocabulary of an upgrade.
	sixthRelease = "2a528011"
	// seventhRelease adds thousands of labels, and applies that name the objects which they replace.
	seventhRelease = "cbdaf750"
)

// today is the binary of this source.
var today string

func TestMain(m *testing.M) { os.Exit(testbin.Main(m, &today)) }

// mixedCluster has machines that may run different releases.
type mixedCluster struct {
	*testcluster.Kit
	later time.Duration // how far the clocks of the agents that boot are ahead
}

func newMixedCluster(t *testing.T) *mixedCluster {
	t.Helper()
	w := &mixedCluster{Kit: testcluster.NewKitOf(t, today)}
	w.Settings = testcluster.BusyMachine
	return w
}

// start stops the agent of a machine if it has one, starts that of a binary, and waits until it is ready.
func (w *mixedCluster) start(m *testcluster.Machine, binary string, flags ...string) {
	w.Helper()
	if m.Agent != nil {
		m.Agent.Stop()
	}
	m.Binary = binary
	w.Start(m, flags...)
}

// apply applies a manifest with `varve KIND apply`.
func (w *mixedCluster) apply(m *testcluster.Machine, kind, manifest string) {
	w.Helper()
	file := filepath.Join(m.Dir, "manifest.yaml")
	w.Must(os.WriteFile(file, []byte(manifest), 0o600))
	w.VarveLine(m, kind+" apply -f "+file)
	w.Ready(m)
}

// in runs a program in a namespace. Spaces separate the arguments.
func (w *mixedCluster) in(ns *testns.NS, command string) string {
	w.Helper()
	words := strings.Fields(command)
	out := w.Exec(ns, words[0], words[1:]...)
	return out
}

// run connects a container in the namespace shop. It has the label app=NAME, and an echo server on port 80 (http).
func (w *mixedCluster) run(m *testcluster.Machine, name string) *testcluster.Container {
	w.Helper()
	c := w.Connect(m, "shop/"+name, name, "--port", "http=80/tcp")
	w.EchoTCP(c.NS, 80, c.Addrs()...)
	return c
}

func port80(a netip.Addr) netip.AddrPort { return netip.AddrPortFrom(a, 80) }

func (w *mixedCluster) echo(ns *testns.NS, addrs ...netip.AddrPort) {
	w.Helper()
	for _, at := range addrs {
		server, err := ns.EchoTCP(at)
		w.Must(err)
		w.Cleanup(func() { server.Close() })
	}
}

func (w *mixedCluster) reaches(from *testcluster.Container, to netip.AddrPort) {
	w.Helper()
	w.Eventually(from.Name()+" to "+to.String(), func(context.Context) error { return from.ExchangeTCP(to, 2*time.Second) })
}

func (w *mixedCluster) blocked(from *testcluster.Container, to netip.AddrPort) {
	w.Helper()
	if from.ExchangeTCP(to, silence) == nil {
		w.Errorf("%s reaches %s", from.Name(), to)
	}
}

// namesPolicy lets shop/client ask the second machine for names under good.test, and connect to their addresses.
const namesPolicy = `
apiVersion: cilium.io/v2
kind: CiliumNetworkPolicy
metadata: {name: names, namespace: shop}
spec:
  endpointSelector: {matchLabels: {app: client}}
  egress:
  - toCIDR: [192.0.2.2/32]
    toPorts: [{ports: [{port: "53", protocol: ANY}], rules: {dns: [{matchPattern: "*.good.test"}]}}]
  - toFQDNs: [{matchPattern: "*.good.test"}]
    toPorts: [{ports: [{port: "80", protocol: TCP}]}]
`

// site is the address of every DNS name.
var site = netip.MustParseAddr("192.0.2.100")

// outside adds a machine without an agent, which has a route to the containers of a node. It has a DNS server, and
// an echo server at site.
func (w *mixedCluster) outside(node *testcluster.Machine) *testcluster.Machine {
	w.Helper()
	m := w.AddMachine("outside")
	w.in(m.NS, "ip route add 10.244.0.0/24 via "+node.Addr.String())
	w.in(m.NS, "ip address add "+site.String()+"/24 dev eth0")
	w.echo(m.NS, port80(site))
	w.ServeDNS(m.NS, m.Addr, testdns.HasAddress(site))
	return m
}

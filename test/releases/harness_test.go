// Package releases tests today's binary against the real binaries of the releases, and against data that they have
// written. testdata/README.md says how to add a release.
package releases

import (
	"context"
	"encoding/json"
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
	"github.com/varve-net/varve/internal/testkit/testwait"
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
)

// today is the binary of this source.
var today string

func TestMain(m *testing.M) { os.Exit(testbin.Main(m, &today)) }

// world has machines on one switch. Their files are below dir.
type world struct {
	*testing.T
	cluster *testcluster.Cluster
	dir     string
	later   time.Duration // how far the clocks of the agents that boot are ahead
}

func newWorld(t *testing.T) *world {
	t.Helper()
	dir, err := os.MkdirTemp("", "varve-") // t.TempDir is too long for the paths of sockets
	if err != nil {
		t.Fatal(err)
	}
	w := &world{T: t, dir: dir}
	t.Cleanup(func() { w.must(os.RemoveAll(dir)) })
	w.cluster, err = testcluster.New(today, dir, "r")
	w.must(err)
	w.cluster.Settings = testcluster.BusyMachine
	t.Cleanup(func() { w.must(w.cluster.Close()) })
	return w
}

func (w *world) must(err error) {
	w.Helper()
	if err != nil {
		w.Fatal(err)
	}
}

func (w *world) eventually(what string, check func(context.Context) error) {
	w.Helper()
	testwait.Within(w, patience, what, check)
}

// machine adds a machine. The first has the address 192.0.2.1, the second 192.0.2.2, and so on.
func (w *world) machine(name string) *testcluster.Machine {
	w.Helper()
	m, err := w.cluster.Add(name)
	w.must(err)
	w.Cleanup(func() {
		if w.Failed() && m.Agent != nil {
			w.Logf("the last agent of %s:\n%s", name, m.Agent.Log())
		}
	})
	return m
}

// start stops the agent of a machine if it has one, starts that of a binary, and waits until it is ready.
func (w *world) start(m *testcluster.Machine, binary string, flags ...string) {
	w.Helper()
	if m.Agent != nil {
		m.Agent.Stop()
	}
	m.Binary = binary
	w.must(m.Start(flags...))
	w.ready(m)
}

func (w *world) ready(m *testcluster.Machine) {
	w.Helper()
	ctx, cancel := context.WithTimeout(w.Context(), patience)
	defer cancel()
	_, err := m.Ready(ctx)
	w.must(err)
}

// varve runs a command with the binary of a machine. Spaces separate the arguments.
func (w *world) varve(m *testcluster.Machine, command string) string {
	w.Helper()
	out, err := m.Varve(w.Context(), strings.Fields(command)...)
	w.must(err)
	return out
}

// apply applies a manifest with `varve KIND apply`.
func (w *world) apply(m *testcluster.Machine, kind, manifest string) {
	w.Helper()
	file := filepath.Join(m.Dir, "manifest.yaml")
	w.must(os.WriteFile(file, []byte(manifest), 0o600))
	w.varve(m, kind+" apply -f "+file)
	w.ready(m)
}

// in runs a program in a namespace. Spaces separate the arguments.
func (w *world) in(ns *testns.NS, command string) string {
	w.Helper()
	words := strings.Fields(command)
	out, err := ns.Output(w.Context(), words[0], words[1:]...)
	w.must(err)
	return out
}

// container is a network namespace that a node has connected.
type container struct {
	*testns.NS
	ipv4, ipv6 netip.Addr
}

// run connects a container in the namespace shop. It has the label app=NAME, and an echo server on port 80 (http).
func (w *world) run(m *testcluster.Machine, name string) *container {
	w.Helper()
	ns, err := testns.New(name)
	w.must(err)
	w.Cleanup(func() { w.must(ns.Close()) })
	w.varve(m, "endpoint add shop/"+name+" --netns "+ns.Path()+" --labels app="+name+" --port http=80/tcp")
	var got struct {
		Endpoint struct{ IPv4, IPv6 netip.Addr }
	}
	w.must(json.Unmarshal([]byte(w.varve(m, "endpoint get shop/"+name+" -o json")), &got))
	c := &container{ns, got.Endpoint.IPv4, got.Endpoint.IPv6}
	w.echo(ns, port80(c.ipv4), port80(c.ipv6))
	return c
}

func port80(a netip.Addr) netip.AddrPort { return netip.AddrPortFrom(a, 80) }

func (w *world) echo(ns *testns.NS, addrs ...netip.AddrPort) {
	w.Helper()
	for _, at := range addrs {
		server, err := ns.EchoTCP(at)
		w.must(err)
		w.Cleanup(func() { server.Close() })
	}
}

func (w *world) reaches(from *container, to netip.AddrPort) {
	w.Helper()
	w.eventually(from.Name()+" to "+to.String(), func(context.Context) error { return from.ExchangeTCP(to, 2*time.Second) })
}

func (w *world) blocked(from *container, to netip.AddrPort) {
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
func (w *world) outside(node *testcluster.Machine) *testcluster.Machine {
	w.Helper()
	m := w.machine("outside")
	w.in(m.NS, "ip route add 10.244.0.0/24 via "+node.Addr.String())
	w.in(m.NS, "ip address add "+site.String()+"/24 dev eth0")
	w.echo(m.NS, port80(site))
	stop, err := testdns.Serve(m.NS, m.Addr, testdns.HasAddress(site))
	w.must(err)
	w.Cleanup(stop)
	return m
}

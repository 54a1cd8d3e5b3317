package drill

import (
	"context"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/internal/testkit/testdns"
	"github.com/varve-net/varve/internal/testkit/testns"
	"github.com/varve-net/varve/internal/x/netns"
)

// westCluster is the cluster west, with three voters and a worker. The cluster east is connected to it. The machine outside
// has a DNS server, a client of the load balancer, and a subscriber.
type westCluster struct {
	*testcluster.Kit
	outside, n1, n2, n3, worker, east *testcluster.Machine

	voters    []*testcluster.Machine
	archive   string // the folder that the agents write to; empty: none
	token     string // the id of a token that all copies have
	changed   bool   // the cluster has the change that the copies lack
	recovered bool   // the cluster has begun an epoch

	web, client, stranger, onWorker, inEast *container
	containers                              map[*testcluster.Machine][]*container
	made                                    int // counts containers and notes, for their names
	service                                 netip.AddrPort

	subscriber
}

func newWestCluster(t *testing.T) *westCluster {
	t.Helper()
	w := &westCluster{Kit: testcluster.NewKitOf(t, binary), archive: t.TempDir(), containers: map[*testcluster.Machine][]*container{}}
	w.Settings = testcluster.BusyMachine + "node-silent-after: 1500ms\n" // a machine waits three times this long for the name of a lost one
	w.outside = w.AddMachine("outside")
	w.n1 = w.AddMachine("n1")
	w.n2 = w.AddMachine("n2")
	w.n3 = w.AddMachine("n3")
	w.worker = w.AddMachine("w1")
	w.east = w.AddMachine("east")
	w.voters = []*testcluster.Machine{w.n1, w.n2, w.n3}

	w.Must(w.east.Start(append(pools(9), "--bpf-lb-sock=false")...))
	w.start(w.n1)
	for _, m := range w.voters[1:] {
		w.Must(m.Start(append(w.flags(), w.Invitation(w.n1)...)...))
	}
	w.token = w.PrintsMatch(w.n1, `\n(\S+)`, "token", "list")[1]
	w.start(w.worker, w.Invitation(w.n1, "--worker")...)
	for _, m := range []*testcluster.Machine{w.n2, w.n3, w.east} {
		w.Ready(m)
	}
	w.connect()
	w.serveOutside()
	w.Varve(w.n1, "policy", "apply", "-f", "testdata/policies.yaml")
	w.Varve(w.n1, "service", "apply", "-f", "testdata/services.yaml")
	w.service = netip.MustParseAddrPort(w.PrintsMatch(w.n1, `10\.96\.\d+\.\d+`, "service", "get", "web")[0] + ":80")
	w.inEast = w.run(w.east, "client")
	w.runWorkloads()
	w.certify()
	w.subscribe()
	w.checkLeader()
	w.checkPackets()
	w.checkSubscriber(false)
	return w
}

// begin names a run. It is no subtest, because each run needs the cluster that the last one has left.
func (w *westCluster) begin(run string) {
	w.Helper()
	w.Logf("%s %s", time.Now().UTC().Format(time.TimeOnly), run)
}

func pools(part int) []string {
	return []string{
		"--cluster-pool-ipv4-cidr", fmt.Sprintf("10.%d.0.0/16", part), "--cluster-pool-ipv6-cidr", fmt.Sprintf("fd00:%d::/48", part),
	}
}

// flags are those of the agents of west.
func (w *westCluster) flags() (flags []string) {
	if w.archive != "" {
		flags = []string{"--archive", w.archive}
	}
	return append(append(flags, "--archive-interval", "200ms", "--bpf-lb-sock=false"), pools(8)...)
}

func (w *westCluster) start(m *testcluster.Machine, more ...string) {
	w.Helper()
	w.Start(m, append(w.flags(), more...)...)
}

// background starts a varve command with one variable.
func (w *westCluster) background(m *testcluster.Machine, variable string, args ...string) *netns.Process {
	w.Helper()
	p, err := netns.Start(m.NS, "env", append([]string{variable, binary}, args...)...)
	w.Must(err)
	w.Cleanup(p.Kill)
	return p
}

func (w *westCluster) revision() uint64 {
	w.Helper()
	s, err := w.n1.Status(w.Context())
	w.Must(err)
	return s.Revision
}

func (w *westCluster) connect() {
	line := strings.Fields(w.Varve(w.n1, "clustermesh", "invite", "--as", "east"))
	w.Varve(w.east, append(line[1:], "--as", "west")...)
}

// serveOutside starts a DNS server that answers with the machine's address, and an echo server there.
func (w *westCluster) serveOutside() {
	w.Exec(w.outside.NS, "ip", "route", "add", "10.8.0.0/24", "via", w.n1.Addr.String())
	w.ServeDNS(w.outside.NS, w.outside.Addr, testdns.HasAddress(w.outside.Addr))
	w.EchoTCP(w.outside.NS, 80, w.outside.Addr)
}

// container has echo servers on the ports 80 and 81.
type container struct {
	*testns.NS
	addr   netip.Addr
	echoes []*netns.Echo
	closed bool
}

func (c *container) at(port uint16) netip.AddrPort { return netip.AddrPortFrom(c.addr, port) }

func (c *container) close() {
	if !c.closed {
		for _, e := range c.echoes {
			_ = e.Close()
		}
		_ = c.Close()
	}
	c.closed = true
}

func (w *westCluster) run(m *testcluster.Machine, app string) *container {
	w.Helper()
	w.made++
	name := fmt.Sprint(app, w.made)
	connected := w.Connect(m, name, app)
	c := &container{NS: connected.NS, addr: connected.IPv4}
	w.Cleanup(c.close)
	for _, port := range []uint16{80, 81} {
		echo, err := c.EchoTCP(c.at(port))
		w.Must(err)
		c.echoes = append(c.echoes, echo)
	}
	w.containers[m] = append(w.containers[m], c)
	return c
}

// runWorkloads starts the containers of the machines that have none.
func (w *westCluster) runWorkloads() {
	if w.containers[w.n1] == nil {
		w.web, w.client, w.stranger = w.run(w.n1, "web"), w.run(w.n1, "client"), w.run(w.n1, "stranger")
	}
	if w.containers[w.worker] == nil {
		w.onWorker = w.run(w.worker, "client")
	}
}

func (w *westCluster) closeContainers(m *testcluster.Machine) {
	for _, c := range w.containers[m] {
		c.close()
	}
	delete(w.containers, m)
}

// loseMachine leaves an empty machine with the same name and address.
func (w *westCluster) loseMachine(m *testcluster.Machine) {
	m.Agent.Kill()
	w.Varve(m, "cleanup", "--yes", "--state-dir", m.State(), "--bpf-root",
		filepath.Join(m.Dir, "bpf"), "--config", filepath.Join(m.Dir, "agent.yaml"))
	w.closeContainers(m)
	w.Must(os.RemoveAll(m.State()))
}

// loseObjects deletes objects of all kinds, and waits until packets show that.
func (w *westCluster) loseObjects() {
	for _, name := range []string{"web", "client", "ccg/offices", "clnp/guard"} {
		w.Varve(w.n1, "policy", "delete", name)
	}
	w.Varve(w.n1, "service", "delete", "web")
	for _, name := range edgeObjects {
		w.Varve(w.n1, "service", "edge", "delete", name)
	}
	w.Eventually("a change for packets", func(context.Context) error { return w.reaches(w.stranger, w.web.at(81)) })
}

// changeAfterTheCopies lets the stranger in, and waits until all nodes and the subscriber know that.
func (w *westCluster) changeAfterTheCopies() {
	if !w.changed {
		w.Varve(w.n1, "policy", "apply", "-f", "testdata/later.yaml")
		w.changed = true
		w.checkLeader()
		w.checkSubscriber(false)
	}
}

package drill

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/netns"
	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/internal/testkit/testdns"
	"github.com/varve-net/varve/internal/testkit/testns"
	"github.com/varve-net/varve/internal/testkit/testwait"
)

// world is the cluster west, with three voters and a worker. The cluster east is connected to it. The machine outside
// has a DNS server, a client of the load balancer, and a subscriber.
type world struct {
	*testing.T
	*testcluster.Cluster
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

func newWorld(t *testing.T) *world {
	t.Helper()
	c, err := testcluster.New(binary, t.TempDir(), "dr")
	if err != nil {
		t.Fatal(err)
	}
	c.Settings = testcluster.BusyMachine + "node-silent-after: 1500ms\n" // a machine waits three times this long for the name of a lost one
	w := &world{T: t, Cluster: c, archive: t.TempDir(), containers: map[*testcluster.Machine][]*container{}}
	t.Cleanup(func() { w.check(c.Close()) })
	w.outside, w.n1, w.n2, w.n3, w.worker, w.east = w.machine("outside"), w.machine("n1"), w.machine("n2"), w.machine("n3"), w.machine("w1"), w.machine("east")
	w.voters = []*testcluster.Machine{w.n1, w.n2, w.n3}

	w.check(w.east.Start(append(pools(9), "--bpf-lb-sock=false")...))
	w.start(w.n1)
	invitation := strings.Fields(w.varve(w.n1, "token", "create"))[2:]
	for _, m := range w.voters[1:] {
		w.check(m.Start(append(w.flags(), invitation...)...))
	}
	w.token = w.says(w.n1, `\n(\S+)`, "token", "list")[1]
	w.start(w.worker, w.workerInvitation()...)
	w.ready(w.east)
	w.connect()
	w.serveOutside()
	w.varve(w.n1, "policy", "apply", "-f", "testdata/policies.yaml")
	w.varve(w.n1, "service", "apply", "-f", "testdata/services.yaml")
	w.service = netip.MustParseAddrPort(w.says(w.n1, `10\.96\.\d+\.\d+`, "service", "get", "web")[0] + ":80")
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
func (w *world) begin(run string) {
	w.Helper()
	w.Logf("%s %s", time.Now().UTC().Format(time.TimeOnly), run)
}

func (w *world) check(err error) {
	w.Helper()
	if err != nil {
		w.Fatal(err)
	}
}

func (w *world) machine(name string) *testcluster.Machine {
	m, err := w.Add(name)
	w.check(err)
	w.Cleanup(func() {
		if w.Failed() && m.Agent != nil {
			w.Logf("the agent of %s:\n%s", m.Name, m.Agent.Log())
		}
	})
	return m
}

func pools(part int) []string {
	return []string{"--cluster-pool-ipv4-cidr", fmt.Sprintf("10.%d.0.0/16", part), "--cluster-pool-ipv6-cidr", fmt.Sprintf("fd00:%d::/48", part)}
}

// flags are those of the agents of west.
func (w *world) flags() (flags []string) {
	if w.archive != "" {
		flags = []string{"--archive", w.archive}
	}
	return append(append(flags, "--archive-interval", "200ms", "--bpf-lb-sock=false"), pools(8)...)
}

func (w *world) start(m *testcluster.Machine, more ...string) {
	w.Helper()
	w.check(m.Start(append(w.flags(), more...)...))
	w.ready(m)
}

func (w *world) ready(m *testcluster.Machine) {
	w.Helper()
	ctx, cancel := context.WithTimeout(w.Context(), testwait.Patience)
	defer cancel()
	_, err := m.Ready(ctx)
	w.check(err)
}

func (w *world) varve(m *testcluster.Machine, args ...string) string {
	w.Helper()
	out, err := m.Varve(w.Context(), args...)
	w.check(err)
	return out
}

// background starts a varve command with one variable.
func (w *world) background(m *testcluster.Machine, variable string, args ...string) *netns.Process {
	w.Helper()
	p, err := netns.Start(m.NS, "env", append([]string{variable, binary}, args...)...)
	w.check(err)
	w.Cleanup(p.Kill)
	return p
}

func (w *world) eventually(what string, try func(context.Context) error) {
	w.Helper()
	testwait.Until(w, what, try)
}

// says waits until the output of a command matches, and returns the groups.
func (w *world) says(m *testcluster.Machine, pattern string, args ...string) (groups []string) {
	w.Helper()
	w.eventually(pattern+" at "+m.Name, func(ctx context.Context) error {
		out, err := m.Varve(ctx, args...)
		if groups = regexp.MustCompile(pattern).FindStringSubmatch(out); groups == nil {
			return errors.Join(errors.New(out), err)
		}
		return nil
	})
	return groups
}

func status(ctx context.Context, m *testcluster.Machine) (*varvev1.StatusResponse, error) {
	r, err := m.Client.Agent.Status(ctx, connect.NewRequest(&varvev1.StatusRequest{}))
	if err != nil {
		return nil, fmt.Errorf("%s: %w", m.Name, err)
	}
	return r.Msg, nil
}

func (w *world) revision() uint64 {
	w.Helper()
	s, err := status(w.Context(), w.n1)
	w.check(err)
	return s.Revision
}

func (w *world) workerInvitation() []string {
	return strings.Fields(w.varve(w.n1, "token", "create", "--worker"))[2:]
}

func (w *world) connect() {
	line := strings.Fields(w.varve(w.n1, "clustermesh", "invite", "--as", "east"))
	w.varve(w.east, append(line[1:], "--as", "west")...)
}

// serveOutside starts a DNS server that answers with the machine's address, and an echo server there.
func (w *world) serveOutside() {
	_, err := w.outside.NS.Output(w.Context(), "ip", "route", "add", "10.8.0.0/24", "via", w.n1.Addr.String())
	w.check(err)
	stop, err := testdns.Serve(w.outside.NS, w.outside.Addr, testdns.HasAddress(w.outside.Addr))
	w.check(err)
	echo, err := w.outside.NS.EchoTCP(netip.AddrPortFrom(w.outside.Addr, 80))
	w.check(err)
	w.Cleanup(func() { stop(); _ = echo.Close() })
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

func (w *world) run(m *testcluster.Machine, app string) *container {
	w.Helper()
	w.made++
	name := fmt.Sprint(app, w.made)
	ns, err := testns.New("dr-" + name)
	w.check(err)
	c := &container{NS: ns}
	w.Cleanup(c.close)
	w.varve(m, "endpoint", "add", name, "--netns", ns.Path(), "--labels", "app="+app)
	var got struct{ Endpoint struct{ IPv4 netip.Addr } }
	w.check(json.Unmarshal([]byte(w.varve(m, "endpoint", "get", name, "-o", "json")), &got))
	c.addr = got.Endpoint.IPv4
	for _, port := range []uint16{80, 81} {
		echo, err := ns.EchoTCP(c.at(port))
		w.check(err)
		c.echoes = append(c.echoes, echo)
	}
	w.containers[m] = append(w.containers[m], c)
	return c
}

// runWorkloads starts the containers of the machines that have none.
func (w *world) runWorkloads() {
	if w.containers[w.n1] == nil {
		w.web, w.client, w.stranger = w.run(w.n1, "web"), w.run(w.n1, "client"), w.run(w.n1, "stranger")
	}
	if w.containers[w.worker] == nil {
		w.onWorker = w.run(w.worker, "client")
	}
}

func (w *world) closeContainers(m *testcluster.Machine) {
	for _, c := range w.containers[m] {
		c.close()
	}
	delete(w.containers, m)
}

// loseMachine leaves an empty machine with the same name and address.
func (w *world) loseMachine(m *testcluster.Machine) {
	m.Agent.Kill()
	w.varve(m, "cleanup", "--yes", "--state-dir", m.State(), "--bpf-root", filepath.Join(m.Dir, "bpf"), "--config", filepath.Join(m.Dir, "agent.yaml"))
	w.closeContainers(m)
	w.check(os.RemoveAll(m.State()))
}

// loseObjects deletes objects of all kinds, and waits until packets show that.
func (w *world) loseObjects() {
	for _, name := range []string{"web", "client", "ccg/offices", "clnp/guard"} {
		w.varve(w.n1, "policy", "delete", name)
	}
	w.varve(w.n1, "service", "delete", "web")
	for _, name := range edgeObjects {
		w.varve(w.n1, "service", "edge", "delete", name)
	}
	w.eventually("a change for packets", func(context.Context) error { return w.reaches(w.stranger, w.web.at(81)) })
}

// changeAfterTheCopies lets the stranger in, and waits until all nodes and the subscriber know that.
func (w *world) changeAfterTheCopies() {
	if !w.changed {
		w.varve(w.n1, "policy", "apply", "-f", "testdata/later.yaml")
		w.changed = true
		w.checkLeader()
		w.checkSubscriber(false)
	}
}

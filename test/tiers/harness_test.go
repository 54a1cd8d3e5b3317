// Package tiers tests ClusterNetworkPolicy with the real binary on two nodes, without Kubernetes.
package tiers

import (
	"context"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/testkit/testbin"
	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/internal/testkit/testns"
	"github.com/varve-net/varve/internal/testkit/testwait"
)

const (
	patience = 2 * time.Minute        // for what must happen
	silence  = 300 * time.Millisecond // for answers that must not come
)

var binary string

func TestMain(m *testing.M) { os.Exit(testbin.Main(m, &binary)) }

// party is a container or a machine. It has echo servers on the ports 80 to 83.
type party struct {
	name string // as commands take it
	ns   *testns.NS
	addr netip.Addr
}

// world has two nodes, and a machine outside of the cluster.
type world struct {
	*testing.T
	n1, n2, outside *testcluster.Machine
}

func newWorld(t *testing.T) *world {
	w := &world{T: t}
	c, err := testcluster.New(binary, t.TempDir(), "t")
	w.must(err)
	t.Cleanup(func() { w.must(c.Close()) })
	c.Settings = testcluster.BusyMachine + "tofqdns-proxy-response-max-delay: 30s\n"
	add := func(name string) *testcluster.Machine {
		m, err := c.Add(name)
		w.must(err)
		t.Cleanup(func() {
			if t.Failed() && m.Agent != nil {
				t.Logf("the agent of %s:\n%s", name, m.Agent.Log())
			}
		})
		return m
	}
	w.n1, w.n2, w.outside = add("n1"), add("n2"), add("outside")
	w.must(w.n1.Start("--node-labels", "role=control"))
	w.ready(w.n1)
	w.must(w.n2.Start(append(strings.Fields(w.varve(w.n1, "token create"))[2:], "--node-labels", "role=worker")...))
	w.ready(w.n2)
	return w
}

func (w *world) must(err error) {
	w.Helper()
	if err != nil {
		w.Fatal(err)
	}
}

func (w *world) ready(m *testcluster.Machine) *varvev1.StatusResponse {
	w.Helper()
	ctx, cancel := context.WithTimeout(w.Context(), patience)
	defer cancel()
	status, err := m.Ready(ctx)
	w.must(err)
	return status
}

// settle waits until both nodes enforce the newest revision, and returns it.
func (w *world) settle() (revision uint64) {
	w.Helper()
	testwait.Within(w, patience, "both nodes enforce the same revision", func(context.Context) error {
		a, b := w.ready(w.n1), w.ready(w.n2)
		if revision = a.GetRevision(); revision != b.GetRevision() {
			return fmt.Errorf("revisions %d and %d", revision, b.GetRevision())
		}
		return nil
	})
	return revision
}

func (w *world) varve(m *testcluster.Machine, command string) string {
	w.Helper()
	out, err := m.Varve(w.Context(), strings.Fields(command)...)
	w.must(err)
	return out
}

// says waits until a command prints all the words, whatever its exit code.
func (w *world) says(m *testcluster.Machine, command string, words ...string) {
	w.Helper()
	testwait.Within(w, patience, "varve "+command, func(ctx context.Context) error {
		out, err := m.Varve(ctx, strings.Fields(command)...)
		for _, word := range words {
			if !strings.Contains(fmt.Sprint(out, err), word) {
				return fmt.Errorf("no %q in:\n%s%w", word, out, err)
			}
		}
		return nil
	})
}

// verify waits until the maps of both nodes equal the tables of the log, and the log explains all that was in force.
func (w *world) verify() {
	w.Helper()
	for _, m := range []*testcluster.Machine{w.n1, w.n2} {
		w.says(m, "status --verify", "equal to the tables computed from the log")
		w.says(m, "audit verify", "the log explains everything that was in force")
	}
}

// file writes manifests to a file, and returns its path.
func (w *world) file(manifests ...string) string {
	w.Helper()
	path := filepath.Join(w.TempDir(), "policy.yaml")
	w.must(os.WriteFile(path, []byte(strings.Join(manifests, "\n---\n")), 0o600))
	return path
}

// apply applies manifests, and returns a revision at which they are in force.
func (w *world) apply(manifests ...string) uint64 {
	w.Helper()
	w.varve(w.n1, "policy apply "+w.file(manifests...))
	return w.settle()
}

func (w *world) serve(p party) party {
	w.Helper()
	for port := uint16(80); port <= 83; port++ {
		echo, err := p.ns.EchoTCP(netip.AddrPortFrom(p.addr, port))
		w.must(err)
		w.Cleanup(func() { w.must(echo.Close()) })
	}
	return p
}

func (w *world) machine(m *testcluster.Machine) party {
	return w.serve(party{m.Addr.String(), m.NS, m.Addr})
}

// container adds a container with the label app=NAME, to which the machine outside has a route.
func (w *world) container(m *testcluster.Machine, name string) party {
	w.Helper()
	ns, err := testns.New(name)
	w.must(err)
	w.Cleanup(func() { w.must(ns.Close()) })
	added, err := m.Client.Endpoints.Add(w.Context(), connect.NewRequest(&varvev1.AddEndpointRequest{
		Name: name, Labels: map[string]string{"app": name}, Netns: ns.Path(),
	}))
	w.must(err)
	addr := netip.MustParseAddr(added.Msg.GetEndpoint().GetIpv4())
	_, err = w.outside.NS.Output(w.Context(), "ip", "route", "add", addr.String(), "via", m.Addr.String())
	w.must(err)
	return w.serve(party{name, ns, addr})
}

// question returns the flags with which commands ask about a connection.
func question(from, to party, port uint16) string {
	return fmt.Sprintf(" --from %s --to %s --port %d/tcp", from.name, to.name, port)
}

// passes checks that a connection works, and that policy verdict allows it with these words.
func (w *world) passes(from, to party, port uint16, words ...string) {
	w.Helper()
	testwait.Within(w, patience, "a connection"+question(from, to, port), func(context.Context) error {
		return from.ns.ExchangeTCP(netip.AddrPortFrom(to.addr, port), 5*time.Second)
	})
	w.says(w.n1, "policy verdict"+question(from, to, port), append(words, "allowed  ")...)
}

// drops checks that a node drops a connection, and that policy verdict denies it with these words.
func (w *world) drops(from, to party, port uint16, words ...string) {
	w.Helper()
	at := netip.AddrPortFrom(to.addr, port)
	testwait.Within(w, patience, "a recorded drop"+question(from, to, port), func(ctx context.Context) error {
		if from.ns.ExchangeTCP(at, silence) == nil { // on a busy machine, the time may be over before a packet is sent
			w.Errorf("the connection%s works", question(from, to, port))
			return nil
		}
		out, err := w.n1.Varve(ctx, "observe", "--all-nodes", "--verdict", "DROPPED", "--last", "100")
		if err == nil && !strings.Contains(out, at.String()+" TCP policy") {
			return fmt.Errorf("no drop for %s in:\n%s", at, out)
		}
		return err
	})
	w.says(w.n1, "policy verdict"+question(from, to, port), append(words, "denied  ")...)
}

// Package tiers tests ClusterNetworkPolicy with the real binary on two nodes, without Kubernetes.
package tiers

import (
	"context"
	"fmt"
	"net/netip"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/varve-net/varve/internal/testkit/testbin"
	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/internal/testkit/testns"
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

// twoNodes has two nodes, and a machine outside of the cluster.
type twoNodes struct {
	*testcluster.Kit
	n1, n2, outside *testcluster.Machine
}

func newTwoNodes(t *testing.T) *twoNodes {
	w := &twoNodes{Kit: testcluster.NewKitOf(t, binary)}
	w.Settings = testcluster.BusyMachine + "tofqdns-proxy-response-max-delay: 30s\n"
	w.n1, w.n2, w.outside = w.AddMachine("n1"), w.AddMachine("n2"), w.AddMachine("outside")
	w.Start(w.n1, "--node-labels", "role=control")
	w.Start(w.n2, append(w.Invitation(w.n1), "--node-labels", "role=worker")...)
	return w
}

// settle waits until both nodes enforce the newest revision, and returns it.
func (w *twoNodes) settle() (revision uint64) {
	w.Helper()
	w.Eventually("both nodes enforce the same revision", func(context.Context) error {
		a, b := w.Ready(w.n1), w.Ready(w.n2)
		revision = a.GetRevision()
		if revision != b.GetRevision() {
			return fmt.Errorf("revisions %d and %d", revision, b.GetRevision())
		}
		return nil
	})
	return revision
}

// verify waits until the maps of both nodes equal the tables of the log, and the log explains all that was in force.
func (w *twoNodes) verify() {
	w.Helper()
	for _, m := range []*testcluster.Machine{w.n1, w.n2} {
		w.Prints(m, "status --verify -o wide", "equal to the tables computed from the log")
		w.Prints(m, "audit verify", "the log explains everything that was in force")
	}
}

// file writes manifests to a file, and returns its path.
func (w *twoNodes) file(manifests ...string) string {
	w.Helper()
	return w.File("policy.yaml", strings.Join(manifests, "\n---\n"))
}

// apply applies manifests, and returns a revision at which they are in force.
func (w *twoNodes) apply(manifests ...string) uint64 {
	w.Helper()
	w.VarveLine(w.n1, "policy apply "+w.file(manifests...))
	return w.settle()
}

func (w *twoNodes) serve(p party) party {
	w.Helper()
	for port := uint16(80); port <= 83; port++ {
		w.EchoTCP(p.ns, port, p.addr)
	}
	return p
}

func (w *twoNodes) machine(m *testcluster.Machine) party {
	return w.serve(party{m.Addr.String(), m.NS, m.Addr})
}

// container adds a container with the label app=NAME, to which the machine outside has a route.
func (w *twoNodes) container(m *testcluster.Machine, name string) party {
	w.Helper()
	ns, addr := w.ConnectByAPI(m, name, map[string]string{"app": name})
	w.Exec(w.outside.NS, "ip", "route", "add", addr.String(), "via", m.Addr.String())
	return w.serve(party{name, ns, addr})
}

// question returns the flags with which commands ask about a connection.
func question(from, to party, port uint16) string {
	return fmt.Sprintf(" --from %s --to %s --port %d/tcp", from.name, to.name, port)
}

// passes checks that a connection works, and that policy verdict allows it with these words.
func (w *twoNodes) passes(from, to party, port uint16, words ...string) {
	w.Helper()
	w.Eventually("a connection"+question(from, to, port), func(context.Context) error {
		return from.ns.ExchangeTCP(netip.AddrPortFrom(to.addr, port), 5*time.Second)
	})
	w.Prints(w.n1, "policy verdict"+question(from, to, port), append(words, "allowed  ")...)
}

// drops checks that a node drops a connection, and that policy verdict denies it with these words.
func (w *twoNodes) drops(from, to party, port uint16, words ...string) {
	w.Helper()
	at := netip.AddrPortFrom(to.addr, port)
	w.Eventually("a recorded drop"+question(from, to, port), func(ctx context.Context) error {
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
	w.Prints(w.n1, "policy verdict"+question(from, to, port), append(words, "denied  ")...)
}

package cluster

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/varve-net/varve/cluster"
	"github.com/varve-net/varve/cluster/member"
	"github.com/varve-net/varve/cluster/trust"
	"github.com/varve-net/varve/internal/testkit/testcluster"
)

// recover runs `varve cluster recover` on a machine whose agent does not run.
func (w *testCluster) recover(m *testcluster.Machine) string {
	w.Helper()
	return w.Varve(m, "cluster", "recover", "--yes", "--state-dir", m.State(), "--config", filepath.Join(m.Dir, "agent.yaml"))
}

// Only the first of two machines votes, and it is lost. The second one must continue with the log of both,
// and accept new nodes.
func TestRecoverFromAFollower(t *testing.T) {
	t.Parallel()
	w := found(t)
	follower := w.join("n2")
	web := w.connect(follower, "web", "web")
	w.apply(w.nodes[0], "before")
	w.equal()
	if out := w.Varve(w.nodes[0], "log", "verify", "--peers"); !strings.Contains(out, "the same events and state") {
		t.Errorf("the nodes differ: %s", out)
	}
	w.nodes[0].Agent.Kill()
	follower.Agent.Stop()
	if out := w.recover(follower); !strings.Contains(out, "all other nodes must join again") {
		t.Errorf("it does not say that the others need new certificates: %s", out)
	}
	w.Restart(follower)
	if got := w.Varve(follower, "policy", "list"); !strings.Contains(got, "before") {
		t.Errorf("policies are lost: %s", got)
	}
	client := w.connect(follower, "client", "client")
	echo, err := web.EchoTCP(web.web)
	w.Must(err)
	defer echo.Close()
	if err := client.ExchangeTCP(web.web, patience); err != nil {
		t.Errorf("policy allows it: %v", err)
	}
	dead := w.nodes[0]
	w.nodes = w.nodes[1:]
	w.join("n3")
	// The lost machine comes back with its old disk. It must not get access until it joins again.
	w.nodes = append(w.nodes, dead)
	w.Start(dead, append(w.invitation(), "--reset")...)
	w.voters(3)
	w.equal()
}

// The operator recovers from a voter that lacks events which the workers have. They must set their logs aside, and
// continue in the new epoch.
func TestRecoverWhileWorkersAreAhead(t *testing.T) {
	t.Parallel()
	w := found(t)
	n1, n2, n3 := w.nodes[0], w.join("n2"), w.join("n3")
	w.voters(3)
	workers := []*testcluster.Machine{w.join("n4"), w.join("n5")}
	w.equal()
	w.Eventually("both other voters in the files of n3", func(context.Context) error {
		s, err := member.OpenSurvivor(n3.State())
		if err == nil && len(s.Voters) != 2 {
			err = fmt.Errorf("it knows %v", s.Voters)
		}
		return err
	})
	n3.Agent.Stop()
	for i := range 8 {
		w.apply(n1, fmt.Sprint("lost-", i))
	}
	w.equal()
	n1.Agent.Kill()
	n2.Agent.Kill()
	w.recover(n3)
	w.Restart(n3)
	w.apply(n3, "later")
	for _, m := range workers {
		w.PrintsMatch(m, "later", "policy", "list")
	}
	w.nodes = append([]*testcluster.Machine{n3}, workers...)
	w.voters(3)
	w.equal()
}

// Each node stores the signed heads of the others, and must find out which node changed its history.
func TestNodesCompare(t *testing.T) {
	t.Parallel()
	w := found(t)
	w.join("n2")
	w.join("n3")
	w.voters(3)
	for _, m := range w.nodes {
		w.Eventually("nodes that are compared at "+m.Name, func(ctx context.Context) error {
			out, err := m.Varve(ctx, "log", "verify", "--peers")
			if err != nil || strings.Count(out, "the same events and state") != 2 {
				return fmt.Errorf("%w: %s", err, out)
			}
			return nil
		})
	}

	n1 := w.nodes[0]
	archive := filepath.Join(t.TempDir(), "copy")
	following, stop := context.WithCancel(t.Context())
	var follower sync.WaitGroup
	follower.Go(func() { _, _ = n1.Varve(following, "log", "follow", archive) })
	w.Eventually("a copy of the log", func(context.Context) error {
		_, err := cluster.LoadIdentity(archive)
		return err
	})
	stop()
	follower.Wait()
	w.Varve(n1, "log", "verify", "--log", archive)

	w.nodes[1].Agent.Kill()
	w.nodes[2].Agent.Kill()
	out, code := w.exitOf(n1, "log", "verify", "--peers")
	if code != 4 || strings.Count(out, "could not run") != 2 || strings.Contains(out, "wrong one") {
		t.Errorf("the others do not answer, which must not count against this node: exit code %d\n%s", code, out)
	}
}

// A machine was off until its certificate expired. It must come back without help, with a new certificate.
func TestExpiredCertificate(t *testing.T) {
	t.Parallel()
	w := found(t)
	m := w.join("n2")
	m.Agent.Stop()
	expired := time.Now()
	w.Must(m.ExpireCertificate(w.nodes[0]))
	w.Restart(m)
	w.apply(w.nodes[0], "after-it-came-back")
	w.equal()
	if c, err := trust.Open(m.Credentials()); err != nil || !c.Certificate().NotAfter.After(expired.Add(time.Hour)) {
		t.Errorf("it has no new certificate: %v", err)
	}
}

// A worker whose disk is full enforces events that it cannot store. After a crash, it must get them from the voters
// again without an operator, even if they come back later than it does.
func TestWorkerCrashesWithAFullDisk(t *testing.T) {
	t.Parallel()
	w := found(t)
	n1, worker := w.nodes[0], w.machine("w1")
	w.Must(worker.OwnDisk(t.Context()))
	w.Start(worker, append(w.invitation(), "--voter=false")...)
	w.Must(worker.Fill(testcluster.LowSpace))
	w.Eventually("a full disk", func(context.Context) error { w.invitation(); return logged(worker, "cannot store records") })
	w.apply(n1, "unstored")
	w.equal()
	worker.Agent.Kill()
	n1.Agent.Kill()
	w.Must(worker.Free(), worker.Restart())
	w.Eventually("the tables do not go back", func(context.Context) error { return logged(worker, "is not the newest of this node") })
	w.Start(n1)
	w.equal()
	w.verified()
}

// The same worker starts its parts again when its maps grow. If no voter answers then, it must wait like after a
// crash, although it has opened its socket already.
func TestWorkerGrowsWithAFullDisk(t *testing.T) {
	t.Parallel()
	w := found(t)
	n1, worker := w.nodes[0], w.machine("w1")
	w.Must(worker.OwnDisk(t.Context()))
	w.Start(worker, slices.Concat(w.invitation(), smallMap, []string{"--voter=false"})...)
	stopProxy := w.restartWithOldProxy(worker) // lets the test choose when the maps grow
	w.Must(worker.Fill(testcluster.LowSpace))
	w.Eventually("a full disk", func(context.Context) error { w.invitation(); return logged(worker, "cannot store records") })
	w.apply(n1, "unstored")
	w.equal()
	w.overfill(worker, n1)
	n1.Agent.Kill()
	stopProxy()
	w.Eventually("the worker says why it waits", func(ctx context.Context) error {
		if out, _ := worker.Varve(ctx, "status", "-o", "wide"); !strings.Contains(out, "is not the newest of this node") {
			return errors.New(out)
		}
		return nil
	})
	w.Must(worker.Free())
	w.Start(n1)
	w.Ready(worker)
	w.equal()
}

// A cluster that was off for a month must elect a leader with expired certificates.
func TestAllCertificatesExpired(t *testing.T) {
	t.Parallel()
	w := found(t)
	w.join("n2")
	w.join("n3")
	w.voters(3)
	for _, m := range w.nodes {
		m.Agent.Stop()
	}
	for _, m := range w.nodes {
		w.Must(m.ExpireCertificate(m), m.Restart())
	}
	w.voters(3)
	w.apply(w.nodes[1], "after-they-came-back")
}

// A voter that starts from an old copy of its directory has forgotten entries that it had acknowledged. With its
// vote, a voter that never got them would become the leader, and they would be lost.
func TestARolledBackVoterDoesNotVote(t *testing.T) {
	t.Parallel()
	w := found(t)
	n1, behind, rolled := w.nodes[0], w.join("n2"), w.join("n3")
	w.voters(3)
	behind.Agent.Stop()
	rolled.Agent.Stop()
	logDir, old := filepath.Join(rolled.State(), "log"), filepath.Join(rolled.Dir, "old")
	w.Must(os.CopyFS(old, os.DirFS(logDir)), rolled.Restart())
	w.Ready(rolled)
	w.apply(n1, "acknowledged")
	w.equal()
	n1.Agent.Kill()
	rolled.Agent.Kill()
	w.Must(os.RemoveAll(logDir), os.Rename(old, logDir), rolled.Restart(), behind.Restart())
	w.Eventually("a refused vote", func(context.Context) error { return logged(rolled, "does not vote until") })
	w.Must(n1.Restart())
	w.voters(3)
	w.equal()
	w.Varve(behind, "policy", "get", "acknowledged")
}

// The change of a signing key needs a quorum, but the start of an agent must not.
func TestStartWithAPendingKey(t *testing.T) {
	t.Parallel()
	w := found(t)
	worker := w.join("w1", "--voter=false")
	w.equal()
	worker.Agent.Stop()
	w.nodes[0].Agent.Stop()
	if _, err := cluster.NextKey(worker.State()); err != nil {
		t.Fatal(err)
	}
	w.Must(worker.Restart())
	w.Eventually("the worker enforces", func(ctx context.Context) error { _, err := worker.Varve(ctx, "policy", "list"); return err })
}

// Each node must get its own range if IPv6 is turned on later, also at all voters at once.
func TestIPv6Later(t *testing.T) {
	t.Parallel()
	w := found(t, "--enable-ipv6=false")
	w.join("n2", "--enable-ipv6=false")
	w.join("n3", "--enable-ipv6=false")
	w.voters(3)
	for _, m := range w.nodes {
		m.Agent.Stop()
	}
	for _, m := range w.nodes {
		w.Must(m.Start())
	}
	for _, m := range w.nodes {
		w.Ready(m)
	}
	for _, n := range w.voters(3).Nodes {
		if len(n.EndpointCidrs) != 2 {
			t.Errorf("%s has the ranges %q", n.Name, n.EndpointCidrs)
		}
	}
}

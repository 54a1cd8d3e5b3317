package cluster

import (
	"context"
	"fmt"
	"net"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/cluster/port"
	"github.com/varve-net/varve/cluster/trust"
	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/internal/testkit/testns"
)

// refused starts an agent that must end with an error.
func (w *testCluster) refused(m *testcluster.Machine, why string, args ...string) {
	w.Helper()
	w.Must(m.Start(args...))
	w.ends(m, why)
}

func (w *testCluster) ends(m *testcluster.Machine, why string) {
	w.Helper()
	select {
	case <-m.Agent.Ended:
	case <-time.After(patience):
		w.Fatalf("the agent of %s goes on:\n%s", m.Name, m.Agent.Log())
	}
	if !strings.Contains(m.Agent.Log(), why) {
		w.Errorf("the agent of %s does not say %q:\n%s", m.Name, why, m.Agent.Log())
	}
}

// When a node becomes a voter, its agent restarts parts of itself. Calls in that time must wait, and then be
// answered. The parts of the worker must leave nothing behind.
func TestCallsWaitWhileANodeGetsItsVote(t *testing.T) {
	t.Parallel()
	w := foundWithoutGC(t)
	n2 := w.join("n2")
	restarted := w.watchForLeaks(n2)
	w.join("n3")
	w.Eventually("a vote", func(ctx context.Context) error {
		w.Varve(n2, "endpoint", "list")
		if s, err := w.nodes[0].ClusterStatus(ctx); err != nil || s.Voters != 3 {
			return fmt.Errorf("the cluster has %d voters, %v", s.GetVoters(), err)
		}
		return nil
	})
	w.Varve(n2, "endpoint", "list")
	restarted()
}

// A removed node must lose all connections to the others at once, and the cluster must continue, also if the
// node was a voter or the leader. It can join again with a new token.
func TestRemove(t *testing.T) {
	t.Parallel()
	w := foundWithoutGC(t)
	for i := range 3 {
		w.join(fmt.Sprintf("n%d", i+2))
	}
	s := w.voters(3)
	leader := w.node(s.Leader)
	for _, n := range s.Nodes {
		m := w.node(n.Name)
		if m == leader {
			continue
		}
		w.Ready(m) // a new voter starts again, and would end with another message meanwhile
		credentials := m.Credentials()
		if err := w.dial(leader, credentials, port.Log); err != nil {
			t.Errorf("%s cannot have the log: %v", n.Name, err)
		}
		w.Varve(leader, "node", "remove", n.Name)
		for _, protocol := range []string{port.Log, port.Raft} {
			if err := w.dial(leader, credentials, protocol); err == nil {
				t.Errorf("%s was removed, and can still connect for %s", n.Name, protocol)
			}
		}
		w.ends(m, "was removed after this token was made")
		w.apply(leader, "without-"+n.Name)
		w.rejoin(m, leader)
	}
	other := w.living()[0]
	if other == leader {
		other = w.living()[1]
	}
	w.Varve(other, "node", "remove", leader.Name)
	w.apply(other, "without-the-leader")
	w.ends(leader, "was removed")
	w.voters(3)
	// The old leader can come back, too.
	w.rejoin(leader, other)
	w.equal()

	// A node learns of its removal only while it runs with the new token. Its old parts must leave nothing behind.
	s = w.voters(3)
	worker := w.node(s.Nodes[slices.IndexFunc(s.Nodes, func(n *varvev1.ClusterNode) bool { return n.Role == "worker" })].Name)
	leader = w.node(s.Leader)
	worker.Agent.Stop()
	w.Varve(leader, "node", "remove", worker.Name)
	w.Must(worker.Plug(false))
	w.Start(worker, w.Invitation(leader)...)
	restarted := w.watchForLeaks(worker)
	w.Must(worker.Plug(true))
	w.Eventually(worker.Name+" has joined again", func(context.Context) error { return logged(worker, "joined the cluster") })
	restarted()
	w.equal()
}

// rejoin starts a removed node with a token of another one, and waits until it is in the cluster again. Its agent
// answers before that, as the node that it was.
func (w *testCluster) rejoin(m, inviter *testcluster.Machine) {
	w.Helper()
	w.Start(m, w.Invitation(inviter)...)
	w.Eventually(m.Name+" has joined again", func(context.Context) error {
		if log := m.Agent.Log(); !strings.Contains(log, "joined the cluster") {
			return fmt.Errorf("its agent says:\n%s", log)
		}
		return nil
	})
	w.Ready(m)
	w.voters(3)
}

// dial connects to a node with the credentials of another, and tells whether that is accepted. A node that
// refuses closes the connection.
func (w *testCluster) dial(to *testcluster.Machine, credentials, protocol string) error {
	w.Helper()
	c, err := trust.Open(credentials)
	w.Must(err)
	return to.NS.Do(func() error {
		ctx, cancel := context.WithTimeout(w.Context(), patience)
		defer cancel()
		p, err := port.Listen(ctx, port.Config{Address: "127.0.0.1:0", Credentials: c})
		if err != nil {
			return err
		}
		defer p.Close()
		conn, err := p.Dial(ctx, net.JoinHostPort(to.Addr.String(), port.Default), protocol, "")
		if err != nil {
			return err
		}
		_ = conn.SetReadDeadline(time.Now().Add(time.Second))
		_, err = conn.Read(make([]byte, 1))
		if timeout, ok := err.(net.Error); ok && timeout.Timeout() {
			return nil
		}
		return err
	})
}

// If a node comes in a zone that has no voter, it must get the vote from a zone that has two.
func TestVotersSpreadOverZones(t *testing.T) {
	t.Parallel()
	w := foundWithoutGC(t, "--zone", "a")
	w.join("n2", "--zone", "a")
	w.join("n3", "--zone", "b")
	w.voters(3)

	// The others cannot connect to n4 at first. With a vote, it would only make the quorum harder to reach.
	n4 := w.machine("n4")
	inbound := func(rules string) {
		w.Exec(n4.NS, "nft", rules)
	}
	inbound("add table inet closed; add chain inet closed in { type filter hook input priority 0; }; add rule inet closed in tcp dport 4747 drop")
	w.Start(n4, append(w.invitation(), "--zone", "c")...)
	reports := map[int64]bool{}
	w.Eventually("four reports of a learner, between which the leader could promote it", func(ctx context.Context) error {
		s, err := w.nodes[0].ClusterStatus(ctx)
		for _, n := range s.GetNodes() {
			if n.Name == "n4" && n.Role == "voter" {
				t.Fatal("a node votes that the leader cannot reach")
			}
			if n.Name == "n4" && n.Role == "learner" {
				reports[n.HeardUnixNs] = true
			}
		}
		if err == nil && len(reports) < 4 {
			err = fmt.Errorf("there were %d", len(reports))
		}
		return err
	})
	restarted := map[string]func(){"n1 worker": w.watchForLeaks(w.node("n1")), "n2 worker": w.watchForLeaks(w.node("n2"))}
	inbound("delete table inet closed")
	var workers []string
	w.Eventually("a voter in each zone", func(ctx context.Context) error {
		s, err := w.nodes[0].ClusterStatus(ctx)
		if err != nil {
			return err
		}
		workers = nil
		for _, n := range s.Nodes {
			if n.Role != "voter" && n.Role != "leader" {
				workers = append(workers, n.Name+" "+n.Role)
			}
		}
		if len(workers) != 1 || workers[0] != "n1 worker" && workers[0] != "n2 worker" {
			return fmt.Errorf("these do not vote: %q", workers)
		}
		return nil
	})
	restarted[workers[0]]()
	for _, name := range []string{"n3", "n1", "n2"} { // the first event shows that the old voter follows as a worker
		w.apply(w.node(name), "from-"+name)
		w.equal()
	}
}

// The DNS proxy outlives its agent. It must not go on with the maps and files of the machine's old cluster.
func TestNamesAfterAMachineChangedItsCluster(t *testing.T) {
	t.Parallel()
	w := found(t)
	m := w.machine("n2")
	w.Start(m)
	w.Varve(m, "status", "--wait")
	own := m.Agent

	w.refused(m, "another agent", w.invitation()...)
	if nodes := w.Varve(w.nodes[0], "node", "list"); strings.Contains(nodes, "n2") {
		t.Errorf("the cluster has a node whose agent could not start:\n%s", nodes)
	}

	own.Stop()
	w.Start(m, w.invitation()...)
	w.resolves(m, w.nodes[0])
}

// A machine with its own cluster joins another one. If it has endpoints, that must need --reset. If it is not
// accepted, it must keep its log.
func TestJoinWithOwnLog(t *testing.T) {
	t.Parallel()
	w := found(t)
	m := w.machine("n2")
	w.Start(m)
	w.apply(m, "own")
	container, err := testns.New("t-container")
	w.Must(err)
	defer container.Close()
	w.Varve(m, "endpoint", "add", "web", "--netns", container.Path())
	m.Agent.Stop()

	w.refused(m, "this machine has endpoints, such as default/web", w.invitation()...)
	revoked := w.invitation()
	w.Varve(w.nodes[0], "token", "revoke", revoked[3][:8])
	w.refused(m, "the token is not known", append(revoked, "--reset")...)
	w.Start(m)
	if got := w.Varve(m, "policy", "list"); !strings.Contains(got, "own") {
		t.Errorf("a machine that was not let in has lost its policies: %s", got)
	}
	m.Agent.Stop()
	for range 2 { // the flags stay in the systemd unit, but must have an effect only once
		w.Start(m, append(w.invitation(), "--reset")...)
		w.equal()
		m.Agent.Stop()
	}
	if aside, err := filepath.Glob(m.State() + "/before-joining-*/log"); err != nil || len(aside) != 1 {
		t.Errorf("logs that were put aside: %q, %v", aside, err)
	}
}

package cluster

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/varve-net/varve/cluster/epoch"
	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/internal/testkit/testwait"
)

// clone returns a new machine with an image of a running node's disk. It is not among the cluster's nodes.
func (w *testCluster) clone(m *testcluster.Machine) *testcluster.Machine {
	w.Helper()
	c := w.AddMachine("c" + m.Name)
	c.Name = m.Name
	w.Must(m.Pause(true), exec.Command("cp", "-a", m.State(), c.State()).Run(), m.Pause(false))
	w.Must(epoch.MarkOriginal(c.State())) // an image keeps the birth times of files
	return c
}

// wantFailure waits until `varve status` fails with a text.
func (w *testCluster) wantFailure(m *testcluster.Machine, pattern string) {
	w.Helper()
	w.Eventually(pattern+" at "+m.Addr.String(), func(ctx context.Context) error {
		out, err := m.Varve(ctx, "status", "-o", "wide")
		if err == nil || !regexp.MustCompile(pattern).MatchString(out) {
			return fmt.Errorf("%s\n%s", out, m.Agent.Log())
		}
		return nil
	})
}

// wantRefused waits until two machines name each other.
func (w *testCluster) wantRefused(refused, stays *testcluster.Machine) {
	w.Helper()
	w.wantFailure(refused, "another machine.*"+stays.Addr.String())
	w.wantFailure(stays, refused.Addr.String()+" is a duplicate")
}

// wantNoTrace checks that the log has never had the address of a machine.
func (w *testCluster) wantNoTrace(m *testcluster.Machine) {
	w.Helper()
	out := w.Varve(w.nodes[0], "log", "read", "--kind", "node-joined", "-o", "json")
	if strings.Contains(out, m.Addr.String()+":") || !strings.Contains(out, w.nodes[0].Addr.String()+":") {
		w.Fatalf("want the address %s, and not %s:\n%s", w.nodes[0].Addr, m.Addr, out)
	}
}

// handOver kills a node, and waits until its clone has continued.
func (w *testCluster) handOver(original, clone *testcluster.Machine) {
	w.Helper()
	original.Agent.Kill()
	w.nodes[slices.Index(w.nodes, original)] = clone
	testwait.Within(w, 3*time.Minute+patience, "an append at the clone", func(ctx context.Context) error {
		_, err := clone.Change(ctx, "namespace", "apply", "continued")
		return err
	})
	w.PrintsMatch(w.nodes[0], clone.Addr.String()+":", "log", "read", "--kind", "node-joined", "-o", "json")
	w.equal()
}

// The clone reaches the leader, but not the original.
func TestCloneOfAWorker(t *testing.T) {
	t.Parallel()
	w := newTestCluster(t)
	w.Start(w.machine("n1"))
	original := w.join("n2")
	clone := w.clone(original)
	w.Must(clone.Lose(testcluster.Out, original), clone.Start())
	w.wantRefused(clone, original)

	original.Agent.Stop()
	w.Start(original)
	w.wantRefused(clone, original)
	w.wantNoTrace(clone)

	w.handOver(original, clone)
	w.Must(original.Restart())
	w.wantRefused(original, clone)
}

// The clone reaches nobody at its start, so its Raft runs when the network comes.
func TestCloneOfAVoter(t *testing.T) {
	t.Parallel()
	w := newTestCluster(t)
	w.Start(w.machine("n1"))
	w.join("n2")
	original := w.join("n3")
	w.voters(3)
	clone := w.clone(original)
	w.Must(clone.Lose(testcluster.Out))
	w.Start(clone)
	w.Must(clone.LoseNone())
	w.wantRefused(clone, original)
	w.apply(original, "later")
	w.equal()
	w.wantNoTrace(clone)

	w.handOver(original, clone)
	w.Eventually("a new vote, since the old ones are lost", func(context.Context) error { return logged(clone, "votes=true") })
	w.voters(3)
}

func TestCloneOfTheOnlyVoter(t *testing.T) {
	t.Parallel()
	w := newTestCluster(t)
	original := w.machine("n1")
	w.Start(original)
	worker := w.join("n2")
	clone := w.clone(original)
	w.Must(clone.Start())
	w.wantRefused(clone, original)
	w.apply(worker, "later")
	w.equal()
	w.wantNoTrace(clone)

	w.handOver(original, clone)
	w.epochIs(1)
	w.PrintsMatch(clone, "later", "policy", "list")
	w.Must(original.Restart())
	w.wantRefused(original, clone)
}

func TestFirstNodeIsInstalledAgain(t *testing.T) {
	t.Parallel()
	for name, voters := range map[string]int{"worker": 1, "voters": 3} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newTestCluster(t)
			first := w.machine("n1")
			w.Start(first)
			w.join("n2")
			if voters == 3 {
				w.join("n3")
			}
			w.voters(voters)
			w.restore(first, t.TempDir())
			w.Ready(first)
			w.apply(first, "kept")
			w.wantFailure(first, "another cluster keep calling this node by its name n1")
			for _, m := range w.nodes[1:] {
				w.wantFailure(m, "node n1 at .* has created another cluster")
			}
			for _, m := range w.nodes[1:] {
				m.Agent.Kill()
			}
			w.Eventually("a healthy node", func(ctx context.Context) error {
				_, err := first.Varve(ctx, "status")
				return err
			})
			w.PrintsMatch(first, "kept", "policy", "list")
		})
	}
}

// The worker has events that the backup lacks, so its log never gets the new address.
func TestWorkerFollowsARestoreAtAnotherAddress(t *testing.T) {
	t.Parallel()
	w := newTestCluster(t)
	w.Start(w.machine("n1"))
	worker := w.join("n2")
	for i, killAt := range []string{"", "was moved to another folder", "took the state from a voter"} {
		lost := w.nodes[0]
		restored := w.AddMachine(fmt.Sprint("r", i))
		restored.Name = lost.Name
		backup := filepath.Join(t.TempDir(), "backup")
		w.Varve(lost, "log", "backup", "--with-keys", backup)
		pod := w.run(worker, fmt.Sprint("late", i))
		for j := range 5 * i { // the worker's log is first shorter than the restored one, and then longer
			w.Varve(lost, "namespace", "apply", fmt.Sprint("lost", j))
		}
		w.equal()
		worker.Agent.Kill()
		lost.Agent.Kill()

		w.Must(os.Rename(backup, restored.State()))
		w.nodes[0] = restored
		w.Must(restored.Start())
		w.Varve(restored, "log", "confirm-backup", w.PrintsMatch(restored, `cannot be asked.*confirm-backup (\d+)`, "status", "-o", "wide")[1])
		w.Ready(restored)
		w.Must(worker.Restart())
		if killAt != "" {
			w.Eventually(killAt, func(context.Context) error { return logged(worker, killAt) })
			worker.Agent.Kill()
			w.Must(worker.Restart())
		}
		w.PrintsMatch(restored, pod.name, "endpoint", "list")
		w.Ready(worker)
		w.epochIs(i + 1)
	}
}

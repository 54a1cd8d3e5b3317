package cluster

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/varve-net/varve/internal/testkit/testcluster"
)

// restore replaces a machine by a new one that has a copy as its state directory, and starts its agent.
func (w *testCluster) restore(m *testcluster.Machine, from string, args ...string) {
	w.Helper()
	m.Agent.Kill()
	w.Varve(m, "cleanup", "--yes", "--state-dir", m.State(), "--bpf-root", filepath.Join(m.Dir, "bpf"))
	w.Must(os.RemoveAll(m.State()), exec.Command("cp", "-a", from, m.State()).Run(), m.Start(args...))
}

// move copies the state directory of a node, as to a new disk. Its agent is stopped meanwhile.
func (w *testCluster) move(m *testcluster.Machine) {
	w.Helper()
	m.Agent.Stop()
	old := filepath.Join(w.TempDir(), "old")
	w.Must(os.Rename(m.State(), old), exec.Command("cp", "-a", old, m.State()).Run(), m.Restart())
	w.Ready(m)
}

// epochIs waits until all nodes have the same log, which has begun so many epochs.
func (w *testCluster) epochIs(want int) {
	w.Helper()
	w.Eventually(fmt.Sprint("epoch ", want), func(ctx context.Context) error {
		out, err := w.nodes[0].Varve(ctx, "log", "read", "--kind", "cluster-recovered")
		if err == nil && strings.Count(out, "cluster-recovered")-strings.Count(out, "rejected:") != want {
			err = errors.New(out)
		}
		return err
	})
	w.equal()
}

// test/drill has the copies of the manual's table. These are the others: the backup of an only voter whose cluster has
// grown, and copies of whole state directories.
func TestCopyOfAnOnlyVoterAndOfStateDirectories(t *testing.T) {
	t.Parallel()
	w := newTestCluster(t)
	w.Settings += "node-silent-after: 1500ms\n"
	n1 := w.machine("n1")
	w.Start(n1)
	n2 := w.join("n2")
	w.run(n1, "stays")
	backup := filepath.Join(t.TempDir(), "backup")
	w.Varve(n1, "log", "backup", backup)

	w.apply(n1, "alone")
	w.move(n1)
	w.epochIs(1)
	if err := logged(n1, "If you have only moved it, nothing is lost"); err != nil {
		t.Error(err)
	}
	n1.Agent.Stop()
	w.Start(n1)
	n3 := w.join("n3")
	w.voters(3)
	w.epochIs(1)

	// The backup was made when n1 was the only voter. It has no keys to ask who votes now.
	w.restore(n1, backup)
	w.PrintsMatch(n1, "other voters: n2.*varve token create --voter", "status", "-o", "wide")
	n1.Agent.Stop()
	w.Start(n1, w.Invitation(n2)...)
	votes := func(m *testcluster.Machine) {
		w.Eventually("the vote of "+m.Name, func(context.Context) error { return logged(m, "votes=true") })
		w.voters(3)
	}
	votes(n1)
	w.epochIs(1)

	// The keys of this backup are of a CA that the cluster has retired since.
	w.Varve(n1, "log", "backup", "--with-keys", backup)
	w.Varve(n2, "cluster", "rotate-ca")
	w.Varve(n2, "cluster", "retire-ca", "--force")
	w.restore(n1, backup)
	w.PrintsMatch(n1, "another CA than the copy has: n2, n3.*varve token create", "status", "-o", "wide")
	n1.Agent.Stop()
	w.Start(n1, w.Invitation(n2)...)
	votes(n1)
	w.epochIs(1)

	// The leader needs this voter for its quorum, and has not noticed yet that it is away.
	w.apply(n1, "three")
	w.equal()
	leader := w.voters(3).Leader
	others := slices.DeleteFunc([]*testcluster.Machine{n1, n2, n3}, func(m *testcluster.Machine) bool { return m.Name == leader })
	others[0].Agent.Stop()
	w.move(others[1])
	w.PrintsMatch(others[1], "cluster-recovered(?s:.*)cluster-recovered", "log", "read", "--kind", "cluster-recovered")
	w.move(others[0])
	votes(others[0])
	w.epochIs(2)
	for _, m := range w.nodes {
		w.PrintsMatch(m, "(?s)alone.*three", "policy", "list")
	}
	w.Varve(n1, "endpoint", "get", "stays")
}

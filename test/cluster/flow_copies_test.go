package cluster

import (
	"context"
	"errors"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/varve-net/varve/internal/testkit/testbin"
	"github.com/varve-net/varve/internal/testkit/testcluster"
)

// talks lets a new container connect to another new one, both on one node. So no other node sees it.
func (w *testCluster) talks(m *testcluster.Machine, client string) {
	w.Helper()
	from, db := w.run(m, client), w.run(m, client+"db")
	w.connects(from, db)
}

// removes removes a node, and ends its agent.
func (w *testCluster) removes(by, m *testcluster.Machine) {
	w.Helper()
	w.Varve(by, "node", "remove", m.Name)
	m.Agent.Kill()
	w.nodes = slices.DeleteFunc(w.nodes, func(other *testcluster.Machine) bool { return other == m })
}

// copied waits until the voters have a node's flows until now.
func (w *testCluster) copied(m *testcluster.Machine) {
	w.Helper()
	now := time.Now().UTC().Format(time.RFC3339)
	w.Eventually("the voters have the flows of "+m.Name, func(context.Context) error {
		out, _ := w.exitOf(m, "status", "-o", "wide")
		_, rest, _ := strings.Cut(out, "copied to the voters up to ")
		if len(rest) < len(now) || rest[:len(now)] <= now {
			return errors.New(out)
		}
		return nil
	})
}

const (
	closeAll    = `{"endpointSelector": {}, "ingress": [{}]}`
	closeNobody = `{"endpointSelector": {"matchLabels": {"app": "nobody"}}, "ingress": [{}]}`
)

// Without an archive, the voters have the flows of removed nodes. Only a killed node leaves an incomplete answer.
func TestFlowCopiesOutliveTheirNode(t *testing.T) {
	t.Parallel()
	w := found(t)
	n1 := w.nodes[0]
	stopped, running := w.join("n2", "--voter=false"), w.join("n3", "--voter=false")
	killed := w.join("n4", "--voter=false", "--archive-interval=200ms")
	closed, harmless := w.whatIf("all", closeAll)+" --since 7d", w.whatIf("nobody", closeNobody)
	w.talks(stopped, "a")
	w.talks(running, "b")
	w.talks(killed, "c")
	all := []string{"a adb denied 1", "b bdb denied 1", "c cdb denied 1"}
	w.replays(n1, closed, 1, all...)

	stopped.Agent.Stop()
	w.removes(n1, stopped)
	w.removes(n1, running)
	for _, m := range w.nodes { // the second one is a worker
		if c := w.replays(m, closed, 1, all...); c.FlowsGone || !c.Nodes[1].Copied || !c.Nodes[2].Copied {
			t.Errorf("%s covers %v", m.Name, c)
		}
		w.replays(m, harmless+" --since 7d", 0)
	}

	w.copied(killed)
	killed.Agent.Kill()
	w.removes(n1, killed)
	if c := w.replays(n1, closed, 1, all...); !c.FlowsGone || c.Incomplete {
		t.Errorf("after a kill the coverage is %v", c)
	}
	w.replays(n1, harmless+" --since "+time.Now().UTC().Format(time.RFC3339Nano), 0)
	w.Prints(n1, "observe --all-nodes --since 1h --port 80", "default/cdb")

	n1.Agent.Stop() // so its files reach beyond the removal
	w.Start(n1)
	for _, source := range []string{"--socket=" + n1.Socket(), "--log=" + n1.State()} {
		for _, command := range []string{"audit replay " + harmless, "policy diff /dev/null " + harmless, "policy suggest", "policy unused"} {
			cmd := exec.Command(binary, append(strings.Fields(command), source)...)
			out, _ := cmd.CombinedOutput()
			text := string(out)
			explains := strings.Contains(text, "flows are gone") && strings.Contains(text, "n4 (copy)")
			want := 4
			if strings.HasPrefix(command, "policy diff") { // it closes connections that no flow has
				want = 1
			}
			if cmd.ProcessState.ExitCode() != want || !explains || strings.Contains(text, "No recorded flow") {
				t.Errorf("%s %s exits with %d:\n%s", command, source, cmd.ProcessState.ExitCode(), text)
			}
		}
	}
}

// The flows of a former worker, and those of a former voter, stay when all voters are replaced.
func TestFlowCopiesOutliveAllVoters(t *testing.T) {
	t.Parallel()
	w := found(t)
	old := []*testcluster.Machine{w.nodes[0], w.join("n2"), w.join("n3")}
	w.voters(3)
	worker := w.join("worker", "--voter=false")
	closed := w.whatIf("all", closeAll) + " --since 7d"
	w.talks(worker, "a")
	w.talks(old[0], "b")
	all := []string{"a adb denied 1", "b bdb denied 1"}
	w.replays(worker, closed, 1, all...)
	w.removes(old[0], worker)

	for i, m := range old {
		next := w.join("new-" + m.Name)
		if i == 1 {
			m.Agent.Kill() // it had no containers, so no flows are gone
		}
		w.removes(next, m)
		w.voters(3)
		w.Eventually(next.Name+" has all copies", func(context.Context) error {
			out, _ := w.exitOf(next, "status", "-o", "wide")
			if !strings.Contains(out, "copied to the voters") || strings.Contains(out, "still fetching") {
				return errors.New(out)
			}
			return nil
		})
	}
	if c := w.replays(w.nodes[0], closed, 1, all...); c.FlowsGone {
		t.Errorf("the coverage is %v", c)
	}
}

// A voter of a release without copies refuses them, which harms nobody. Queries report it as a node that does not answer.
func TestFlowCopiesDuringAnUpgrade(t *testing.T) {
	t.Parallel()
	w := newTestCluster(t)
	old := testbin.Release(t, "560ccace")
	n1 := w.machine("n1")
	n1.Binary = old
	w.Start(n1)
	n2, n3 := w.join("n2", "--voter=false", "--archive-interval=200ms"), w.join("n3", "--voter=false")
	w.talks(n1, "a")
	w.talks(n2, "b")
	w.talks(n3, "c")
	harmless := w.whatIf("nobody", closeNobody) + " --since 7d"
	w.Prints(n2, "status -o wide", "voter n1 keeps no copies")
	for _, command := range []string{"audit replay " + harmless, "policy suggest", "observe --all-nodes"} {
		w.Prints(n2, command, "INCOMPLETE: node n1 does not answer: its agent is too old")
	}

	w.removes(n1, n3)
	w.equal()
	if c := w.replays(n2, harmless, 4); !c.FlowsGone || !c.Incomplete {
		t.Errorf("without a copy the coverage is %v", c)
	}

	n1.Agent.Stop()
	n1.Binary = binary
	w.Start(n1)
	w.Prints(n2, "status -o wide", "copied to the voters up to")
	w.removes(n1, n2)
	w.replays(n1, w.whatIf("all", closeAll), 1, "a adb denied 1", "b bdb denied 1")
}

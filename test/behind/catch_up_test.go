package behind

import (
	"context"
	"encoding/json"
	"fmt"
	"os/exec"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/varve-net/varve/internal/kit/catchup"
	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/internal/testkit/testwait"
)

// commandsWithARevision name the revision NEWEST.
var commandsWithARevision = []string{
	"audit at NEWEST", "audit diff NEWEST NEWEST", "policy list --at NEWEST", "log read --since NEWEST", "log read --until NEWEST",
	"log tail --since NEWEST", "audit verify --since NEWEST", "log revert NEWEST --dry-run",
}

// A voter and a worker are cut off for longer than a probe waits, and miss a change. Commands that need the change must wait
// for it.
func TestANodeThatIsBehindWaits(t *testing.T) {
	w, nodes := newStaleCluster(t)
	leader, voter, worker := w.roles(nodes)
	behind := []*testcluster.Machine{voter, worker}
	for _, m := range behind {
		w.Must(m.Lose(testcluster.In))
	}
	w.file("POLICY", `{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: missed}, spec: {podSelector: {}}}`)
	revision := w.PrintsMatch(leader, `at revision (\d+)`, w.words("policy apply POLICY")...)[1]
	w.values["NEWEST"] = revision

	var running sync.WaitGroup
	for _, m := range behind {
		for _, command := range append([]string{"policy list --linearizable"}, commandsWithARevision...) {
			running.Go(func() { w.wantExit(m, command, 0, "") })
		}
	}
	time.Sleep(4 * time.Second) // the length of the fault
	for _, m := range behind {
		w.Must(m.LoseNone())
	}
	running.Wait()

	w.values["NEWEST"] = "1000000"
	for _, m := range []*testcluster.Machine{leader, voter, worker} {
		w.wantExit(m, "audit at NEWEST", 2, "is in the future")
		w.wantExit(m, "log tail -f --since NEWEST", 2, "is in the future")
	}

	w.Must(worker.Lose(testcluster.In))
	for _, command := range commandsWithARevision {
		running.Go(func() { w.wantExit(worker, command, 3, "gets no later ones from a leader") })
	}
	began := time.Now()
	w.wantExit(worker, "policy list --linearizable", 3, "the leader does not answer")
	if waited := time.Since(began); waited < catchup.Timeout {
		t.Errorf("a linearizable read gives up after %s, and a change after %s", waited, catchup.Timeout)
	}
	running.Wait()
}

// A script continues after the last revision that it has seen, at a node that does not have that one yet.
func TestTailContinuesAfterARevision(t *testing.T) {
	w, nodes := newStaleCluster(t)
	leader, _, worker := w.roles(nodes)
	appendNote := func() string { return w.PrintsMatch(leader, `at revision (\d+)`, w.words("log append NOTE")...)[1] }
	w.Must(worker.Lose(testcluster.In))
	appendNote()
	seen := appendNote()
	var missed []string
	for range 12 { // more than the default of --lines
		missed = append(missed, appendNote())
	}

	ctx, cancel := context.WithTimeout(t.Context(), testwait.Patience)
	defer cancel()
	tail := exec.CommandContext(ctx, binary, "--socket", worker.Socket(), "log", "tail", "-f", "--since", seen, "--kind", "note", "-o", "json")
	out, err := tail.StdoutPipe()
	w.Must(err, tail.Start(), worker.LoseNone())
	defer func() { cancel(); _ = tail.Wait() }() // it is killed
	records := json.NewDecoder(out)
	wantNext := func(revision string) {
		t.Helper()
		var r struct{ Revision string }
		if err := records.Decode(&r); err != nil || r.Revision != revision {
			t.Fatalf("the next record is %q, %v; want %s", r.Revision, err, revision)
		}
	}
	for _, revision := range missed {
		wantNext(revision)
	}
	wantNext(appendNote())
}

// A node that has just lost its link still passes its own checks.
func TestStatusWaitsUntilTheNodeHasCaughtUp(t *testing.T) {
	w, nodes := newStaleCluster(t)
	leader, voter, worker := w.roles(nodes)
	for _, m := range []*testcluster.Machine{voter, worker} {
		w.VarveLine(m, "status --wait")
		w.Must(m.Lose(testcluster.In, leader))
		note := w.PrintsMatch(leader, `at revision (\d+)`, w.words("log append NOTE")...)[1]
		wanted, err := strconv.ParseUint(note, 10, 64)
		w.Must(err)
		repair := time.AfterFunc(2*time.Second, func() {
			if err := m.LoseNone(); err != nil {
				t.Error(err)
			}
		})
		var status struct {
			AppliedRevision uint64 `json:",string"`
		}
		w.VarveJSON(m, &status, "status", "--wait")
		if status.AppliedRevision < wanted {
			t.Errorf("%s: status --wait has ended at revision %d of %d", m.Name, status.AppliedRevision, wanted)
		}
		if repair.Stop() {
			w.Must(m.LoseNone())
		}
	}
}

// The kernel of a voter answers the probes also without its agent.
func TestStatusNamesADeadVoter(t *testing.T) {
	w, nodes := newStaleCluster(t)
	leader, voter, worker := w.roles(nodes)
	w.Healthy(worker)
	worker.Agent.Stop() // it would get the vote of the dead voter
	w.Prints(leader, "cluster status", "node "+worker.Name+" is silent")
	w.wantExit(leader, "status", 0, "")

	voter.Agent.Kill()
	w.Prints(leader, "cluster status", "node "+voter.Name+" is silent")
	w.wantExit(leader, "status", 1, "these voters do not answer: "+voter.Name)
	w.wantExit(leader, "status --wait", 0, "")

	for _, m := range nodes {
		if m != leader && m != voter && m != worker {
			m.Agent.Kill()
		}
	}
	w.Prints(leader, "status", "appends FAILED")
	if out := w.wantExit(leader, "status", 1, "`varve cluster status`"); strings.Contains(out, "free space") {
		t.Errorf("without a quorum, the remedy is about the disk:\n%s", out)
	}
}

// roles returns the leader, another voter and the worker.
func (w *staleCluster) roles(nodes map[string]*testcluster.Machine) (leader, voter, worker *testcluster.Machine) {
	leader, voter = nodes[w.status(nodes["n1"]).Leader], nodes["n3"]
	if voter == leader {
		voter = nodes["n2"]
	}
	return leader, voter, nodes["n4"]
}

// wantExit runs a command, and checks its exit code and a text in its output. It returns the output.
func (w *staleCluster) wantExit(m *testcluster.Machine, command string, code int, says string) string {
	out, err := m.Varve(w.Context(), w.words(command)...)
	if got := exitCode(err); got != code || !strings.Contains(fmt.Sprint(out, err), says) {
		w.Errorf("%s: varve %s: exit code %d, want %d and %q: %s", m.Name, command, got, code, says, out)
	}
	return out
}

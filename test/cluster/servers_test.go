package cluster

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"reflect"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/internal/testkit/testwait"
)

// threeServers is a cluster of three voters, and a machine whose commands know all of them.
type threeServers struct {
	*testCluster
	laptop     *testcluster.Machine
	credential string
}

func newThreeServers(t *testing.T) *threeServers {
	t.Helper()
	w := &threeServers{testCluster: found(t), credential: filepath.Join(t.TempDir(), "anna.pem")}
	w.join("n2")
	w.join("n3")
	w.voters(3)
	w.laptop = w.AddMachine("laptop")
	w.Varve(w.nodes[0], "certificate", "create", "anna", "-o", w.credential)
	w.equal()
	return w
}

// at runs a command line with these servers.
func (w *threeServers) at(line string, servers ...*testcluster.Machine) (string, error) {
	args := append([]string{"VARVE_CREDENTIAL=" + w.credential, binary}, strings.Fields(line)...)
	for _, m := range servers {
		args = append(args, "--server", m.Addr.String())
	}
	return w.laptop.NS.Output(w.Context(), "env", args...)
}

// says runs a command line with all servers. It must succeed, and print these texts.
func (w *threeServers) says(line string, texts ...string) {
	w.Helper()
	out, err := w.at(line, w.nodes...)
	w.Must(err)
	for _, text := range texts {
		if !strings.Contains(out, text) {
			w.Errorf("varve %s: want %q in:\n%s", line, text, out)
		}
	}
}

// wantEvents checks how many events of a stream the cluster has recorded, also rejected ones.
func (w *threeServers) wantEvents(stream string, want int) {
	w.Helper()
	out := w.Varve(w.nodes[1], "log", "read", "--linearizable", "--stream", stream)
	if got := strings.Count(out, " "+stream); got != want {
		w.Errorf("%s has %d events, want %d:\n%s", stream, got, want, out)
	}
}

func (w *threeServers) policyFile(name string) string {
	return w.File(name+".yaml", fmt.Sprintf(policy, name))
}

func skipped(m *testcluster.Machine) string { return "warning: server " + m.Addr.String() + ":4747: " }

func TestSeveralServers(t *testing.T) {
	t.Parallel()
	w := newThreeServers(t)
	w.repeatsGetTheFirstAnswer()
	w.missingObjectsLeaveNoEvent()
	w.diesAfterItsCommit()
	w.diesDuringWrites()
	w.isSkippedWhileBroken()
}

// Another node has missed the first attempt, and gets the repeat as soon as it runs again.
func (w *threeServers) repeatsGetTheFirstAnswer() {
	n1, n3 := w.nodes[0], w.nodes[2]
	services := w.File("services.yaml",
		`{apiVersion: v1, kind: Service, metadata: {name: again}, spec: {selector: {app: web}, ports: [{port: 80}]}}
---
{apiVersion: cilium.io/v2, kind: CiliumLoadBalancerIPPool, metadata: {name: again}, spec: {blocks: [{cidr: 203.0.113.1/32}]}}`)
	for i, line := range []string{
		"policy apply " + w.policyFile("again"), "policy delete cnp/default/again", "namespace apply again",
		"service apply " + services, "service delete again", "service edge delete pool/again",
	} {
		line += fmt.Sprintf(" -o json --request-id auto-%d", i)
		w.Must(n3.Pause(true))
		first, err := w.at(line, n1)
		if strings.HasPrefix(line, "namespace") { // it has no endpoints, so no node needs to confirm it
			w.Must(err)
		} else {
			w.wantUnconfirmed(n3, first, err)
		}
		w.Must(n3.Pause(false))
		second, err := w.at(line, n3)
		w.Must(err)
		if !reflect.DeepEqual(w.withoutGaps(first), w.withoutGaps(second)) {
			w.Errorf("varve %s: first\n%s\nthen\n%s", line, first, second)
		}
		w.voters(3)
	}
	w.wantEvents("policy/cnp/default/again", 2)
	w.wantEvents("namespace/again", 1)
	w.wantEvents("service/default/again", 2)
}

// wantUnconfirmed checks that a change has ended with the exit code 4, because of a node.
func (w *threeServers) wantUnconfirmed(m *testcluster.Machine, out string, err error) {
	w.Helper()
	ended, ok := errors.AsType[*exec.ExitError](err)
	if !ok || ended.ExitCode() != 4 || !strings.Contains(out, "varve node remove "+m.Name) {
		w.Errorf("want the exit code 4, because of %s: %v\n%s", m.Name, err, out)
	}
}

// withoutGaps decodes the JSON of a change, without the nodes that have not confirmed it.
func (w *threeServers) withoutGaps(out string) (fields map[string]any) {
	w.Helper()
	w.Must(json.Unmarshal([]byte(out), &fields))
	delete(fields, "behind")
	delete(fields, "doubts")
	return fields
}

func (w *threeServers) missingObjectsLeaveNoEvent() {
	w.says("policy delete --ignore-not-found -f " + w.policyFile("missing"))
	w.says("service delete missing --ignore-not-found")
	w.says("service edge delete pool/missing --ignore-not-found")
	if out := w.Varve(w.nodes[0], "log", "read", "--linearizable"); strings.Contains(out, "missing") {
		w.Errorf("the log has:\n%s", out)
	}
}

// With --wait and a node that hangs, the first server holds its answer back.
func (w *threeServers) diesAfterItsCommit() {
	n1, n2, n3 := w.nodes[0], w.nodes[1], w.nodes[2]
	line := "policy apply --wait " + w.policyFile("lost")
	w.Must(n3.Pause(true))
	var applying sync.WaitGroup
	var out string
	var err error
	applying.Go(func() { out, err = w.at(line, n1, n2) })
	w.Eventually("the commit", func(ctx context.Context) error {
		_, err := n2.Varve(ctx, "policy", "get", "lost")
		return err
	})
	n1.Agent.Kill()
	w.Must(n3.Pause(false))
	applying.Wait()
	// The answer may name n1 as behind, with its own exit code.
	if !strings.Contains(out, skipped(n1)) || !strings.Contains(out, "created") {
		w.Errorf("the apply says: %s, %v", out, err)
	}
	w.wantEvents("policy/cnp/default/lost", 1)
	w.Restart(n1)
	w.voters(3)
}

func (w *threeServers) diesDuringWrites() {
	const writers, each = 4, 10
	var done atomic.Int64
	var writing sync.WaitGroup
	for range writers {
		writing.Go(func() {
			for range each {
				out, err := w.at("log append note --stream counted --json 1", w.nodes...)
				if err != nil || !strings.Contains(out, "event applied at revision") {
					w.Errorf("an append says: %s, %v", out, err)
				}
				done.Add(1)
			}
		})
	}
	testwait.True(w, "the first appends", func() bool { return done.Load() >= writers })
	w.nodes[0].Agent.Kill()
	writing.Wait()
	w.wantEvents("note/counted", writers*each)
	w.Restart(w.nodes[0])
	w.voters(3)
}

func (w *threeServers) isSkippedWhileBroken() {
	n1 := w.nodes[0]
	cutOff := func(cut bool) error {
		if cut {
			return n1.Lose(testcluster.In, w.nodes[1:]...)
		}
		return n1.LoseNone()
	}
	unplugged := func(out bool) error { return n1.Plug(!out) }
	for name, broken := range map[string]func(bool) error{"stopped": n1.Pause, "cut-off": cutOff, "unplugged": unplugged} {
		w.Must(broken(true))
		w.says("token create", skipped(n1))
		w.says("namespace apply "+name, skipped(n1))
		w.says("namespace list", skipped(n1), name)
		w.wantEvents("namespace/"+name, 1)
		w.Must(broken(false))
		w.voters(3)
	}
}

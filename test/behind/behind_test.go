// Package behind runs each command that writes at nodes that lack changes of their cluster.
package behind

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/cluster/trust"
	"github.com/varve-net/varve/internal/testkit/testbin"
	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/internal/testkit/testns"
	"github.com/varve-net/varve/internal/testkit/testwait"
)

var binary string

func TestMain(m *testing.M) { os.Exit(testbin.Main(m, &binary)) }

// The leader and a worker are cut off, and the other two voters change the cluster. Neither of the two may then report
// a success or a "no" that only its own copy of the log has decided.
func TestWritesAtANodeThatIsBehind(t *testing.T) {
	w, nodes := newStaleCluster(t)
	worker, status := nodes["n4"], w.status(nodes["n1"])
	deposed := nodes[status.Leader]
	delete(nodes, "n4")
	delete(nodes, status.Leader)
	var current *testcluster.Machine
	for _, current = range nodes {
		break
	}

	w.create(current, "old")
	w.VarveLine(current, "endpoint add db --labels app=db --netns "+w.NewNS("db").Path())
	w.values["SNAPSHOT"] = filepath.Join(t.TempDir(), "snapshot")
	w.Varve(current, w.words("snapshot save -f SNAPSHOT")...)
	for _, m := range []*testcluster.Machine{deposed, worker} {
		w.VarveLine(m, "policy list --linearizable")
	}
	for _, m := range []*testcluster.Machine{deposed, worker} {
		w.Must(m.Lose(testcluster.In), m.Lose(testcluster.Out))
	}
	if out := w.Varve(current, w.words("policy apply OLD-POLICY")...); !strings.Contains(out, "unchanged") { // it waits for the election
		t.Errorf("during the election: %s", out)
	}
	for _, command := range []string{
		"policy delete old", "service export old --withdraw", "service delete old", "service edge delete pool/old", "endpoint delete old",
	} {
		w.Varve(current, w.words(command)...)
	}
	w.create(current, "new")
	w.values["NEW-REVISION"] = fmt.Sprint(w.status(current).Revision)

	var running sync.WaitGroup
	w.wantCopiesMarked(current, false)
	for i, m := range []*testcluster.Machine{deposed, worker} {
		own := strings.NewReplacer("OWN", "own-"+m.Name, "NETNS", w.NewNS("own-"+m.Name).Path(), "CONNECTED", w.connected(m, i).Path())
		for _, c := range calls {
			if c.needs != nothing {
				running.Go(func() { w.check(m, m == worker, c, own) })
			}
		}
		running.Go(func() { w.wantCopiesMarked(m, true) })
		running.Go(func() {
			for _, c := range calls {
				if c.needs == nothing {
					w.check(m, m == worker, c, own)
				}
			}
		})
	}
	running.Wait()

	for _, m := range []*testcluster.Machine{deposed, worker} {
		w.Must(m.LoseNone())
	}
	for _, m := range []*testcluster.Machine{deposed, worker} {
		var out string
		testwait.Until(t, "an answer at "+m.Name, func(ctx context.Context) (err error) {
			out, err = m.Change(ctx, "policy", "apply", w.values["OLD-POLICY"])
			return err
		})
		if !strings.Contains(out, "created") {
			t.Errorf("%s is back: %s", m.Name, out)
		}
		for range 2 { // a retry gets the first answer
			w.VarveLine(m, "policy delete old --request-id by-"+m.Name)
		}
	}
}

// wantCopiesMarked checks that a backup and a snapshot are made, and say whether they may be old.
func (w *staleCluster) wantCopiesMarked(m *testcluster.Machine, old bool) {
	var running sync.WaitGroup
	for _, command := range []string{"log backup -o json", "snapshot save -o json -f"} {
		running.Go(func() {
			out, err := m.Varve(w.Context(), append(w.words(command), filepath.Join(w.TempDir(), "copy"))...)
			warns := strings.Contains(out, "may be old")
			marked := strings.Contains(out, fmt.Sprintf(`"mayBeOld": %t`, old))
			if exitCode(err) != map[bool]int{true: 4}[old] || warns != old || !marked {
				w.Errorf("%s: varve %s: %v; want mayBeOld %t: %s", m.Name, command, err, old, out)
			}
		})
	}
	running.Wait()
}

// check makes a call at a node that is cut off.
func (w *staleCluster) check(m *testcluster.Machine, isWorker bool, c call, own *strings.Replacer) {
	code, says := 3, "leader"
	switch {
	case c.needs == nothing && strings.Contains(c.args, "--dry-run"): // it judges by the node's own log
		code, says = 4, "may lack changes"
	case c.needs == nothing && c.command == "endpoint label":
		code, says = 4, "may not enforce it yet"
	case c.needs == nothing:
		code, says = 0, ""
	case c.needs == ownRefusal:
		code, says = 1, ""
	case c.needs == voter && isWorker:
		code, says = 1, "call a voter"
	}
	out, err := m.Varve(w.Context(), w.words(c.command+" "+own.Replace(c.args))...)
	if got := exitCode(err); got != code || !strings.Contains(out, says) {
		w.Errorf("%s: varve %s %s: exit code %d, want %d and %q: %s", m.Name, c.command, c.args, got, code, says, out)
	}
}

// exitCode returns the exit code in the error of a command, or -1 if it has not run.
func exitCode(err error) int {
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		return exit.ExitCode()
	}
	if err != nil {
		return -1
	}
	return 0
}

// staleCluster is a cluster with the files and ids that calls name.
type staleCluster struct {
	*testcluster.Kit
	values map[string]string
}

// newStaleCluster starts three voters, and the worker n4.
func newStaleCluster(t *testing.T) (*staleCluster, map[string]*testcluster.Machine) {
	t.Helper()
	w := &staleCluster{testcluster.NewKitOf(t, binary), map[string]string{}}
	w.Settings = testcluster.BusyMachine
	nodes := map[string]*testcluster.Machine{}
	var join []string
	for _, name := range []string{"n1", "n2", "n3", "n4"} {
		m := w.AddMachine(name)
		w.Start(m, join...)
		nodes[name] = m
		join = w.Invitation(nodes["n1"])
		w.Eventually("the voters", func(ctx context.Context) error {
			s, err := m.ClusterStatus(ctx)
			if err != nil {
				return err // a node closes its connections when it gets a vote
			}
			wrongVoters := len(nodes) >= 3 && s.Voters != 3
			if s.Partial || len(s.Problems) > 0 || wrongVoters {
				return fmt.Errorf("%v", s)
			}
			return nil
		})
	}
	w.file("NOTE", `{"note": {"stream": "deploy", "json": "1"}}`)
	return w, nodes
}

// words splits a command line, and puts in the values.
func (w *staleCluster) words(line string) []string {
	words := strings.Fields(line)
	for i, word := range words {
		if value, ok := w.values[word]; ok {
			words[i] = value
		}
	}
	return words
}

func (w *staleCluster) status(m *testcluster.Machine) *varvev1.ClusterStatusResponse {
	w.Helper()
	s, err := m.ClusterStatus(w.Context())
	w.Must(err)
	return s
}

func (w *staleCluster) file(name, text string) {
	w.Helper()
	w.values[name] = w.File("file.yaml", text)
}

// connected returns a container that another network has connected to a machine.
func (w *staleCluster) connected(m *testcluster.Machine, number int) *testns.NS {
	w.Helper()
	ns := w.NewNS("other-" + m.Name)
	w.IP(m.NS, "link add other up type veth peer name eth0 netns "+ns.Path())
	w.IP(ns, fmt.Sprintf("address add 172.17.%d.2/24 dev eth0", number), "link set eth0 up")
	return ns
}

// create makes an object of each kind with a name, and the values for them.
func (w *staleCluster) create(m *testcluster.Machine, name string) {
	w.Helper()
	upper, number := strings.ToUpper(name), map[string]int{"old": 1, "new": 2}[name]
	w.file(upper+"-POLICY",
		fmt.Sprintf(`{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: %s}, spec: {podSelector: {}}}`, name))
	w.file(upper+"-SERVICE",
		fmt.Sprintf(`{apiVersion: v1, kind: Service, metadata: {name: %[1]s}, spec: {selector: {app: web}, ports: [{port: 80}]}}
---
{apiVersion: cilium.io/v2, kind: CiliumLoadBalancerIPPool, metadata: {name: %[1]s}, spec: {blocks: [{cidr: 203.0.113.%[2]d/32}]}}`,
			name, number))
	other, err := trust.NewAuthority()
	w.Must(err)
	description, err := json.Marshal(map[string]any{
		"name": name, "authority": other.Certificate(),
		"ranges": []string{fmt.Sprintf("10.%d.0.0/16", number)}, "addresses": []string{"127.0.0.1:1"},
	})
	w.Must(err)
	w.file("DESCRIPTION", string(description))
	var token struct{ ID string }
	w.VarveJSON(m, &token, "token", "create")
	w.values[upper+"-TOKEN"] = token.ID
	for _, command := range []string{
		"endpoint add " + name + " --labels app=web --netns " + w.NewNS(name).Path(),
		"policy apply " + upper + "-POLICY", "service apply " + upper + "-SERVICE",
		"service export " + name, "certificate create " + name + " -o -", "clustermesh connect -f DESCRIPTION", "namespace apply " + name,
	} {
		w.Varve(m, w.words(command)...)
	}
}

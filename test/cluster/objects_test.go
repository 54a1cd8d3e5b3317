package cluster

import (
	"context"
	"crypto/tls"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/log/eventpb"
)

func portPolicy(name string, port, padding int) string {
	return fmt.Sprintf("---\n{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: %s, annotations: {a: x%s}},\n"+
		" spec: {podSelector: {}, ingress: [{ports: [{port: %d}]}]}}\n", name, strings.Repeat("x", padding), port)
}

// TestEachObjectHasOneHistory changes policies in every way at three nodes, two at a time, and kills nodes meanwhile.
func TestEachObjectHasOneHistory(t *testing.T) {
	t.Parallel()
	w := found(t)
	w.join("n2")
	w.join("n3")
	w.voters(3)
	r, names := rand.New(rand.NewPCG(1, 2)), strings.Fields("a b c d e")
	var mu sync.Mutex
	done := map[string]int{}
	for step := range 60 {
		head := w.Ready(w.nodes[0]).Revision
		var running sync.WaitGroup
		for i := range 2 {
			m, command := w.nodes[r.IntN(3)], w.randomChange(r, names, 1+2*step+i, head)
			running.Go(func() {
				_, err := m.Change(t.Context(), command...)
				mu.Lock()
				defer mu.Unlock()
				if err == nil { // a conflict or a crash is fine
					done[command[0]]++
				}
			})
		}
		if step%15 == 14 {
			victim := w.nodes[r.IntN(3)]
			victim.Agent.Kill()
			w.Restart(victim)
		}
		running.Wait()
	}
	w.equal()
	if len(done) != 4 {
		t.Errorf("only these have worked: %v", done)
	}
	for i, name := range names {
		w.checkFold(w.nodes[i%3], "policy/np/default/"+name)
	}
}

func (w *testCluster) randomChange(r *rand.Rand, names []string, port int, head uint64) []string {
	name, earlier := names[r.IntN(len(names))], fmt.Sprint(max(1, int(head)-r.IntN(6)))
	file := func(text string) string { return w.File(fmt.Sprint(port, ".yaml"), text) }
	switch r.IntN(7) {
	case 0:
		return []string{"policy", "apply", file(portPolicy(name, port, 0))}
	case 1:
		return []string{"policy", "delete", name}
	case 2:
		return []string{"log", "revert", earlier, "--request-id", fmt.Sprint(port)}
	case 3:
		return []string{"snapshot", "restore", "--at", earlier}
	}
	text, padding := portPolicy(name, port, 0), r.IntN(2)*100_000 // three of these need staged parts
	for _, other := range names {
		if other != name && r.IntN(4) > 0 {
			text += portPolicy(other, 1+r.IntN(2), padding)
		}
	}
	return []string{"apply", "--prune", "--set", fmt.Sprint("s", r.IntN(2)), file(text)}
}

// checkFold compares the fold of a policy's stream with the state at every revision.
func (w *testCluster) checkFold(m *testcluster.Machine, stream string) {
	filter := &varvev1.Filter{StreamPrefixes: []string{stream}}
	records, err := m.Client.Log.Read(w.Context(), connect.NewRequest(&varvev1.ReadRequest{Filter: filter}))
	w.Must(err)
	changes := map[uint64]*eventpb.PolicySet{}
	for records.Receive() {
		if r := records.Msg(); len(r.Changes) > 0 {
			changes[r.Revision] = r.Changes[0].Object.GetPolicy()
		} else if r.Outcome == varvev1.Outcome_OUTCOME_APPLIED {
			changes[r.Revision] = r.Event.GetPolicySet()
		}
	}
	w.Must(records.Err())
	port := regexp.MustCompile(`port"?: ?\d+`)
	digits := func(manifest string) string { return strings.TrimLeft(port.FindString(manifest), `port": `) }
	var folded *eventpb.PolicySet
	for at := range w.Ready(m).Revision {
		if set, ok := changes[at+1]; ok {
			folded = set
		}
		state, err := m.Client.Objects.List(w.Context(), connect.NewRequest(&varvev1.ListObjectsRequest{At: fmt.Sprint(at + 1)}))
		w.Must(err)
		has := ""
		if i := slices.IndexFunc(state.Msg.Objects, func(o *varvev1.ListedObject) bool { return o.Stream == stream }); i >= 0 {
			has = digits(state.Msg.Objects[i].Manifest)
		}
		if want := digits(folded.GetManifest()); has != want || (want == "") != (folded == nil) {
			w.Fatalf("%s at revision %d: the state has port %q, and the stream %q", stream, at+1, has, want)
		}
	}
}

func TestAppliesOfOneSetLeaveNoUnion(t *testing.T) {
	t.Parallel()
	w := found(t)
	w.join("n2")
	for round := range 15 {
		var running sync.WaitGroup
		for _, m := range w.nodes {
			files := []*varvev1.ManifestFile{{Name: "f", Text: portPolicy(fmt.Sprint(m.Name, "-", round), 80, 0)}}
			running.Go(func() {
				_, err := m.Client.Objects.Apply(t.Context(), connect.NewRequest(&varvev1.ApplyObjectsRequest{Files: files, Set: "one", Prune: true}))
				if err != nil && !strings.Contains(err.Error(), "in the meantime") {
					t.Error(err)
				}
			})
		}
		running.Wait()
		if list := w.VarveLine(w.nodes[0], "policy list"); strings.Count(list, fmt.Sprint("-", round, " ")) != 1 {
			t.Fatalf("round %d:\n%s", round, list)
		}
		w.Varve(w.nodes[0], "policy", "delete", regexp.MustCompile(`n\d-\d+`).FindString(w.VarveLine(w.nodes[0], "policy list")))
	}
}

func TestWhatProgramsAndAuditorsGet(t *testing.T) {
	t.Parallel()
	w := found(t, "--certificate-names=api.example.com,198.51.100.7")
	n1 := w.nodes[0]
	n2, worker := w.join("n2", "--certificate-names=api.example.com"), w.join("n3", "--voter=false")
	for _, m := range []*testcluster.Machine{n1, n2} {
		w.Eventually("the name in the certificate", func(context.Context) error {
			pair, err := tls.LoadX509KeyPair(m.Credentials(), m.Credentials())
			if err != nil {
				return err
			}
			return pair.Leaf.VerifyHostname("api.example.com")
		})
	}

	w.Varve(n1, "policy", "apply", w.File("hand.yaml", portPolicy("by-hand", 80, 0)))
	folder := w.File("git.yaml", portPolicy("from-git", 80, 0))
	w.Varve(n1, "apply", folder)
	w.Prints(n1, "diff "+folder, "In no set", "policy/np/default/by-hand")
	w.Prints(n1, "log read --stream policy/np/default/from-git", "objects-restored", "changes: policy-set policy/np/default/from-git")

	w.equal()
	worker.Agent.Stop()
	w.Exec(worker.NS, w.Binary, "log", "verify", "--log", worker.State())
	refuses := func(dir, problem string) {
		out, err := n1.NS.Command(t.Context(), w.Binary, "log", "verify", "--log", dir).CombinedOutput()
		if err == nil || !strings.Contains(string(out), problem) {
			t.Errorf("%v, want %q:\n%s", err, problem, out)
		}
	}
	w.Varve(n1, "log", "append", "note", "--stream", "later", "--json", "1")
	w.Must(os.WriteFile(filepath.Join(worker.State(), "heads"), []byte(w.Varve(n1, "log", "head")), 0o600))
	refuses(worker.State(), "the history ends too early")

	n1.Agent.Stop() // this writes the first summary
	w.Restart(n1)
	backup := filepath.Join(t.TempDir(), "backup")
	for range 2 {
		w.Varve(n1, "log", "backup", backup)
		own, _ := filepath.Glob(filepath.Join(n1.State(), "flows", "*.summary"))
		if len(own) == 0 {
			t.Fatal("the node has no summary")
		}
		if info, err := os.Stat(filepath.Join(backup, "flows", filepath.Base(own[0]))); err != nil || info.Size() == 0 {
			t.Fatal("the backup lacks the summary:", err)
		}
	}
	w.Exec(n1.NS, w.Binary, "observe", "--log", backup)
	w.Varve(n1, "log", "backup", "--with-keys", backup)
	w.Exec(n1.NS, w.Binary, "log", "verify", "--log", backup)
	w.Must(os.Truncate(filepath.Join(backup, "keys", "authority.pem"), 400))
	refuses(backup, "a key is damaged")
}

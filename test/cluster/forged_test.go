package cluster

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"connectrpc.com/connect"
	"golang.org/x/sys/unix"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/cluster"
	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/test/forge"
)

// Somebody with root on a voter changes names in old events, corrects all checksums, and deletes everything
// from which the machine itself could notice it. Raft compares only the numbers of entries, so the voter
// continues to work. But the other nodes must notice and report it.
func TestOthersNoticeAForgedVoter(t *testing.T) {
	t.Parallel()
	w := found(t)
	w.join("n2")
	w.join("n3")
	s := w.voters(3)
	w.apply(w.nodes[0], "guard")
	w.apply(w.nodes[0], "later")
	w.equal()

	i := slices.IndexFunc(w.nodes, func(m *testcluster.Machine) bool { return m.Name != s.Leader })
	forged := w.nodes[i]
	forged.Agent.Kill()
	blame := func(e *eventpb.Event) {
		if e.GetPolicySet().GetRef().GetName() == "guard" {
			e.Actor.Name = "unix:uid=1001,gid=1001,pid=7"
		}
	}
	err := errors.Join(
		forge.Entries(forged.State(), blame), forge.History(t.Context(), forged.State(), blame),
		os.Remove(filepath.Join(forged.State(), cluster.HeadsFile)), unix.Unmount(filepath.Join(forged.Dir, "bpf"), unix.MNT_DETACH),
	)
	w.Must(err)
	w.Restart(forged)
	w.accused(forged, "its past differs from that of node "+s.Leader)
	w.differs(w.node(s.Leader), fmt.Sprintf("has other events, since revision %d", w.revisionOf("policy/cnp/default/guard")))
}

// Somebody changes the state from which a worker's agent starts, so that it lets everybody in, and corrects the
// checksums. The worker's events are still the same, so only the tables show it.
func TestOthersNoticeAForgedState(t *testing.T) {
	t.Parallel()
	w := found(t)
	w.apply(w.nodes[0], "guard")
	worker := w.join("n2", "--voter=false")
	w.equal()
	worker.Agent.Kill()
	err := forge.Checkpoints(worker.State(), func(r *eventpb.SnapshotRecord) {
		for _, spec := range r.GetPolicy().GetSet().GetSpecs() {
			spec.Ingress = []*eventpb.Rule{{AnyPeer: true}}
		}
	})
	if err == nil {
		err = worker.Restart()
	}
	w.Must(err)
	w.Ready(worker)
	w.accused(worker, "its state differs from that of node n1")
	w.differs(w.nodes[0], "has the same events, but another state", "in the tables of policies")
}

// accused waits until the cluster's status says what is wrong with a node.
func (w *testCluster) accused(m *testcluster.Machine, of string) {
	w.Helper()
	w.Eventually("the cluster says who differs", func(ctx context.Context) error {
		s, err := w.nodes[0].ClusterStatus(ctx)
		if err == nil && !slices.ContainsFunc(s.Problems, func(p string) bool { return strings.HasPrefix(p, "node "+m.Name+": ") && strings.Contains(p, of) }) {
			err = fmt.Errorf("problems %q, want %q", s.Problems, of)
		}
		return err
	})
}

// differs checks what `log verify --peers` says on a node.
func (w *testCluster) differs(at *testcluster.Machine, says ...string) {
	w.Helper()
	out, err := at.Varve(w.Context(), "log", "verify", "--peers")
	for _, words := range says {
		if err == nil || !strings.Contains(out, words) {
			w.Errorf("log verify --peers: %v, does not say %q:\n%s", err, words, out)
		}
	}
}

// revisionOf returns the revision of a stream's first event.
func (w *testCluster) revisionOf(stream string) uint64 {
	w.Helper()
	records, err := w.nodes[0].Client.Log.Read(w.Context(), connect.NewRequest(&varvev1.ReadRequest{Filter: &varvev1.Filter{StreamPrefixes: []string{stream}}}))
	w.Must(err)
	defer records.Close()
	if !records.Receive() {
		w.Fatalf("stream %s has no event: %v", stream, records.Err())
	}
	return records.Msg().Revision
}

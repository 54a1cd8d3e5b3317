package mesh

import (
	"context"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/varve-net/varve/internal/testkit/testbin"
	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/internal/x/version"
)

// A connected cluster of the last release continues during an upgrade, and after it. A copy that the release makes with
// `varve log follow` continues until the finish.
func TestTheLastReleaseFollowsAnUpgradedCluster(t *testing.T) {
	t.Parallel()
	release := testbin.Release(t, version.Releases()[len(version.Releases())-1])
	w := newMeshClusters(t)
	west, east := w.AddMachine("west"), w.AddMachine("east")
	for i, m := range []*testcluster.Machine{west, east} {
		m.Binary = release
		w.Start(m, flags(m, 10+i)...)
	}
	w.connect(east, west)
	client := w.run(east, "client", "client")

	credential, copied := filepath.Join(t.TempDir(), "reader.pem"), filepath.Join(t.TempDir(), "copy")
	w.Varve(west, "certificate", "create", "follower", "-o", credential)
	follow := east.NS.Command(t.Context(), release, "log", "follow", "--server", west.Addr.String(), copied)
	follow.Env = append(follow.Environ(), "VARVE_CREDENTIAL="+credential)
	var follower sync.WaitGroup
	follower.Go(func() {
		out, err := follow.CombinedOutput()
		t.Logf("the follower ends with %v: %s", err, out)
	})
	t.Cleanup(follower.Wait)
	w.Prints(east, "log read --log "+copied, "node-joined")

	wantShared := func(name string) {
		t.Helper()
		web := w.run(west, name, "web")
		w.Prints(east, "bpf ipcache list", web.IPv4.String())
		w.Eventually("a connection to "+name, func(context.Context) error { return reaches(client, web.Addrs()...) })
	}
	for _, step := range []struct{ name, binary string }{{"upgraded", ""}, {"back", release}, {"again", ""}} {
		west.Agent.Stop()
		west.Binary = step.binary
		w.restart(west)
		wantShared(step.name)
		w.Prints(east, "log read --log "+copied, "endpoint/default/"+step.name)
	}
	w.Prints(west, "cluster upgrade finish", "is finished")
	wantShared("finished")

	// A new field from the other cluster waits for the finish here, and does not hold back the other changes.
	east.Agent.Stop()
	east.Binary = testbin.BuildNewer(t, "v9.0.2", "ClusterChanged.endpoints")
	waiting := w.run(west, "waiting", "web").IPv4.String()
	w.restart(east)
	w.state(east, "west", "well")
	if strings.Contains(w.Varve(east, "bpf", "ipcache", "list"), waiting) {
		t.Error("the new field is in the log before the finish")
	}
	w.Prints(east, "cluster upgrade finish", "is finished")
	w.Prints(east, "bpf ipcache list", waiting)
}

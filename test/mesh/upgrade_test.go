package mesh

import (
	"context"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/varve-net/varve/internal/testkit/testbin"
	"github.com/varve-net/varve/internal/testkit/testcluster"
)

// A connected cluster of the last release continues during an upgrade, and after it. A copy that the release makes with
// `varve log follow` continues until the finish.
func TestTheLastReleaseFollowsAnUpgradedCluster(t *testing.T) {
	t.Parallel()
	release := testbin.Release(t, testbin.Releases()[len(testbin.Releases())-1])
	w := newWorld(t, "m9")
	west, east := w.machine("west"), w.machine("east")
	for i, m := range []*testcluster.Machine{west, east} {
		m.Binary = release
		if err := m.Start(flags(m, 10+i)...); err != nil {
			t.Fatal(err)
		}
		w.ready(m)
	}
	w.connect(east, west)
	client := w.run(east, "client", "client")

	credential, copied := filepath.Join(t.TempDir(), "reader.pem"), filepath.Join(t.TempDir(), "copy")
	w.varve(west, "certificate", "create", "follower", "-o", credential)
	follow := east.NS.Command(t.Context(), release, "log", "follow", "--server", west.Addr.String(), copied)
	follow.Env = append(follow.Environ(), "VARVE_CREDENTIAL="+credential)
	var follower sync.WaitGroup
	follower.Go(func() {
		out, err := follow.CombinedOutput()
		t.Logf("the follower ends with %v: %s", err, out)
	})
	t.Cleanup(follower.Wait)
	w.says(east, "node-joined", "log", "read", "--log", copied)

	wantShared := func(name string) {
		t.Helper()
		web := w.run(west, name, "web")
		w.says(east, web.addrs[0].String(), "bpf", "ipcache", "list")
		w.eventually("a connection to "+name, func(context.Context) error { return reaches(client, web.addrs...) })
	}
	for _, step := range []struct{ name, binary string }{{"upgraded", ""}, {"back", release}, {"again", ""}} {
		west.Agent.Stop()
		west.Binary = step.binary
		w.restart(west)
		wantShared(step.name)
		w.says(east, "endpoint/default/"+step.name, "log", "read", "--log", copied)
	}
	w.says(west, "is finished", "cluster", "upgrade", "finish")
	wantShared("finished")

	// A new field from the other cluster waits for the finish here, and does not hold back the other changes.
	east.Agent.Stop()
	east.Binary = testbin.BuildNewer(t, "v9.0.2", "ClusterChanged.endpoints")
	waiting := w.run(west, "waiting", "web").addrs[0].String()
	w.restart(east)
	w.state(east, "west", "well")
	if strings.Contains(w.varve(east, "bpf", "ipcache", "list"), waiting) {
		t.Error("the new field is in the log before the finish")
	}
	w.says(east, "is finished", "cluster", "upgrade", "finish")
	w.says(east, waiting, "bpf", "ipcache", "list")
}

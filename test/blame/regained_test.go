package blame

import (
	"net/netip"
	"strings"
	"testing"

	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/internal/testkit/testwait"
)

// A client has failed at an address that its Service had lost, and has given up. After the undo, these failures are over.
func TestFailuresEndWhenAServiceRegainsItsAddress(t *testing.T) {
	t.Parallel()
	k := testcluster.NewKitOf(t, binary)
	k.Settings = testcluster.BusyMachine + "bpf-lb-sock: false\ndns-proxy: \"off\"\n"
	n1 := k.AddMachine("n1")
	k.Start(n1)
	db, client := k.Connect(n1, "data/db-0", "db"), k.Connect(n1, "shop/web-0", "client")
	(&sharedCluster{Kit: k}).serve(db.NS, 8080)
	dial := func() error { return httpGet(t.Context(), client.NS, netip.MustParseAddrPort("10.96.0.70:80")) }
	manifest := strings.Replace(dbService, "APP", "db", 1)
	k.Apply(n1, services, manifest)
	testwait.True(t, "a connection that works", func() bool { return dial() == nil })
	moved := revisionRE.FindStringSubmatch(k.Apply(n1, services, strings.Replace(manifest, "0.70", "0.71", 1)))[1]
	const why = "audit why --from shop/web --to service:data/db --port 80"
	testwait.True(t, "a failure that is recorded", func() bool {
		if dial() == nil {
			return false
		}
		out, _ := n1.Varve(t.Context(), strings.Fields(why)...) // it exits with 1
		return strings.Contains(out, "still dials 10.96.0.70")
	})
	out, err := n1.Varve(t.Context(), "undo", moved, "--yes", "--timeout", "15s")
	if err != nil || strings.Contains(out, "still fails") {
		t.Errorf("undo: %v\n%s", err, out)
	}
	if out, err := n1.Varve(t.Context(), strings.Fields(why)...); err != nil {
		t.Errorf("after the undo: %v\n%s", err, out)
	}
}

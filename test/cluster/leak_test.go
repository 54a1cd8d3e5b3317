package cluster

import (
	"fmt"
	"strings"
	"testing"

	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/internal/testkit/testleak"
)

// foundWithoutGC is found for a test that calls watchForLeaks.
func foundWithoutGC(t *testing.T, args ...string) *testCluster {
	t.Helper()
	w := newTestCluster(t)
	w.Env = []string{testleak.NoGC}
	w.Start(w.machine("n1"), args...)
	return w
}

// watchForLeaks is [testleak.Agent] for the agent of a machine.
func (w *testCluster) watchForLeaks(m *testcluster.Machine) (restarted func()) {
	w.Helper()
	return testleak.Agent(w, m.Agent.Cmd.Process.Pid, m.Socket())
}

// The parts of a leader and of a worker start again, twice each, because a map grows. Optional parts are switched on.
// Each time, no goroutine, socket, file, BPF map, program or link of the old parts may stay.
func TestPartsStartAgainWithoutLeaks(t *testing.T) {
	t.Parallel()
	w := foundWithoutGC(t, "--bpf-policy-map-max", fmt.Sprint(smallRows))
	n1, n2 := w.nodes[0], w.join("n2", "--bpf-map-max", fmt.Sprint("ipcache=", smallRows))
	archive := w.TempDir()
	for _, m := range w.nodes { // a map grows only if no setting gives its size
		m.Agent.Stop()
		w.Start(m, "--archive", archive, "--archive-interval", "1s", "--hubble-metrics", "drop flow", "--enable-bpf-masquerade",
			"--prometheus-serve-addr", "127.0.0.1:9962", "--ui-serve-addr", "127.0.0.1:9963", "--clusterset-dns", "127.0.0.1:9953",
			"--kube-proxy-replacement-healthz-bind-address", "127.0.0.1:10256")
	}
	a, b := w.run(n1, "a"), w.run(n2, "b")
	w.speaks("to the other node", a.NS, b.addrs...)

	// overfill gives a container of m a rule with as many items as a map of m has rows. m itself would refuse that policy.
	overfill := func(m, other *testcluster.Machine, app, table, rule string, item func(i uint64) string) {
		w.equal()
		restarted := w.watchForLeaks(m)
		var items []string
		for i := range w.capacity(m, table) {
			items = append(items, item(i+1))
		}
		rules := `{"toEntities": ["cluster"]}, ` + fmt.Sprintf(rule, strings.Join(items, ","))
		w.policy(other, table, fmt.Sprintf(`{"endpointSelector": {"matchLabels": {"app": %q}}, "egress": [%s]}`, app, rules))
		restarted()
	}
	for range 2 {
		overfill(n1, n2, "a", "policy", `{"toPorts": [%s]}`, func(i uint64) string {
			return fmt.Sprintf(`{"ports": [{"port": "%d", "protocol": "TCP"}]}`, 2*i)
		})
		overfill(n2, n1, "b", "ipcache", `{"toCIDRSet": [{"cidr": "10.99.0.0/16", "except": [%s]}]}`, func(i uint64) string {
			return fmt.Sprintf(`"10.99.%d.1/32"`, i)
		})
	}
	w.equal()
	w.speaks("after the restarts", a.NS, b.addrs...)
}

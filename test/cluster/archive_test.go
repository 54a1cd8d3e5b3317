package cluster

import (
	"context"
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/varve-net/varve/internal/testcluster"
)

// All machines die, and one with the name and the address of the first continues their history.
func TestHistoryOutlivesAllMachines(t *testing.T) {
	t.Parallel()
	archive := t.TempDir()
	flags := []string{"--archive", archive, "--archive-interval", "100ms"}
	w := found(t, flags...)
	n1, n2 := w.nodes[0], w.join("n2", flags...)
	archived := func(m *testcluster.Machine, policy string) {
		t.Helper()
		w.apply(m, policy)
		w.eventually("policy "+policy+" in the archive", func(ctx context.Context) error {
			_, err := m.Varve(ctx, "--log", archive, "policy", "get", policy)
			return err
		})
	}
	first := w.run(n1, "web")
	archived(n2, "before")
	head := strings.TrimSpace(w.varve(n1, "log", "head"))
	archived(n1, "last")
	for _, m := range []*testcluster.Machine{n2, n1} {
		m.Agent.Kill()
	}
	w.varve(n1, "cleanup", "--yes", "--state-dir", n1.State(), "--bpf-root", n1.Dir+"/bpf")
	if err := os.RemoveAll(n1.State()); err != nil {
		t.Fatal(err)
	}
	w.varve(n1, "audit", "verify", "--log", archive)

	w.start(n1, flags...)
	w.varve(n1, "policy", "get", "last")
	if nodes := w.varve(n1, "node", "list"); !regexp.MustCompile(`n2 +left`).MatchString(nodes) {
		t.Errorf("a dead machine is still a node:\n%s", nodes)
	}
	if again := w.run(n1, "web"); again.addrs[0] != first.addrs[0] {
		t.Errorf("the address %s of the dead machine's container is not free: the new one has %s", first.addrs[0], again.addrs[0])
	}
	archived(w.join("n3", flags...), "after")
	w.equal()
	w.varve(n1, "log", "verify", "--log", archive)
	w.varve(n1, "log", "verify", "--log", archive, "--witness", head)
	if events := w.varve(n1, "log", "read", "--log", archive); !strings.Contains(events, "cluster-recovered") {
		t.Errorf("the archive does not record the new epoch:\n%s", events)
	}
	w.eventually("a good check", func(ctx context.Context) error {
		if out, err := n1.Varve(ctx, "status"); err != nil || !strings.Contains(out, "has the log up to revision") {
			return fmt.Errorf("%v: %s", err, out)
		}
		return nil
	})
}

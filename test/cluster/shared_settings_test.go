package cluster

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/varve-net/varve/internal/testkit/testcluster"
)

// All hosts have one list of addresses. Only a command creates their cluster, also after the first one is reinstalled.
func TestOneConfigurationForAllHosts(t *testing.T) {
	t.Parallel()
	w := newTestCluster(t)
	n1, n2, n3 := w.machine("n1"), w.machine("n2"), w.machine("n3")
	w.Settings += fmt.Sprintf("join: [%s, %s, %s]\n", n1.Addr, n2.Addr, n3.Addr)
	says := func(m *testcluster.Machine, words string, args ...string) {
		t.Helper()
		w.Eventually(m.Name+" says "+words, func(ctx context.Context) error {
			if said, _ := m.Varve(ctx, append(args, "--socket", m.Socket())...); !strings.Contains(said, words) {
				return errors.New(said)
			}
			return nil
		})
	}
	for _, m := range w.nodes {
		w.Must(m.Start())
		says(m, "run `varve cluster create`", "status", "-o", "wide")
	}
	says(n1, "start: wait", "doctor")
	w.Varve(n1, "cluster", "create")
	tokens := [][]string{w.invitation()[2:], w.invitation()[2:], w.invitation()[2:]}
	says(n1, "is node n1 of cluster", "cluster", "create")
	says(n2, "so the cluster exists", "cluster", "create")
	for i, m := range w.nodes {
		m.Agent.Stop()
		w.Start(m, tokens[i]...)
	}
	w.voters(3)
	w.apply(n1, "web")

	w.Must(n1.Reboot(), os.RemoveAll(n1.State()), n1.Start())
	says(n1, "is no node yet", "status", "-o", "wide")
	says(n1, "so the cluster exists", "cluster", "create")
	n1.Agent.Stop()
	w.Start(n1, w.Invitation(n2)[2:]...)
	w.voters(3)
	w.equal()
}

// The backup knows no other voter, but the list does.
func TestABackupFromBeforeTheClusterGrew(t *testing.T) {
	t.Parallel()
	w := found(t)
	n1, backup := w.nodes[0], filepath.Join(t.TempDir(), "backup")
	w.Varve(n1, "log", "backup", "--with-keys", backup)
	n2, n3 := w.join("n2"), w.join("n3")
	w.voters(3)
	w.apply(n1, "web")
	w.Must(n1.Reboot(), os.RemoveAll(n1.State()), os.Rename(backup, n1.State()))
	w.Start(n1, fmt.Sprintf("--join=%s,%s,%s", n1.Addr, n2.Addr, n3.Addr))
	w.voters(3)
	w.equal()
	w.epochIs(0)
}

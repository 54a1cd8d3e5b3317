package cluster

import (
	"context"
	"fmt"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/testkit/testcluster"
)

// In a quiet log the age limit deletes all records. Whatever reads or copies the log still works.
func TestHistoryWithoutRecords(t *testing.T) {
	t.Parallel()
	w := newTestCluster(t)
	w.Settings += "history-max-age: 3s\n"
	dir := t.TempDir()
	backup, followed, file, archive := filepath.Join(dir, "backup"), filepath.Join(dir, "copy"), filepath.Join(dir, "export"), t.TempDir()
	n1 := w.machine("n1")
	empty := func(m *testcluster.Machine) {
		t.Helper()
		w.Eventually("no records on "+m.Name, func(context.Context) error {
			if left := w.records(m, &varvev1.ReadRequest{}); len(left) > 0 {
				return fmt.Errorf("%d are left", len(left))
			}
			return nil
		})
	}
	has := func(place, policy string) {
		t.Helper()
		w.Eventually("policy "+policy+" in "+place, func(ctx context.Context) error {
			_, err := n1.Varve(ctx, "--log", place, "policy", "get", policy)
			return err
		})
		w.Varve(n1, "log", "verify", "--log", place)
	}
	follow := func(policy string, args ...string) {
		t.Helper()
		ctx, stop := context.WithCancel(t.Context())
		var follower sync.WaitGroup
		defer follower.Wait()
		defer stop()
		follower.Go(func() { _, _ = n1.Varve(ctx, append([]string{"log", "follow", followed}, args...)...) })
		has(followed, policy)
	}

	w.Start(n1)
	w.apply(n1, "first")
	empty(n1)
	now := time.Now().Format(time.RFC3339Nano)
	for _, command := range []string{
		"status", "log verify", "audit verify --since " + now, "log head", "policy get first --at " + now, "log read --since " + now,
		"log export -f " + file, "log backup " + backup, "log backup " + backup,
	} {
		w.Varve(n1, strings.Fields(command)...)
	}
	if out, code := w.exitOf(n1, "audit", "verify"); code != 4 || !strings.Contains(out, "the log has deleted their events") {
		t.Errorf("audit verify exits with %d:\n%s", code, out)
	}
	has(file, "first")
	has(backup, "first")

	// An archive that is set up now gets the state. From then on it gets each record before that is deleted.
	n1.Agent.Stop()
	flags := []string{"--archive", archive, "--archive-interval", "5s"}
	w.Start(n1, flags...)
	has(archive, "first")
	empty(n1)
	follow("first")
	w.apply(n1, "second")
	empty(n1)
	if out := w.Varve(n1, "log", "read", "--log", archive); !strings.Contains(out, "second") {
		t.Errorf("the archive lacks a deleted record:\n%s", out)
	}
	follow("second", "--archive", archive)
	if out, code := w.exitOf(n1, "log", "backup", backup); code == 0 || !strings.Contains(out, "choose an empty directory") {
		t.Errorf("a backup that lacks deleted records: %d, %s", code, out)
	}

	invitation := append(w.invitation(), flags...)
	empty(n1)
	n2 := w.machine("n2")
	w.Start(n2, invitation...)
	w.join("n3", flags...)
	worker := w.join("w1", "--voter=false")
	w.voters(3)
	for _, m := range []*testcluster.Machine{n2, worker} {
		empty(m)
		m.Agent.Kill()
		w.Restart(m)
		w.Varve(m, "log", "verify")
	}
	w.apply(n2, "third")
	w.equal()
	has(archive, "third")
}

package cli

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/varve-net/varve/cluster"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/log/raftlog"
)

// stateDir is a state directory whose log grows.
type stateDir struct {
	t    *testing.T
	path string
	n    int
}

func (s *stateDir) config() raftlog.Config {
	id, err := cluster.LoadOrCreateIdentity(s.path, "c1", "n1")
	if err != nil {
		s.t.Fatal(err)
	}
	return raftlog.Config{Dir: filepath.Join(s.path, "log"), Cluster: "c1", Raft: cluster.RaftConfig(id), ReserveBytes: 1, SegmentBytes: 20_000}
}

// grow appends events and closes the log.
func (s *stateDir) grow(events int) {
	s.t.Helper()
	l, err := raftlog.Open(s.t.Context(), s.config())
	if err != nil {
		s.t.Fatal(err)
	}
	for range events {
		s.n++
		name := fmt.Sprint("ns", s.n%50)
		_, err := l.Append(s.t.Context(), &eventpb.Event{
			Actor: &eventpb.Actor{Role: eventpb.Role_ROLE_ADMIN, Name: "test"}, Origin: &eventpb.Origin{Cluster: "c1", Node: "n1"},
			RequestId: fmt.Sprint(s.n), Stream: "namespace/" + name,
			Payload: &eventpb.Event_NamespaceSet{NamespaceSet: &eventpb.NamespaceSet{Name: name, Labels: map[string]string{"n": fmt.Sprint(s.n)}}},
		})
		if err != nil {
			s.t.Fatal(err)
		}
	}
	if err := l.Close(s.t.Context()); err != nil {
		s.t.Fatal(err)
	}
}

// runVarve runs a command, and returns its exit code and output.
func runVarve(t *testing.T, args ...string) (int, string) {
	t.Helper()
	var out bytes.Buffer
	code := Run(t.Context(), args, strings.NewReader(""), &out, &out)
	return code, out.String()
}

// An agent can start with a backup, also with an updated one, and has the whole history. `log verify` tells
// for each copy whether that works.
func TestBackup(t *testing.T) {
	from := &stateDir{t: t, path: filepath.Join(t.TempDir(), "node")}
	to := filepath.Join(t.TempDir(), "backup")
	other := to + ".new"
	if err := os.Mkdir(other, 0o700); err != nil {
		t.Fatal(err)
	}
	for _, n := range []int{400, 300, 0} {
		from.grow(n)
		if code, said := runVarve(t, "log", "backup", "--log", from.path, to); code != 0 || !strings.Contains(said, fmt.Sprintf("revision %d", from.n)) {
			t.Fatalf("backup: %d, %s", code, said)
		}
		code, said := runVarve(t, "log", "verify", "--log", to)
		if code != 0 || !strings.Contains(said, fmt.Sprintf("1 to %d", from.n)) || !strings.Contains(said, "intact") {
			t.Fatalf("verify: %d, %s", code, said)
		}
	}
	if _, err := os.Stat(other); err != nil {
		t.Errorf("a directory beside the backup: %v", err)
	}
	copied := &stateDir{t: t, path: filepath.Join(t.TempDir(), "copy"), n: from.n}
	if err := os.CopyFS(copied.path, os.DirFS(to)); err != nil {
		t.Fatal(err)
	}
	copied.grow(5)
	if code, said := runVarve(t, "log", "verify", "--log", copied.path); code != 0 || !strings.Contains(said, fmt.Sprintf("1 to %d", copied.n)) {
		t.Errorf("a copy that went on: %d, %s", code, said)
	}
	// From now on the agent's log differs from the backup.
	from.grow(9)
	if code, said := runVarve(t, "log", "backup", "--log", from.path, copied.path); code == 0 || !strings.Contains(said, "another log") {
		t.Errorf("over a backup of another log: %d, %s", code, said)
	}
	if code, said := runVarve(t, "log", "backup", "--log", to, from.path); code == 0 || !strings.Contains(said, "not a backup") {
		t.Errorf("over a state directory: %d, %s", code, said)
	}
	// Its history is complete, but it is damaged.
	if err := os.Remove(filepath.Join(to, "log", "raft.db")); err != nil {
		t.Fatal(err)
	}
	if code, said := runVarve(t, "log", "verify", "--log", to); code != 1 || !strings.Contains(said, "an agent repairs this") || !strings.Contains(said, filepath.Join(to, "log", "raft.db")) {
		t.Errorf("without raft.db: %d, %s", code, said)
	}
}

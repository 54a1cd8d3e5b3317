package cli

import (
	"errors"
	"path/filepath"
	"strings"
	"testing"

	"github.com/varve-net/varve/internal/kit/cli/exit"
	"github.com/varve-net/varve/log/raftlog"
)

// dropAll deletes all records, as retention does in a quiet log.
func (s *stateDir) dropAll() {
	s.t.Helper()
	ctx := s.t.Context()
	l, err := raftlog.Open(ctx, s.config())
	if err != nil {
		s.t.Fatal(err)
	}
	h, view := l.History(), l.View()
	next := view.Revision() + 1
	err = errors.Join(h.WriteCheckpoint(view.Revision(), view.WriteSnapshot),
		l.Snapshot(ctx), h.SplitAt(ctx, next), h.DropBefore(next), l.Close(ctx))
	if err != nil {
		s.t.Fatal(err)
	}
}

func TestBackupOfAHistoryWithoutRecords(t *testing.T) {
	from, other := &stateDir{t: t, path: filepath.Join(t.TempDir(), "node")}, &stateDir{t: t, path: filepath.Join(t.TempDir(), "other")}
	to := filepath.Join(t.TempDir(), "backup")
	says := func(want string, args ...string) {
		t.Helper()
		if _, said := runVarve(t, args...); !strings.Contains(said, want) {
			t.Fatalf("%v: %s; want %q", args, said, want)
		}
	}
	for _, s := range []*stateDir{from, other} {
		s.grow(5)
		s.dropAll()
	}
	for _, events := range []int{0, 0, 3} {
		from.grow(events)
		other.grow(events)
		if events > 0 {
			says("is a backup of another log", "log", "backup", "--log", other.path, to)
		}
		says("is a backup: revision", "log", "backup", "--log", from.path, to)
		says("is a backup of another log", "log", "backup", "--log", other.path, to)
		says("intact", "log", "verify", "--log", to)
	}
	from.dropAll()
	says("is a backup: revision 8", "log", "backup", "--log", from.path, to)
	says("6 to 8", "log", "verify", "--log", to)
	from.grow(1)
	from.dropAll()
	says("choose an empty directory", "log", "backup", "--log", from.path, to)
}

func TestBackupStaysWithinItsLimits(t *testing.T) {
	from := &stateDir{t: t, path: filepath.Join(t.TempDir(), "node")}
	to := filepath.Join(t.TempDir(), "backup")
	for _, run := range []struct {
		events        int
		flag          string
		code          int
		says, records string
	}{
		{60, "--max-bytes=1MiB", exit.Yes, `"mayBeOld": false`, "1 to 60"},
		{1, "--max-bytes=1MiB", exit.Yes, `"revision": "61"`, "1 to 61"},
		{1, "--min-free=1000000TiB", exit.Failure, "is unchanged", "1 to 61"},
		{0, "--max-bytes=-1", exit.Usage, "must not be negative", "1 to 61"},
		{1, "--max-bytes=8KiB", exit.Yes, `"revision": "63"`, "61 to 63"},
		{1, "--max-bytes=1", exit.Yes, `"revision": "64"`, "intact"},
		{1, "--min-free=1", exit.Yes, `"revision": "65"`, "65 to 65"},
	} {
		from.grow(run.events)
		says(t, run.code, run.says, "", "log", "backup", "--log", from.path, to, run.flag, "-o", "json")
		says(t, exit.Yes, run.records, "", "log", "verify", "--log", to)
	}
}

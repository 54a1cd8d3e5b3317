package cli

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/varve-net/varve/cluster/epoch"
	"github.com/varve-net/varve/internal/kit/cli/exit"
	"github.com/varve-net/varve/log/history"
	"github.com/varve-net/varve/log/raftlog"
)

// A copy that has seen a new epoch refuses the old one, even if that continues its records.
func TestFollowNeverGoesBackAnEpoch(t *testing.T) {
	t.Parallel()
	old, dir := grownLog(t), t.TempDir()
	followOnce(t, old, dir)
	stale := filepath.Join(t.TempDir(), "stale")
	must(t, history.Clone(filepath.Join(old.path, "log", "history"), stale))

	l, err := raftlog.Open(t.Context(), old.config())
	must(t, err)
	_, err = epoch.Recovery{}.Record(t.Context(), l, 1, "n1", "")
	must(t, err)
	must(t, l.Close(t.Context()))
	runVarve(t, "log", "follow", "--log", old.path, dir) // it ends, since a directory sends no new records

	if code, said := runVarve(t, "log", "follow", "--log", stale, dir); code != exit.No || !strings.Contains(said, "has gone on to epoch 1") {
		t.Errorf("exit code %d: %s", code, said)
	}
}

//go:build linux

package reconcile

import (
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/verdict"
)

// The loss is also remembered if the disk is full at first.
func TestAuditsKnowThatGapsAreLost(t *testing.T) {
	dir, logger := t.TempDir(), slog.New(slog.DiscardHandler)
	path := filepath.Join(dir, "gaps.json")
	if err := errors.Join(os.WriteFile(path, nil, 0o600), os.Symlink("/dev/full", path+".new")); err != nil {
		t.Fatal(err)
	}
	g := OpenGaps(dir, "n1", logger)
	g.record(7, nil, time.Unix(0, 100))
	if err := errors.Join(g.writes.Flush(t.Context()), g.Close()); err != nil {
		t.Fatal(err)
	}
	g = OpenGaps(dir, "n1", logger)
	defer g.Close()
	a := &verdict.Answer{Question: verdict.Question{To: verdict.Party{Node: &fsm.Node{Name: "n1"}}}, Revision: 7}
	if got := g.Caveat(a, 99); !strings.Contains(got, "does not know") {
		t.Errorf("before the start: %q", got)
	}
	if got := g.Caveat(a, 100); got != "" {
		t.Errorf("after the start: %q", got)
	}
}

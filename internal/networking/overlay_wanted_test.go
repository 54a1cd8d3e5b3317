//go:build linux

package networking

import (
	"fmt"
	"slices"
	"testing"

	"github.com/varve-net/varve/internal/testkit/genhistory"
)

func (w *wanted) describe() string {
	text := fmt.Sprintln(w.Addresses, w.AcceptNative, w.Endpoints)
	for _, name := range slices.Sorted(slices.Values(w.Nodes.Names())) {
		text += fmt.Sprintln(name, w.Nodes.Get(name))
	}
	return text + fmt.Sprintln(w.Nodes.Count())
}

func TestFollowingGivesTheSameAsANewStart(t *testing.T) {
	t.Parallel()
	changes := 0
	for seed, cfg := range []OverlayConfig{{}, {Native: true}, {Native: true, DirectRoutes: true}} {
		h, err := genhistory.EveryKind(uint64(seed), 600)
		if err != nil {
			t.Fatal(err)
		}
		for n := range h.Views[len(h.Views)-1].Nodes() {
			cfg.Node = n.Name
		}
		followed := newWanted(cfg)
		for _, view := range h.Views {
			before, fresh := followed.describe(), newWanted(cfg)
			differs := followed.follow(view)
			fresh.follow(view)
			if got, want := followed.describe(), fresh.describe(); got != want || (got != before && !differs) {
				t.Fatalf("%+v, revision %d, differs: %t\n%swant\n%s", cfg, view.Revision(), differs, got, want)
			}
			if differs {
				changes++
			}
		}
	}
	if changes < 10 {
		t.Errorf("only %d changes, so the test proves little", changes)
	}
}

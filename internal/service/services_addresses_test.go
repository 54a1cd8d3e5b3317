//go:build linux

package service

import (
	"maps"
	"testing"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/testkit/genhistory"
)

func TestChangedAddressesGiveAllAddresses(t *testing.T) {
	t.Parallel()
	changed, pinged := 0, 0
	for seed := range uint64(8) {
		h, err := genhistory.EveryKind(seed, 600)
		if err != nil {
			t.Fatal(err)
		}
		for i, is := range h.Views[1:] {
			was := h.Views[i]
			changes, known := is.ChangesSince(was)
			if !known || !is.SameRows(was.Position(), fsm.ChangeEdge) {
				continue
			}
			got := addresses(was)
			some, gone := changedAddresses(was, is, changes)
			maps.Copy(got, some)
			for _, a := range gone {
				delete(got, a)
			}
			if want := addresses(is); !maps.Equal(got, want) {
				t.Fatalf("seed %d, revision %d: %v, want %v", seed, is.Revision(), got, want)
			}
			pings, change := pingAddresses(was, addresses(was)), changedEntry(is, "", some, gone)
			maps.Copy(pings, change.Pings)
			for _, a := range change.NoPings {
				delete(pings, a)
			}
			if want := pingAddresses(is, got); !maps.Equal(pings, want) {
				t.Fatalf("seed %d, revision %d: pings %v, want %v", seed, is.Revision(), pings, want)
			}
			changed, pinged = changed+len(gone), pinged+len(change.Pings)
		}
	}
	if changed < 10 || pinged == 0 {
		t.Errorf("only %d addresses went, and %d were announced, so the test proves little", changed, pinged)
	}
}

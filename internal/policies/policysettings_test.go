//go:build linux

package policies

import (
	"testing"

	"github.com/varve-net/varve/internal/testkit/genhistory"
)

func TestIngressCountFollowsTheLog(t *testing.T) {
	t.Parallel()
	counted := 0
	for seed := range uint64(8) {
		h, err := genhistory.EveryKind(seed, 600)
		if err != nil {
			t.Fatal(err)
		}
		var count ingressCount
		for _, view := range h.Views {
			ingress, want := view.PolicySettings().Ingress, 0
			if ingress == nil {
				continue
			}
			for e := range view.Endpoints() {
				if id, ok := view.Identity(e.Identity); ok && ingress.Matches(id.Labels) {
					want++
				}
			}
			if got := count.of(view); got != want {
				t.Fatalf("seed %d, revision %d: %d endpoints, want %d", seed, view.Revision(), got, want)
			}
			counted += want
		}
	}
	if counted == 0 {
		t.Error("no endpoint was selected, so the test proves little")
	}
}

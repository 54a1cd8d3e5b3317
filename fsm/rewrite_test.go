package fsm_test

import (
	"bytes"
	"strings"
	"testing"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/testkit/genhistory"
	"github.com/varve-net/varve/log/eventpb"
)

func TestARewrittenLogKeepsEachOutcome(t *testing.T) {
	t.Parallel()
	const mark = " "
	for seed := range uint64(3) {
		h, err := genhistory.EveryKind(seed, 500)
		if err != nil {
			t.Fatal(err)
		}
		for _, base := range []int{0, len(h.Records) / 2} {
			for _, staging := h.Views[base].Staging(); staging; _, staging = h.Views[base].Staging() {
				base++
			}
			r, err := fsm.NewRewriter(h.Views[base], func(set *eventpb.PolicySet) { set.Manifest += mark })
			if err != nil {
				t.Fatal(err)
			}
			var snapshot bytes.Buffer
			if err := r.View().WriteSnapshot(&snapshot); err != nil {
				t.Fatal(err)
			}
			replayed, err := fsm.ReadSnapshot(&snapshot)
			for i := base; err == nil && i < len(h.Records); i++ {
				record, failed := r.Add(h.Records[i])
				if err = failed; err == nil {
					_, _, err = replayed.Apply(record.Event)
				}
			}
			if err != nil || replayed.View().Digest() != r.View().Digest() {
				t.Fatalf("seed %d, after revision %d: %v", seed, base, err)
			}
			for p := range replayed.View().Policies() {
				if !strings.HasSuffix(p.Set.Manifest, mark) {
					t.Errorf("seed %d: %s is not edited", seed, p.Ref)
				}
			}
		}
	}
}

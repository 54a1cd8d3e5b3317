package traffic

import (
	"bytes"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/testkit/genhistory"
	"github.com/varve-net/varve/internal/testkit/memlog"
	"github.com/varve-net/varve/log"
)

// The log grows and loses its oldest records, and a range may reach beyond both of its ends.
func TestChangesFindsEveryAppliedEvent(t *testing.T) {
	h, err := genhistory.EveryKind(1, 400)
	if err != nil {
		t.Fatal(err)
	}
	l := memlog.New(t, genhistory.Cluster)
	changes, random := &Changes{Log: l}, rand.New(rand.NewPCG(1, 1))
	for head := 1; head <= len(h.Records); head++ {
		l.Records = h.Records[:head]
		l.DropUpTo(log.Revision(max(1, head/40*20) - 1))
		first := log.Revision(random.IntN(head + 10))
		last := first + log.Revision(random.IntN(head+10))
		var all, policies, got []log.Revision
		for _, r := range l.Records[l.First()-1:] {
			if r.Outcome != log.OutcomeApplied || r.Revision < first || r.Revision > last {
				continue
			}
			all = append(all, r.Revision)
			if stream := log.PeekStream(r.Event); bytes.HasPrefix(stream, []byte("policy/")) || bytes.HasPrefix(stream, []byte("restore/")) {
				policies = append(policies, r.Revision)
			}
		}
		err := changes.Each(t.Context(), first, last, func(r log.Revision, _ *fsm.Table) { got = slices.Insert(got, 0, r) })
		if err != nil || !slices.Equal(got, all) {
			t.Fatalf("Each(%d, %d): %v, %v; want %v", first, last, got, err, all)
		}
		if got, err := changes.Between(t.Context(), first, last); err != nil || !slices.Equal(got, policies) {
			t.Fatalf("Between(%d, %d): %v, %v; want %v", first, last, got, err, policies)
		}
	}
}

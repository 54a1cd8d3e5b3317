package traffic

import (
	"bytes"
	"context"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/testkit/genhistory"
	"github.com/varve-net/varve/log"
)

// keptRecords is a log that has the revisions from first to head.
type keptRecords struct {
	all         []log.Record
	first, head log.Revision
}

func (k *keptRecords) First() log.Revision { return k.first }

func (k *keptRecords) Read(_ context.Context, first, last log.Revision, fn func(log.Record) error) error {
	if first < k.first {
		return log.ErrCompacted
	}
	for r := first; r <= min(last, k.head); r++ {
		if err := fn(k.all[r-1]); err != nil {
			return err
		}
	}
	return nil
}

// The log grows and loses its oldest records, and a range may reach beyond both of its ends.
func TestChangesFindsEveryAppliedEvent(t *testing.T) {
	h, err := genhistory.EveryKind(1, 400)
	if err != nil {
		t.Fatal(err)
	}
	l := &keptRecords{all: h.Records, first: 1}
	changes, random := &Changes{Log: l}, rand.New(rand.NewPCG(1, 1))
	for l.head = 1; int(l.head) <= len(h.Records); l.head++ {
		l.first = max(1, l.head/40*20)
		first := log.Revision(random.IntN(int(l.head) + 10))
		last := first + log.Revision(random.IntN(int(l.head)+10))
		var all, policies, got []log.Revision
		for _, r := range h.Records[l.first-1 : l.head] {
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

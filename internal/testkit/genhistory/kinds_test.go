package genhistory

import (
	"testing"

	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

func TestEveryKindIsApplied(t *testing.T) {
	kinds := new(eventpb.Event).ProtoReflect().Descriptor().Oneofs().ByName("payload")
	for seed := range uint64(20) {
		h, err := EveryKind(seed, int(seed)*20)
		if err != nil {
			t.Fatalf("seed %d: %v", seed, err)
		}
		applied, authors, rejected := map[string]bool{}, map[string]bool{}, 0
		for _, r := range h.Records {
			e, err := log.Unmarshal(r.Event)
			if err != nil {
				t.Fatal(err)
			}
			if r.Outcome != log.OutcomeApplied {
				rejected++
				continue
			}
			applied[string(e.ProtoReflect().WhichOneof(kinds).Name())], authors[e.Actor.Name] = true, true
		}
		for i := range kinds.Fields().Len() {
			if name := string(kinds.Fields().Get(i).Name()); !applied[name] {
				t.Errorf("seed %d: no %s was applied; add a step to kindsWriter.steps", seed, name)
			}
		}
		complete := len(h.Records) >= int(seed)*20 && len(h.Views) == len(h.Records)+1
		if !complete || rejected > len(h.Records)/6 || len(authors) < 8 {
			t.Errorf("seed %d: %d records, %d rejected, %d views, %d authors", seed, len(h.Records), rejected, len(h.Views), len(authors))
		}
	}
}

func TestEveryKindIsTheSameForASeed(t *testing.T) {
	var chains [2]log.Hash
	for i := range chains {
		h, err := EveryKind(1, 400)
		if err != nil {
			t.Fatal(err)
		}
		chains[i] = h.Records[len(h.Records)-1].Chain
	}
	if chains[0] != chains[1] {
		t.Errorf("two histories of one seed end with the chain values %s and %s", chains[0], chains[1])
	}
}

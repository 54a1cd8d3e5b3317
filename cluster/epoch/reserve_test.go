package epoch

import (
	"testing"
	"time"

	"pgregory.net/rapid"
)

func TestReserve(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		for name, tc := range map[string]struct {
			record     Record
			epoch, due uint64
		}{
			"the first copy":                  {Record{Token: "own"}, 0, 1},
			"another voter has asked":         {Record{Token: "own", Reserved: 1}, 0, 1},
			"a copy from an older epoch":      {Record{Token: "own", Epoch: 2, Reserved: 2}, 2, 3},
			"the CA was rotated":              {Record{Token: "other"}, 0, 1},
			"another log has a newer epoch":   {Record{Token: "other", Epoch: 1}, 0, 0},
			"another node is about to set up": {Record{Epoch: 1, Founder: "b"}, 0, 0},
		} {
			w := &simCluster{T: t, calm: true, record: tc.record}
			w.record.Version = "first"
			f, err := Reserve(t.Context(), registry{w, "a"}, File{Due: 1}, func(token string) bool { return token == "own" })
			fileRight := err == nil && f.Epoch == tc.epoch && f.Due == tc.due
			if !fileRight || w.record.Reserved != tc.due {
				t.Errorf("%s: %+v, %+v, %v; want epoch %d, and %d due", name, f, w.record, err, tc.epoch, tc.due)
			}
		}
	})
}

func TestNoOtherLogGetsAReservedEpoch(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		w := &simCluster{
			T: t, machines: map[string]*Machine{}, nodes: map[string]*simNode{},
			voters: map[string][]Voter{}, begun: map[uint64]string{}, now: time.Unix(1e9, 0),
		}
		for _, name := range names[:rapid.IntRange(1, len(names)).Draw(t, "nodes")] {
			w.add(name)
		}
		w.settle()
		f, err := Reserve(t.Context(), registry{w, "a"}, File{Due: 1}, func(string) bool { return true })
		if err != nil {
			t.Fatal(err)
		}
		w.begun[f.Due], w.calm = w.record.Token, false // begin fails for an epoch that has a log
		for range 300 {
			w.anything()
		}
		w.settle()
	})
}

package link

import (
	"bytes"
	"encoding/json"
	"errors"
	"testing"
)

// Rules are refused as damaged, or they point only to sets that exist and survive a round trip.
func FuzzParseRules(f *testing.F) {
	f.Add([]byte(`{"node": "a", "revision": 7, "sets": [["*.example.com"]], "endpoints": [{"id": 1, "ipv4": "10.0.0.2", "tables": [3]}],
"rows": [{"id": 1, "set": -1}, {"id": 2, "set": 0}], "classes": [{"id": 3, "set": 0}]}`))
	f.Add([]byte(`{"classes": [{"set": -1}]}`))
	f.Fuzz(func(t *testing.T, text []byte) {
		r, err := ParseRules(text)
		if err != nil {
			if !errors.Is(err, ErrDamaged) {
				t.Errorf("the error is %v", err)
			}
			return
		}
		for _, row := range r.Rows {
			if row.Set != EveryName {
				_ = r.Sets[row.Set]
			}
		}
		for _, class := range r.Classes {
			_ = r.Sets[class.Set]
		}
		written, _ := json.Marshal(r)
		again, err := ParseRules(written)
		if rewritten, _ := json.Marshal(again); err != nil || !bytes.Equal(rewritten, written) {
			t.Errorf("%s becomes %s, %v", written, rewritten, err)
		}
	})
}

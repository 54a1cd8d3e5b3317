package past

import (
	"maps"
	"testing"
)

func TestLRUDropsTheValueThatWasUsedLeastRecently(t *testing.T) {
	r := newLRU[int, string](2)
	r.put(1, "used")
	r.put(2, "not used")
	r.get(1)
	r.get(9)
	r.put(3, "new")
	if want := map[int]string{1: "used", 3: "new"}; !maps.Equal(r.all, want) {
		t.Errorf("got %v, want %v", r.all, want)
	}
}

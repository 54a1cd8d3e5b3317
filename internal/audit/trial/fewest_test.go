package trial

import (
	"context"
	"testing"
)

func TestFewestEndsWithItsContext(t *testing.T) {
	all := make([]*Change, 4096)
	for i := range all {
		all[i] = new(Change)
	}
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	trials := 0
	Fewest(ctx, all, func([]*Change) bool {
		trials++
		if trials == 100 {
			cancel()
		}
		return false
	})
	if open := 12; trials > 100+open { // each level of the bisection may have one half left
		t.Errorf("%d trials", trials)
	}
}

package dns

import (
	"context"
	"fmt"
	"net/netip"
	"testing"
	"time"
)

// TestManyAtOnce checks that addresses that expire at the same time are all renewed or removed, in several
// steps.
func TestManyAtOnce(t *testing.T) {
	n := newNode(t, nil)
	const many = 2*max(refreshAtOnce, removeAtOnce) + 10
	name := func(i int) (string, netip.Addr) {
		return fmt.Sprintf("n%d.domain.com.", i), netip.AddrFrom4([4]byte{203, 0, byte(i >> 8), byte(i)})
	}
	var w waiter
	for i := range many {
		text, a := name(i)
		n.keeper.Learn(answer(podID, text, 60, a), &w)
	}
	n.keeper.batch(false)
	if w.told != many || w.err != nil || n.keeper.backlog.Last() != many {
		t.Fatalf("told %d times, %d facts: %v", w.told, n.keeper.backlog.Last(), w.err)
	}
	for i := range many {
		text, a := name(i)
		if n.learn(answer(podID, text, 600, a)) {
			t.Fatalf("%s had to wait", text)
		}
	}
	pieces := 1
	for ; n.keeper.batch(true); pieces++ {
		if got := n.keeper.backlog.Last(); got != uint64(many+pieces*refreshAtOnce) {
			t.Fatalf("%d facts after %d pieces", got, pieces)
		}
	}
	if got := n.keeper.backlog.Last(); got != 2*many || pieces != 3 {
		t.Fatalf("%d facts after %d pieces, want %d", got, pieces, 2*many)
	}
	for i := range many {
		text, a := name(i)
		n.expire(text, a, time.Second)
	}
	n.put(n.keeper.collect(context.Background()))
	if got := n.keeper.backlog.Last(); got != 3*many || n.keeper.memory.names > 0 {
		t.Errorf("%d facts, want %d; %d names are left", got, 3*many, n.keeper.memory.names)
	}
	for i := range many {
		if text, a := name(i); n.row(podID, a) != nil {
			t.Errorf("%s is open", text)
		}
	}
}

package endpoint

import (
	"errors"
	"testing"
)

// If a new interface disappears during a repair, the next check repairs it again.
func TestARepairThatFailedIsTriedAgain(t *testing.T) {
	n := newNode(t)
	ep, _ := n.add(t, request("web"))
	n.links.fail["ensure"] = errors.New("something removed it right after its creation")
	if err := n.eps.recreate(t.Context(), ep); err == nil {
		t.Fatal("a repair succeeded without an interface")
	}
	if found, err := n.eps.Repair(t.Context(), ep); err != nil || len(found) != 1 || found[0].Err == nil || n.eps.State(ep.Ref) == Ready {
		t.Errorf("%v, %v, state %q: want one failed repair", found, err, n.eps.State(ep.Ref))
	}
	clear(n.links.fail)
	if found, err := n.eps.Repair(t.Context(), ep); err != nil || len(found) != 1 || found[0].Err != nil {
		t.Errorf("%v, %v: want one successful repair", found, err)
	}
	if state := n.eps.State(ep.Ref); state != Ready || !n.links.up[ep.HostInterface] {
		t.Errorf("state %q, interfaces %v: want a new interface", state, n.links.up)
	}
}
